"""Episodes in which a model calls a user's tools.

worker.py    the thread that runs the user's code within time limits
toolkit.py   environments and tools, by TRL's `environment_factory` contract; arguments.py: those of `reset`
tools.py     a tool as a schema and a callable; functions.py, frameworks.py, servers/: its origins
loading.py   the members of the user's files; seeding.py: the random generators that they see
episode.py   the turns of one episode, and its limits; permissions.py: the calls that may run
"""
