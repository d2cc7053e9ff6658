"""The adapters' names, and the folders of their data, which would exceed a Flower app bundle's limit of 10 MB."""

from __future__ import annotations

import sys
from pathlib import Path

from symphony_fl.learning.model.model_check import ModelError

STARTER = "starter"  # the value of `tasks.rows.warm_start_tools`
WRITER = "writer"  # the adapter that plays the user
_PACKAGE = Path("symphony_fl", "sources", "tools", "starter")


def find_data(name: str) -> Path:
    """Return a data folder of this package; for code from a bundle, that of the installed one. Raises ModelError."""
    for folder in (Path(__file__).parent, *(Path(root) / _PACKAGE for root in sys.path)):
        if (folder / name).is_dir():
            return folder / name
    raise ModelError(
        "tools without rows need the package symphony-fl on this machine, in the server's release; install it"
    )
