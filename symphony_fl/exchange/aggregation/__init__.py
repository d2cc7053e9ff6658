"""In-network aggregation: agents sum their updates along a tree that changes every round.

tree.py   the tree of a round, and the order of its sums when relays fail
sums.py   the arithmetic and the wire format of sums
"""
