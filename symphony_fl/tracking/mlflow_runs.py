"""Read-only queries of MLflow's runs."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from mlflow import MlflowClient

from symphony_fl.storage.folders import sqlite_file
from symphony_fl.tracking.mlflow_store import RETRIES, TIMEOUT, create_client, reaching, search
from symphony_fl.tracking.spool import StoreAway


@dataclass(frozen=True)
class StoredRun:
    """A parent run as the store has it: id, name, status, tags, parameters, and the last values of its metrics."""

    id: str
    name: str
    status: str
    started: int
    tags: Mapping[str, str]
    params: Mapping[str, str]
    metrics: Mapping[str, float]


def find_runs(uri: str, experiment: str) -> list[StoredRun]:
    """Return an experiment's parent runs, oldest first; none if it does not exist.

    Raises
    ------
    StoreAway
        The store cannot be read.
    """
    with reaching(uri):
        client = _create_reader(uri)
        stored_experiment = client.get_experiment_by_name(experiment)
        runs = (
            []
            if stored_experiment is None
            else search(client, stored_experiment.experiment_id, "tags.kind = 'run'")
        )
    return sorted(map(_convert_run, runs), key=lambda run: run.started)


def metric_series(uri: str, run: str, name: str) -> dict[int, float]:
    """Return the last value of a run's metric at each step.

    Raises
    ------
    StoreAway
        The store cannot be read.
    """
    with reaching(uri):
        points = _create_reader(uri).get_metric_history(run, name)
    return {point.step: point.value for point in sorted(points, key=lambda item: (item.step, item.timestamp))}


def _create_reader(uri: str) -> MlflowClient:
    """Return an MLflow client, setting short default timeouts in the environment.

    Raises StoreAway for a missing SQLite file, instead of creating it.
    """
    os.environ.setdefault(TIMEOUT, "30")
    os.environ.setdefault(RETRIES, "1")
    if (file := sqlite_file(uri)) and not file.exists():
        raise StoreAway("no such file; the first run creates it")  # MLflow would make an empty one
    return create_client(uri)


def _convert_run(run: Any) -> StoredRun:
    """Convert an MLflow `Run`. Its "rounds" tag, if any, overrides that parameter: a run may have been extended."""
    info = run.info
    data = run.data
    params = dict(data.params)
    if "rounds" in params:  # a resumed run may have been extended
        params["rounds"] = data.tags.get("rounds", params["rounds"])
    return StoredRun(
        info.run_id, info.run_name, info.status, info.start_time, data.tags, params, data.metrics
    )
