"""The shared parts of skills whose tasks come from a dataset.

prompt_answer.py     any rows with a prompt and an answer, by a chosen metric; row_sets.py: their subsets
protected.py         the division of a private run's units among agents
unlabelled.py        rows without answers; canaries.py: made-up rows for an audit
made_up.py           made-up rows for a private start, and for the bases of cores
sources.py           naming a benchmark's dataset; prepared.py: its manifest; benchmark_tests.py: its test splits
"""
