"""Benchmarks of individual components on the local machine. They report metrics and assert nothing.

learn.py              a GRPO step; step/: the same on a pretrained model
relay.py              message throughput of a real `flwr run`
judges.py             a panel of judges against its members (simulated_judges.py)
injection.py          prompt injection against judges; injected_requests.py: against answering agents
verifier.py           best-of-n selection by a trained verifier
privacy.py            membership inference and canary exposure from an update
teaching.py           accuracy gained from simulated requests and corrections
network.py            a network against its best agent
feedback/             the feedback algorithms
routing/              quality and cost of routing tasks among agents
refusals/             fuzzing of the message parsers
"""
