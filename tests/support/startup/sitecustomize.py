"""Cheaper garbage collection in the Python processes that tests start. `tests/conftest.py` puts it on PYTHONPATH.

Full collections traverse all that torch and MLflow have loaded: repeatedly during the imports, and again at exit.
Young objects are collected as often as usual.
"""

import atexit
import gc

MIDDLE_COLLECTIONS_PER_FULL = 500  # Python's default is 10

gc.set_threshold(*gc.get_threshold()[:2], MIDDLE_COLLECTIONS_PER_FULL)
atexit.register(gc.freeze)
