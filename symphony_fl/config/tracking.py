"""Options of experiment tracking."""

from __future__ import annotations

from symphony_fl.config.option import Options, option
from symphony_fl.storage.folders import EXPERIMENT

MAX_CHECKPOINTS = 100  # bounds the disk space that a run takes on a device


class TrackingOptions(Options):
    """Experiment tracking."""

    uri: str = option(
        "",
        "MLflow tracking URI, tensorboard:FOLDER or wandb:FOLDER; empty: MLFLOW_TRACKING_URI, which gets metrics only, "
        "or a SQLite file under the Symphony folder",
    )
    experiment: str = option(EXPERIMENT, "MLflow experiment")
    agents: bool = option(True, "log a child run and an adapter per agent; false: network metrics only")
    plots: bool = option(True, "draw plots at the end of the run")
    completions: int = option(
        0,
        "completions of tasks.rows that each agent stores per evaluation; a simulation also prints and tracks them",
        low=0,
        high=1000,
    )
    checkpoints: int = option(
        0, "latest evaluated rounds whose adapters each agent keeps", low=0, high=MAX_CHECKPOINTS
    )
    trace: bool = option(
        False, "store the updates of evaluated rounds on each agent and report their smoothness"
    )
