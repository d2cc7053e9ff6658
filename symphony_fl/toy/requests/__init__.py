"""The request parser for the toy skills.

readers.py   the choice between parsing/ (a pretrained encoder with a small decoder) and phrases/ (no torch)
cards.py     descriptions of the skills
words.py     tokenization
results.py   comparison of two readings of a request
subtraction.py  the order of a subtraction
benchmark/   `symphony bench requests`
"""
