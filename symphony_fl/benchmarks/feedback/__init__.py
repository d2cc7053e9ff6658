"""Benchmarks on synthetic feedback with known ground truth (`toy/taste.py`).

Run them with `symphony bench feedback` or `symphony bench feedback-PART`.

figures.py     the parts and their result tables
algorithms.py  each algorithm on the same feedback, with one agent
exchange.py    four agents with a quarter of the pairs each, against one agent with all or a quarter
together.py    self-play and feedback in one run
privacy.py     accuracy against epsilon
importing.py   import throughput
"""
