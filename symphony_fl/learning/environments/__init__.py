"""Episodes in which a model calls a user's tools.

worker.py    the thread that runs the user's code within time limits
toolkit.py   environments and tools, by TRL's `environment_factory` contract; arguments.py: those of `reset`
episode.py   the turns of one episode, and its limits
"""
