"""Training without a coordinator, shared by autonomous agents and `symphony_fl.flower.Peer`. Imports no torch.

loop.py           the order of merging, training and evaluation; work.py: the steps that a subclass provides
waits.py          the limits on waiting for peers; agreement.py: a member's position among them
admission.py      the checks of joins and revocations
logbook.py        the members' rounds and speeds so far, and warnings
pace.py           measured speed, for waits and local work; attendance.py: each member's rounds
assignment.py     the persisted facts from which a member resumes; progress.py: its state, for display
network.py        delivery of the loop's packets
invitations.py    the text that admits a member; joining.py: its exchange with a sponsor
endpoint.py       a QUIC endpoint under the member's key; loop_thread.py: its event loop
iroh_buffers.py   a faster copy into iroh's buffers
links.py          short messages over persistent connections
mail_handler.py   the protocol for handling an endpoint's deliveries
addresses.py      validation of an endpoint's addresses
"""
