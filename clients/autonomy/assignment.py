"""The launch order of an autonomous run, stored in its state directory so that a restarted device needs no server."""

from __future__ import annotations

from pathlib import Path

from pydantic import ValidationError

from clients.home.founding import HomeError
from clients.home.homes import Homes
from symphony_fl.edge.invitations import ACTIVE_RUN
from symphony_fl.mesh.assignment import ASSIGNMENT, Assignment
from symphony_fl.storage.folders import write_atomically


def write_active_run(device: Path, run: str) -> None:
    """Record the run that the device resumes by itself after a restart; empty for none."""
    if run:
        write_atomically(device / ACTIVE_RUN, run.encode())
    else:
        (device / ACTIVE_RUN).unlink(missing_ok=True)


def read_active_run(device: Path) -> str:
    """Return the name of the run to resume; empty if there is none or the owner has deleted it."""
    path = device / ACTIVE_RUN
    run = path.read_text().strip() if path.exists() else ""
    return run if run and (Homes(device).home_of(run).folder / ASSIGNMENT).exists() else ""


def read_assignment(folder: Path) -> Assignment | None:
    """Read the run's launch settings (operator, deadline, members), or return None if it was not launched.

    Raises HomeError if the file is corrupt.
    """
    path = folder / ASSIGNMENT
    try:
        return Assignment.model_validate_json(path.read_bytes())
    except FileNotFoundError:
        return None
    except ValidationError:
        raise HomeError(
            f"{path}: is corrupt or from a newer release; upgrade symphony-fl, or delete the file and resume the run "
            "on the server"
        ) from None
