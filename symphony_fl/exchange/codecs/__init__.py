"""Encodings of values and indices.

codec.py             value codecs by name, 32 to 1 bits: floats.py, quantised.py
indices.py           entropy coding of ascending indices; golomb.py
"""
