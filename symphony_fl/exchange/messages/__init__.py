"""Wire formats of the signed messages between agents. In reading order:

session.py           settings shared by both ends; header.py: an envelope's header
envelope.py          update <-> signed bytes; bundle.py: several envelopes as one
countersigned.py     a late envelope, with the signatures of agents that forwarded it
task_message.py      tasks shared with neighbours; direct_message.py: delivery without the mailbox
sealed_box.py        messages encrypted for one neighbour
start_message.py     an agent's theta_0, for an agent whose own differs
state_message.py     the state that all agents share, and signed confirmations of it
chunks.py            chunks of a trainer's weights; rollouts.py: a worker's samples
"""
