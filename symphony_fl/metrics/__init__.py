"""Figures of a run, computed from what it recorded.

history.py           what happened, and the figures a run is judged by
validation.py        the validation curve and its plateau
capabilities.py      who can do what; affinity.py: capability vectors, affinity, diversity
statistics.py        means over seeds with their 95 % intervals, paired differences
paper_metrics.py     the metrics of section 6.4 that are defined nowhere else
"""
