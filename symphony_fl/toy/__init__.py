"""The toy: tiny.py, warm_start.py, symbolic.py, taste.py."""

import symphony_fl.learning.skills  # noqa: F401
