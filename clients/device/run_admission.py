"""Admission of runs: a device takes part only in runs of its installed app.

A run names its app by `fab_id` (`publisher/name`). Flower would fetch that app's bundle (FAB), install it and run it. A
device runs its installed code for runs of this app only, and answers messages of all others with an error:

    foreign_app   the run belongs to another app
    agent_app     the run's main task is not a ServerApp

The handshake separately checks that the server and the device speak the same protocol version (`PROTOCOL` in
`messages.py`).
"""

from __future__ import annotations

from clients.flower_patches.pinned_device import TaskType
from clients.flower_patches.portable import Run

APP = "symphony-fl/symphony-fl"  # publisher and name in pyproject.toml


class RunRefused(Exception):
    """The device rejects a run. Rejections are counted by `name`."""

    def __init__(self, name: str, detail: str) -> None:
        super().__init__(f"{name}: {detail}")
        self.name = name


def admit_run(run: Run) -> None:
    """Raise RunRefused unless the run belongs to the installed app."""
    if run.fab_id != APP:
        raise RunRefused("foreign_app", f"fab_id = {run.fab_id!r:.100}: this device runs {APP!r} only")
    if run.primary_task_type not in ("", TaskType.SERVER_APP):
        raise RunRefused(
            "agent_app",
            f"task type = {run.primary_task_type!r:.100}: this device only accepts messages from ServerApps",
        )
