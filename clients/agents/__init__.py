"""The participants of a run, independent of the transport. In reading order:

agent.py            one agent: merge, train, share; base_agent.py: state common to all agents
layers.py           the pipeline of shared tasks, ledger and encryption around the exchange
earlier_runs.py     a start from an earlier run's adapter, and the gains of idle self-play
relay.py            summing a subtree's updates (`exchange.rule=tree`)
known_keys.py       the mapping from agents to keys
task_sharing.py     tasks sent to and received from neighbours; executor_credit.py: their time budget
solution_sharing.py solutions sent to and received from other cohorts
agent_ledger.py     the agent's signed records and its neighbours' (`ledger`)
answering.py        bids and answers for other agents' requests (`requests`)
common_start.py     adopting a neighbour's theta_0 when the local CPU rounded it differently
joining.py          state transfer to a late joiner
evaluation.py       held-out accuracy; validation.py: the validation curve and the best adapter
earlier_task.py     the score on the task of the run that this one continues; audit.py: a peer's canaries
fair_start.py       the accuracy of the likeliest label before training
start_sample.py     a short first evaluation of a model that solves nothing
greedy_answers.py   the answers behind these; shared_work.py: their division among simulated agents
trace.py            the agent's own updates, stored for comparison
trainer.py          the learner of `centralized`; worker.py: its samplers; rollout_agent.py: their base class
"""
