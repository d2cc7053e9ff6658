"""The selection of training tasks. No torch.

task_sampler.py     held-out and training tasks, disjoint by construction
epochs.py           a user's rows without replacement
curriculum.py       skill and difficulty from the agent's results so far; replay.py: experience replay
task_sharing.py     the choice of tasks to share, and validation of received ones
"""
