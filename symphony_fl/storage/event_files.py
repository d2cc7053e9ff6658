"""File-based tracking stores, TensorBoard and Weights & Biases, with URIs such as `tensorboard:FOLDER`."""

from __future__ import annotations

import importlib.util
from pathlib import Path

from symphony_fl.environment import format_install_command
from symphony_fl.storage.folders import FolderError

KINDS = ("tensorboard", "wandb")
"""Each needs the package of that name, which the extra of that name installs."""


def event_files(uri: str) -> tuple[str, Path] | None:
    """Parse a `tracking.uri` into (kind, folder), or return None for an MLflow URI.

    Raises
    ------
    FolderError
        The folder is not absolute, or the package is not installed.
    """
    kind, _, rest = uri.partition(":")
    if kind not in KINDS:
        return None
    folder = Path(rest).expanduser()
    if not folder.is_absolute():  # a ServerApp's working folder is gone after the run
        raise FolderError(f"tracking.uri = {uri!r}: must name an absolute folder, as in {kind}:~/{kind}")
    if importlib.util.find_spec(kind) is None:
        raise FolderError(f"tracking.uri = {uri!r}: needs {kind}: {format_install_command(kind)}")
    return kind, folder
