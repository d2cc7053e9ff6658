"""Self-play on documents: the model asks questions about passages, checks them, and learns to answer them.

questions.py    the proposer's format, and the checks that need no model
warm_start.py   supervised steps on seed questions, before round 1
learner.py      proposer, judge and solver in a round
"""
