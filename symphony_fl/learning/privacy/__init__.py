"""Differentially private training. In reading order:

mechanism.py    per-unit gradients, clipping and noise, also for `private_dpo`
accounting.py   epsilon from noise and steps, and the reverse (no torch)
budget.py       an agent's stored spending and its owner's limit (no torch)
units.py        the rows that are protected together (no torch)
counts.py       noisy counts and histograms for the plan (no torch)
pass_size.py    the records that share a pass (no torch)
factors.py      the trained part of the adapter
public_start.py an initial adapter that withstands the noise; whitening.py: its A
learner.py      supervised and GRPO steps on those; targets.py: the supervised gradients
"""
