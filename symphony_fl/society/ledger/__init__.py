"""The ledger (appendix A): one signed, append-only log per agent, which neighbours copy and witness. In reading order:

records.py           the record types
merkle.py            a log's Merkle tree; checkpoints.py: the author's and witnesses' signatures of it
history.py           replay of a log, and proofs of forks
store.py             a ledger on disk (schema.py: its tables); wire.py: its messages
gossip.py            replication and witnessing between neighbours
copies.py            reading and exporting logs; audit.py: verifying them
challenges.py        proofs that a device has its advertised resources
profiles.py          per-agent summaries; standing.py: Sybil-resistant reputation
"""
