"""Environments and tools, with which a model acts over several turns.

source.py       detection, defaults and checks
skill.py        tasks, their scenarios and their rewards
tasks.py        rows from a file or from the environment's own kinds and levels
logs.py         logged conversations as tasks with demonstrations
limits.py       the default limits of an episode
warm_start.py   supervised steps on made-up episodes, which teach the format of a call
"""
