"""Replication of signed updates among agents that have no coordinator. Callers supply the clock and the transport.

packets.py      wire formats: packets, statuses and the operator's stop order
membership.py   failure detection, routing around unreachable neighbours, and the vote on checkpoints
records.py      joins and revocations, and the rounds from which they count
updates.py      the stored updates
downloads.py    chunked, resumable downloads
replicator.py   the anti-entropy protocol
checkpoint.py   the sum of the updates that agents no longer store
"""
