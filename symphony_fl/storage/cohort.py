"""The record of the base model that an agent took in a run with several."""

from __future__ import annotations

import json
import operator
from pathlib import Path

from symphony_fl.storage.folders import read_file, write_json
from symphony_fl.storage.versions import FormatError, add_version, check_version

COHORT = "cohort.json"


def write_cohort(home: Path, cohort: int) -> None:
    """Store the index of an agent's model in its state directory."""
    write_json(home / COHORT, add_version({"cohort": cohort}, COHORT))


def read_cohort(home: Path) -> int | None:
    """Return the index of an agent's model, or None if it has not chosen one. Raises FormatError."""
    if not (path := home / COHORT).exists():
        return None
    try:
        values = json.loads(read_file(path))
        cohort = operator.index(values["cohort"])
    except ValueError, KeyError, TypeError:
        raise FormatError(
            f'{path}: is corrupt; it must hold the index of the model, as in {{"cohort": 0}}'
        ) from None
    check_version(values, path)
    return cohort
