"""Model-written data for the documentation's examples, in data/. A checkout links it as examples/data."""

from pathlib import Path

DATA = Path(__file__).parent / "data"
