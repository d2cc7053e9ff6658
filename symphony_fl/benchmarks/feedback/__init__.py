"""What an agent makes of feedback whose truth is known (`toy/taste.py`): `symphony bench feedback`,
and `feedback-` with the name of a part.

figures.py     all of it, and as tables
algorithms.py  each algorithm on the same feedback; one agent
exchange.py    agents with a quarter of the pairs each, beside one with all and one with a quarter
together.py    self-play and feedback in one run
privacy.py     accuracy against epsilon
importing.py   how fast records are imported
"""
