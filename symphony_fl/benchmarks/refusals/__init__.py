"""Fuzzing of the network's message parsers: whether they reject mutated messages, and at which cost.

specimens.py  one valid message of every kind, with the parser of a receiver that knows 1,000 keys
figures.py    the mutation loop and its metrics
"""
