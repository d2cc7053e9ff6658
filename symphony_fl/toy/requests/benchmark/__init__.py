"""How well requests are understood. figures.py; rows.py: the form of sets; those that ship are named in figures.py."""
