"""One device's part in a run of `symphony train --peers`, with an ordinary run directory of its own.

That directory records this device as its only agent, 0. Its recipe names the owner's files and tracking store, and
never travels. `agents/0000` links to the device's state, and `member.json` holds the facts needed to resume.
"""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from pydantic import TypeAdapter

from symphony_fl.config.allowed import REAL_CELLS
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import recipe_from_json
from symphony_fl.edge.device import Device, Needs, environment, health, up
from symphony_fl.edge.supervisor import stop
from symphony_fl.environment import PYTHON
from symphony_fl.launch.autonomous_state import STOP_FILE
from symphony_fl.launch.flower import last_error
from symphony_fl.launch.local_superlink import LaunchError
from symphony_fl.launch.processes import bind_to_parent
from symphony_fl.launch.run_directory import RESULT, check_tracking, prepare_folder
from symphony_fl.launch.runtime import LOG
from symphony_fl.storage.folders import (
    MEMBER,
    FolderError,
    home_folder,
    list_run_folders,
    made,
    quote_path,
    write_json,
)
from symphony_fl.storage.versions import add_version, check_file_version, read_result


@dataclass(frozen=True)
class RunMember:
    """A run's name and shared recipe as JSON, the device's settings, and its invitation unless it is the founder.

    `request` is the digest of the founder's arguments, by which its repeated command finds the run.
    """

    name: str
    recipe: str
    device: Device
    needs: Needs
    invitation: str = ""
    request: str = ""

    @property
    def home(self) -> Path:
        """The device's state directory for the run."""
        return self.device.folder / "homes" / self.name

    def save(self, folder: Path, local: Recipe) -> None:
        """Create the run directory with the `local` recipe, or check that it holds the same one. Raises RecipeError."""
        check_tracking(local, folder)
        prepare_folder(local, folder)
        link = home_folder(folder, 0)
        link.unlink(missing_ok=True)
        link.symlink_to(os.path.relpath(self.home, made(link.parent).resolve()))
        write_json(
            folder / MEMBER, add_version(TypeAdapter(RunMember).dump_python(self, mode="json"), MEMBER)
        )


def read_member(folder: Path) -> RunMember:
    """Load a run directory's `member.json`. Raises FolderError if it is corrupt or too new."""
    check_file_version(folder / MEMBER)
    try:
        return TypeAdapter(RunMember).validate_json((folder / MEMBER).read_bytes())
    except ValueError:
        raise FolderError(f"{folder / MEMBER}: is corrupt; restore it from a backup") from None


def list_unfinished(device: Path) -> dict[Path, RunMember]:
    """Return the runs that a device has founded, and neither finished nor stopped, the newest first."""
    runs = {}
    for folder in sorted(list_run_folders(MEMBER), key=lambda one: -(one / MEMBER).stat().st_mtime):
        if (folder / RESULT).exists() or (folder / STOP_FILE).exists():
            continue
        with suppress(FolderError):  # a corrupt run must not block new ones
            member = read_member(folder)
            if not member.invitation and member.device.folder == device:
                runs[folder] = member
    return runs


def run_member(folder: Path, say: Callable[[str], None]) -> dict[str, Any]:
    """Run the device and `strategies.autonomy.follower` until the run has ended, and return its result.

    Raises LaunchError if the run fails, and KeyboardInterrupt after a signal.
    """
    member = read_member(folder)
    followers: list[subprocess.Popen[bytes]] = []
    device = member.device
    if any(rows.uses_real_cells for rows in recipe_from_json(member.recipe).tasks.rows):
        # Consent is asked once, when joining, so a member's stored run always resumes.
        say("this run trains on the real values of your database or tools, which its members can learn")
        device = replace(device, sources=[*device.sources, REAL_CELLS])
    with (folder / LOG).open("ab") as log:
        before = log.tell()

        def has_ended() -> bool:
            """Start the follower once the agent answers, and return whether it has exited."""
            if not followers and health(member.device.folder) is not None:
                command = [*PYTHON, "-m", "strategies.autonomy.follower", str(folder)]
                followers.append(
                    subprocess.Popen(
                        **bind_to_parent(command, signal.SIGTERM),
                        env=environment(member.device.folder, 1),
                        stderr=log,
                        start_new_session=True,
                    )
                )
            return bool(followers) and followers[0].poll() is not None

        try:
            if up(device, member.needs, say, run=member.name, until=has_ended):
                say(f"continue this run with: symphony resume {quote_path(folder)}")
                raise KeyboardInterrupt
        finally:
            stop(followers)
    if followers[0].returncode:
        raise LaunchError(
            f"{last_error(folder / LOG, before)}; log: {member.device.folder / 'logs' / 'agent.log'}"
        )
    return read_result(folder)
