"""Measurements of the parts on the machine at hand: figures, no verdicts.

exchange.py: bytes, time and memory of the exchange; learn.py: a GRPO step; relay.py: mail through real `flwr run`;
judges.py: a panel of judges beside its members (simulated_judges.py); injection.py: answers that give judges orders,
injected_requests.py: texts that give orders to who answers; verifier.py: what a learnt verifier is worth;
privacy.py: what an update tells of its tasks; teaching.py: what requests and corrections teach;
network.py: a network beside its best agent.
feedback/: algorithms that learn from feedback.
routing/: how well tasks are routed among agents, and what it costs. step/: a GRPO step on a pretrained model.
"""
