"""An agent's side of the exchange: from an adapter to signed mail and back. In reading order:

exchange.py          what is shared after a round, and what is made of the neighbours' mail
replicated.py        the exchange of autonomous runs
tree.py              the exchange with in-network aggregation; replicated_tree.py: the same in autonomous runs
bounds.py            how new and how large an update can be, by what the receiver knows itself
forwarding.py        updates that are passed on, and how agents notice that they have not heard the same
authors.py           whose an envelope is, also where an agent has changed its key
equivocation.py      two different updates of one author for one round, and what follows
joining.py           the state that all have in common, for an agent that joins them
drift.py             how far agents are apart
edge_encryption.py   mail that only its recipient can read (`exchange.encryption=edge`)
hostile.py           what hostile agents of experiments do in place of honest ones
"""
