"""A run's metrics, computed from its history.

history.py          the recorded events and the run's summary
baselines.py        a label run's result beside its cheap baselines
validation.py       the validation curve and its plateau; divergence.py: the detection of a diverging run
regressions.py      warnings about a run that ended below its start; privacy.py: its spending and audit
capabilities.py     the agents' capabilities in a run; affinity.py: capability vectors, affinity, diversity
cohorts.py          results by base model
statistics.py       means over seeds with their 95 % intervals, paired differences
paper_metrics.py    the metrics of section 6.4 that are defined nowhere else
"""
