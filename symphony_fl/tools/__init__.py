"""A user's tools, and the episodes in which a model calls them. The modules from `formats.py` on import torch.

tool.py         a tool as a schema and a callable; functions.py, frameworks.py, servers/: its origins
schemas.py      the validation and the unions of JSON Schema
permissions.py  the owner's declarations, which decide where a tool may run
toolkit.py      environments and tools, by TRL's `environment_factory` contract; arguments.py: those of `reset`
loading.py      the members of the user's files; seeding.py: the random generators that they see
worker.py       the thread that runs the user's code within time limits
episode.py      the turns of one episode, and its limits
messages.py     the messages of a conversation, and its date
retrieval.py    the few tools of a large catalogue that a turn needs
evidence.py     what a conversation has stated; dates.py: its dates, times and numbers
grounding.py    checks of a call's values against that
decision.py     the probability that a turn should be a call
formats.py      tools, calls and results in the model's own format, or in ours (short_calls.py)
conversation.py a conversation as tokens
tool_choice.py  the choice of a tool, by the model and the retrieval
turn_writer.py  the next turn, with checked calls; call_author.py: its values' odds
speculation.py  its decoding, which verifies those of guesses.py
"""
