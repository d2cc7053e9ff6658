"""Data that earlier releases stored, converted to today's form. `storage/versions.py` lists the formats.

recipes.py        a run's recipe; added_options.py: the options that it lacks, and digests that ignore them
states.py         an agent's state
requests.py       requests in a gateway's database
models.py         a base model that only stored runs use
"""
