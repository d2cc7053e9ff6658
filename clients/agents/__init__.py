"""Agents: what a participant of a run is and does, whatever brings it its messages. In reading order:

agent.py             one agent: merge what neighbours sent, improve, share (base_agent.py: what all agents have)
relay.py             summing a subtree's updates (`exchange.rule=tree`)
known_keys.py        whose key belongs to which agent
task_sharing.py      tasks shown to neighbours and taken from them; executor_credit.py: what those may cost
agent_ledger.py      what the agent puts on record, and its neighbours' records (`ledger`)
answering.py         on what terms the agent answers others' requests, and its answers (`requests`)
common_start.py      a theta_0 that another processor rounded differently is replaced by a neighbour's
joining.py           an agent that joins a running network takes the state that the others share (`guests`)
evaluation.py        held-out accuracy; validation.py: the validation curve and the best adapter
greedy_answers.py    the answers behind both; shared_work.py: their division among simulated agents
trace.py             the agent's own updates, stored for comparison
trainer.py           `centralized`: agent 0, which learns; worker.py: the others, which sample for it;
                     rollout_agent.py: what both have
"""
