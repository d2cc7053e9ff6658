"""The starter: an adapter that has learned the general habits of tool use, from dialogues on other tools.

dialogues.py   the corpus, whose format README.md describes
teacher.py     the supervised steps that train a model's starter
location.py    the folders of the corpus and the shipped files
adapter.py     its file, which ships in shipped/ or is cached
"""
