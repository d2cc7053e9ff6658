"""The server's view of the agents that take part in a run. In reading order:

introduction.py   parsing of a node's handshake reply, which names its agent and its key
guests.py         admission and removal of late joiners, and the transfer of the current state to them

Autonomous runs manage their members by signed records instead (`strategies/autonomy/members.py`).
"""
