"""Sparsification, S(.) of eq. 3: the choice of coordinates to send.

selection.py         dense, random, cyclic, topk, threshold; density.py: how many, by round
topk.py              the largest coordinates of a vector; permutation.py: a seeded order that is never stored
"""
