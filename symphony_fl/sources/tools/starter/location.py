"""The folders of the starter's data, which would take a Flower app bundle over its limit of 10 MB."""

from __future__ import annotations

import sys
from pathlib import Path

from symphony_fl.learning.model.model_check import ModelError

_PACKAGE = Path("symphony_fl", "sources", "tools", "starter")


def find_data(name: str) -> Path:
    """Return a data folder of this package; for code from a bundle, that of the installed one. Raises ModelError."""
    for folder in (Path(__file__).parent, *(Path(root) / _PACKAGE for root in sys.path)):
        if (folder / name).is_dir():
            return folder / name
    raise ModelError(
        "the starter needs the package symphony-fl on this machine, in the server's release; "
        "install it, or set tasks.rows.warm_start=0"
    )
