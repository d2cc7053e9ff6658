"""The bundled toy: an offline default and test fixture, registered like any plug-in.

plugin.py     the entry points
tiny.py       the model; warm_start.py: its training; shipped/: its weights and initial self-play adapter
symbolic.py   its ten skills
taste.py      simulated raters
requests/     the request parser for its skills
"""
