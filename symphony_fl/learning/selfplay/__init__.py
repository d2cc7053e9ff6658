"""Self-play (eq. 5 and 6): the agent's own model writes the tasks it is trained on.

selfplay.py          the loop: propose, solve, judge, learn; proposers.py: the choice of skill and level
bootstrap.py         how a model learns the form of a proposal; common_start.py: the resulting initial adapter
row_selfplay.py      new inputs for the answers of a user's rows
gate.py              the share of self-play, from the score on validation rows
label_check.py       the round-trip check of labels that no program computes
chat_writer.py       another model as the writer
scoring.py           the statistics and scoring that all proposers share
"""
