"""An agent's side of the exchange: sending its adapter's updates and merging its neighbours'. In reading order:

exchange.py          sealing an update after a round, and merging received ones
replicated.py        the exchange of autonomous runs
tree.py              the exchange with in-network aggregation; replicated_tree.py: the same in autonomous runs
cohort.py            the peers with the same model and rank
bounds.py            limits on an update's magnitude, derived from the recipe
forwarding.py        forwarding of updates, and anti-entropy between neighbours
authors.py           mapping of signing keys to agents, across key rotations
equivocation.py      exclusion of authors that sign two updates for one round
joining.py           transfer of the shared state to a late joiner
drift.py             metrics of the divergence between agents
edge_encryption.py   end-to-end encryption between neighbours (`exchange.encryption=edge`)
hostile.py           Byzantine agents for experiments
"""
