"""The owner's settings for a device. The agent process rereads them at every training step."""

from __future__ import annotations

from pathlib import Path
from typing import Literal

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from symphony_fl.storage.folders import locked, write_atomically
from symphony_fl.storage.private import EdgeError

CONTROL_FILE = "control.json"
SELF_PLAY = "self-play"  # the folder of training between runs, and the run name of its latest adapter
MIN_CPU_SHARE = 0.01
LOCK_SECONDS = 10.0


class Control(BaseModel):
    """The content of `control.json`. `cpu_share` is the fraction of time that the agent's threads may work."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    version: Literal[1] = 1
    paused: bool = False
    cpu_share: float = Field(default=1.0, ge=MIN_CPU_SHARE, le=1.0)
    self_play: bool = False
    quote_documents: bool = False

    def describe(self) -> str:
        """Return the settings as one line."""
        return (
            f"training {'paused' if self.paused else 'allowed'}, CPU share {self.cpu_share:g}, "
            f"self-play between runs {'on' if self.self_play else 'off'}"
            + (", answers may quote documents" if self.quote_documents else "")
        )


def read_control(device: Path) -> Control:
    """Return the owner's settings from a device's folder; the defaults if there is no file.

    Raises EdgeError if the file is unreadable or invalid.
    """
    path = device / CONTROL_FILE
    try:
        return Control.model_validate_json(path.read_text(encoding="utf-8-sig", errors="replace"))
    except FileNotFoundError:
        return Control()
    except OSError as error:
        raise EdgeError(f"{path}: cannot be read: {error.strerror}") from None
    except ValidationError as error:
        first = error.errors()[0]
        if first["loc"] == ("version",):
            raise EdgeError(
                f"{path}: has an unknown version; upgrade symphony-fl or delete the file"
            ) from None
        problem = ": ".join(map(str, (*first["loc"], first["msg"])))
        raise EdgeError(f"{path}: {problem}; correct or delete the file") from None


def update_control(
    device: Path,
    *,
    paused: bool | None = None,
    cpu_share: float | None = None,
    self_play: bool | None = None,
    quote_documents: bool | None = None,
) -> Control:
    """Change the settings that are not None in a device's `control.json`, atomically, and return all settings.

    Parameters
    ----------
    device : the device's directory
    paused : suspend training
    cpu_share : the fraction of time that the agent's threads may work, from `MIN_CPU_SHARE` to 1
    self_play : allow self-play between runs
    quote_documents : allow answers to quote the device's documents

    Raises
    ------
    EdgeError
        `cpu_share` is out of range, or the file is invalid or locked by another command.
    """
    if cpu_share is not None and not MIN_CPU_SHARE <= cpu_share <= 1:
        raise EdgeError(f"--cpu-share {cpu_share:g}: must be from {MIN_CPU_SHARE} to 1, such as 0.5 for half")
    requested = {
        "paused": paused,
        "cpu_share": cpu_share,
        "self_play": self_play,
        "quote_documents": quote_documents,
    }
    changes = {name: value for name, value in requested.items() if value is not None}
    if not changes:
        return read_control(device)
    busy = EdgeError(f"{device}: another command is changing the settings; try again")
    with locked(device / "control.lock", LOCK_SECONDS, busy):
        control = read_control(device).model_copy(update=changes)
        write_atomically(device / CONTROL_FILE, control.model_dump_json(indent=1).encode())
    return control
