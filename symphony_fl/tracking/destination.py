"""Selection of a run's tracking store and experiment: the recipe, then MLflow's variables, then the defaults.

The variables are saved in the run directory when the run is created, so that a resumed run and a network's ServerApp
log to the same place. They stay out of the recipe, which is hashed for pins and sent to every device.

A store that only the environment names may be shared by people who must not see the data, so it gets metrics only.
"""

from __future__ import annotations

import json
import os
import re
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from symphony_fl.environment import hide_password
from symphony_fl.storage.event_files import event_files
from symphony_fl.storage.folders import (
    SQLITE,
    FolderError,
    default_tracking_uri,
    sqlite_file,
    symphony_folder,
    write_json,
)

URI_VARIABLE = "MLFLOW_TRACKING_URI"
EXPERIMENT_VARIABLE = "MLFLOW_EXPERIMENT_NAME"
FILE = "mlflow_environment.json"
VERSION = 1


class Destination(NamedTuple):
    """A tracking store and an experiment in it."""

    uri: str
    experiment: str


def resolve_tracking_uri() -> str:
    """Return `MLFLOW_TRACKING_URI`, or else the default store."""
    return _read_environment().uri or default_tracking_uri()


def resolve_destination(uri: str = "", experiment: str = "", folder: Path | None = None) -> Destination:
    """Return a run's store and experiment: the recipe's values, then MLflow's environment variables, then defaults.

    An existing run in `folder` uses the variables that were saved when it was created.
    """
    from symphony_fl.storage.folders import EXPERIMENT  # loads pydantic

    fallback = _read_saved(folder) if folder and (folder / "recipe.json").exists() else _read_environment()
    if experiment in ("", EXPERIMENT):
        experiment = fallback.experiment or EXPERIMENT
    return Destination(uri or fallback.uri or default_tracking_uri(), experiment)


def is_inherited(uri: str, named: str = "") -> bool:
    """Return whether the store `uri` is neither the one `named` in the recipe nor the default one."""
    file = sqlite_file(uri)
    return uri != named and (file is None or file.resolve() != symphony_folder() / "mlflow.db")


def save_environment(folder: Path) -> None:
    """Save MLflow's variables, if any are set, in the directory of a new run."""
    if any(destination := _read_environment()):
        write_json(folder / FILE, {"version": VERSION, **destination._asdict()})


def check_experiment(destination: Destination) -> None:
    """Raise FolderError if the experiment is deleted. An unreachable store passes, because runs spool their logs."""
    uri, name = destination
    if event_files(uri):
        return
    if file := sqlite_file(uri):
        deleted_id = _find_deleted_in_sqlite(file, name)
    else:
        from symphony_fl.tracking.mlflow_store import find_deleted_experiment  # loads MLflow

        deleted_id = find_deleted_experiment(uri, name)
    if deleted_id is not None:
        raise FolderError(
            f"MLflow experiment {name!r} is deleted; start a run with another tracking.experiment, or restore it: "
            f"{URI_VARIABLE}={hide_password(uri)} mlflow experiments restore --experiment-id {deleted_id}"
        )


def _find_deleted_in_sqlite(file: Path, name: str) -> str | None:
    """Return the id of the experiment `name` if MLflow's SQLite file lists it as deleted, or else None.

    The file is queried directly, because importing MLflow would delay every run by seconds.
    """
    query = "SELECT experiment_id FROM experiments WHERE name = ? AND lifecycle_stage = 'deleted'"
    try:
        with closing(sqlite3.connect(f"{file.absolute().as_uri()}?mode=ro", uri=True)) as database:
            row = database.execute(query, (name,)).fetchone()
    except sqlite3.Error:  # not created yet, or unreadable, which the first delivery reports
        return None
    return None if row is None else str(row[0])


def _read_environment() -> Destination:
    """Return `MLFLOW_TRACKING_URI` and `MLFLOW_EXPERIMENT_NAME`, empty if unset.

    Relative paths become absolute, because Flower's processes run in other directories. Raises FolderError for a
    HOST:PORT without a scheme.
    """
    uri = os.environ.get(URI_VARIABLE, "").strip()
    if file := sqlite_file(uri):
        uri = f"{SQLITE}{file.expanduser().absolute()}"
    elif uri.startswith("file:") and not uri.startswith("file:/"):
        uri = Path(uri.removeprefix("file:")).absolute().as_uri()
    elif re.fullmatch(r"[\w.-]+:\d+/?", uri):
        raise FolderError(f"{URI_VARIABLE} = {uri!r}: needs a scheme, as in http://{uri}")
    elif uri and ":" not in uri and not uri.startswith("databricks"):
        uri = str(Path(uri).expanduser().absolute())
    return Destination(uri, os.environ.get(EXPERIMENT_VARIABLE, ""))


def _read_saved(folder: Path) -> Destination:
    """Return the MLflow variables saved in a run's directory; empty if none. Raises FolderError for an invalid file."""
    path = folder / FILE
    if not path.exists():
        return Destination("", "")
    try:
        values = json.loads(path.read_bytes())
        if values["version"] != VERSION:
            raise FolderError(
                f"{path}: version {values['version']!r} is unknown to this release; upgrade symphony-fl"
            )
        return Destination(str(values["uri"]), str(values["experiment"]))
    except ValueError, KeyError, TypeError:
        raise FolderError(
            f"{path}: corrupt; must be a JSON object with version, uri and experiment"
        ) from None
