"""Data that earlier releases stored, converted to today's form. `storage/versions.py` lists the formats.

recipes.py        a run's recipe, and a saved recipe file
added_options.py  the options that it lacks, and digests that ignore them
states.py         an agent's state; envelopes.py: its undelivered updates
gateway/          the tables of a gateway's database; requests.py: the requests in it
models.py         a base model that only stored runs use
"""
