"""Discovery of live agents through replicated registries (appendix A, Discovery Service).

lease.py         an agent's signed registration
registry.py      one of several registries; wire.py: the messages between them and the agents
directory.py     the client, which renews an agent's lease and looks up others
"""
