"""Output paths that a user names. They never replace a file, unless it is the same writer's unchanged output.

The Symphony directory holds a digest of each output, since not every format has a place for a mark.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from symphony_fl.storage.folders import FolderError, closed_folder, made, symphony_folder

OUTPUTS = "outputs"  # in the Symphony directory
RUN_FILES = (
    *("agents", "evaluations", "plots", "report.html", "history.jsonl", "tracking.jsonl"),
    *("agents.json", "autonomous.json", "capabilities.json", "completions.json", "member.json"),
    *("mlflow_environment.json", "origin.json", "resources.json", "result.json", "tracking.json"),
)
"""What a run replaces or deletes in its directory, besides its recipe."""


def check_outputs(files: Sequence[Path], writer: str, option: str) -> None:
    """Raise FolderError, naming `option`, if a file has content that `writer` did not leave there."""
    for file in files:
        if file.is_file() and file.stat().st_size and not _is_recorded(file, writer):
            raise FolderError(
                f"{option}: would replace {file}, which is not an earlier output of this command; "
                "choose another path, or delete the file"
            )


@contextmanager
def replace_outputs(files: Sequence[Path], writer: str, option: str) -> Iterator[None]:
    """Check the files as `check_outputs` does, and record what the block writes to them."""
    check_outputs(files, writer, option)
    try:
        yield
    finally:
        with suppress(OSError, FolderError):  # without its record, a file is only protected
            for file in filter(Path.is_file, files):
                made(closed_folder(symphony_folder()) / OUTPUTS)
                _locate_record(file).write_bytes(_hash_output(file, writer))


def list_plot_files(picture: Path) -> list[Path]:
    """Return the PNG and the SVG file of a plot with the stem of `picture`."""
    return [picture.with_suffix(".png"), picture.with_suffix(".svg")]


def check_run_files(folder: Path) -> None:
    """Raise FolderError if a new run in `folder` would replace something that is there."""
    for name in RUN_FILES:
        if os.path.lexists(folder / name):
            raise FolderError(
                f"{folder}: a run would replace its {name}; choose a new or empty run directory"
            )


def _is_recorded(file: Path, writer: str) -> bool:
    record = _locate_record(file)
    return record.is_file() and record.read_bytes() == _hash_output(file, writer)


def _locate_record(file: Path) -> Path:
    return symphony_folder() / OUTPUTS / hashlib.sha256(os.fsencode(file.resolve())).hexdigest()[:32]


def _hash_output(file: Path, writer: str) -> bytes:
    with file.open("rb") as stream:
        return f"{writer} {hashlib.file_digest(stream, 'sha256').hexdigest()}".encode()
