"""The episodic memory M_i of section 5.1, in SQLite. No torch.

memory.py      the store of attempts and their rewards; episodes.py: one attempt; schema.py: the tables
retrieval.py   BM25 search for similar texts
"""
