"""Measurement programs behind docs/results.md. Run them from the checkout: `python -m scripts.measure.NAME`.

They start networks and gateways with the test suite's helpers, so this package extends `sys.path` as pytest does.
"""

import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
_PYTEST = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["pytest"]["ini_options"]
sys.path[:0] = [str(ROOT / folder) for folder in _PYTEST["pythonpath"]]
