"""The starter: an adapter that has learned the general habits of tool use, from dialogues on other tools.

The writer is a second adapter, which has learned to play their users.

dialogues.py   the corpus, whose format README.md describes
examples.py    the writer's examples
teacher.py     the supervised steps that train a model's starter and writer
location.py    the folders of the corpus and the shipped files
adapter.py     their files, which ship in shipped/ or are cached
"""
