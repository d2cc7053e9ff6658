"""Rows of a table, with answers or reward functions.

source.py      the kind; inference.py: settings inferred from the rows; label_counts.py: class labels
baselines.py   the commonest label and a linear classifier, for comparison
inheritance.py the columns, labels and template that `--from` takes over
prompts.py     new prompts for a reward; votes.py: answers for unlabelled rows; vote_clusters.py: their pooling
benchmarks/    the skills of GSM8K, HotpotQA and Natural Questions
"""
