"""Routers, the meta-controller pi^m of RQ5: they choose among bids and learn from rewards.

router.py        the protocol of routers; track_record.py: per-agent statistics and features
fixed_rule.py    the paper's rule: skill match, past performance, cost
ucb.py           a bandit per agent and skill
lin_ucb.py       one linear model over a bid's features: the default
"""
