"""Flower grids, which deliver a strategy's messages to nodes. Each wrapper changes one aspect of another grid.

wrapper.py           the base class of wrappers, with the loop that waits for replies
per_message.py       fetches each reply separately, so that none blocks another
retry.py             resends unanswered messages; adaptive_timeouts.py: the timeouts for that
multiplex.py         many agents behind one SuperNode
progress.py          reports the number of replies received, and of answers in an evaluation
in_memory.py         delivery to local worker processes, without Flower's processes
"""
