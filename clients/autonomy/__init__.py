"""Autonomous runs: an agent drives its own rounds, with or without the server.

loop.py         scheduling of merging, training and evaluation
tree_loop.py    the same with in-network aggregation
finished.py     protection of the final export against late updates
assignment.py   the persisted launch order, from which a restarted device resumes
backlog.py      reports that the server has not collected
network.py      packet delivery over QUIC, with the server's mailbox as fallback
driver.py       the run inside a device's agent process, and the server's messages to it
"""
