"""The request parser of the toy skills. words.py splits a text into words."""
