"""A user's tools, and the episodes in which a model calls them. Only `formats.py` imports torch.

tool.py         a tool as a schema and a callable; functions.py, frameworks.py, servers/: its origins
permissions.py  the owner's declarations, which decide where a tool may run
toolkit.py      environments and tools, by TRL's `environment_factory` contract; arguments.py: those of `reset`
loading.py      the members of the user's files; seeding.py: the random generators that they see
worker.py       the thread that runs the user's code within time limits
formats.py      tools, calls and results in the model's own format, or in ours (short_calls.py)
episode.py      the turns of one episode, and its limits
"""
