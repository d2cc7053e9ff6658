"""The lines in which `symphony up` reports changes of its agent's state."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from symphony_fl.mesh.progress import RunSummary

POLL_SECONDS = 5.0


class Notices:
    """Report each change of the agent's run, problem and notice once.

    Parameters
    ----------
    read_health : returns the agent process's report, or None while it does not answer
    """

    def __init__(
        self, read_health: Callable[[], Mapping[str, Any] | None], log: Path, say: Callable[[str], None]
    ) -> None:
        self._read_health = read_health
        self._log = log
        self._say = say
        self._shown: dict[str, str] = {}
        self._due = 0.0

    def look(self) -> None:
        """Poll the agent's health at most every `POLL_SECONDS`, and report its changes to the user."""
        if time.monotonic() >= self._due:
            self._due = time.monotonic() + POLL_SECONDS
            if (health := self._read_health()) is not None:
                self.report(health)

    def report(self, health: Mapping[str, Any]) -> None:
        """Report each change in the agent's problem, notice, port mapping or run membership, and a problem's end."""
        problem = health.get("problem")
        progress = health.get("autonomous") or {}
        lines = {
            "problem": f"warning: {problem}; see {self._log}" if problem else "",
            "notice": health.get("notice", ""),
            "port_mapping": health.get("port_mapping", ""),
            "run": self._shown.get("run", ""),
        }
        if progress and health.get("run"):
            ended = {"": "member of", "revoked": "revoked from", "failed": "failed in"}.get(
                progress["ended_by"], "finished training in"
            )
            lines["run"] = f"{ended} the autonomous run {health['run']}"
            if progress.get("phase") in ("finished", "failed"):
                summary = RunSummary.model_validate(progress.get("summary", {}))
                lines["rounds"] = "; warning: ".join([summary.describe(), *summary.warnings])
        for kind, line in lines.items():
            if line != self._shown.get(kind, "") and (line or kind == "problem"):
                self._say(line or "the device works again")
        self._shown = lines
