"""The download of a model's weights before any agent waits for them. Imports no torch."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from typing import Any

from symphony_fl.learning.model import smollm2
from symphony_fl.learning.model.model_check import is_hub_model
from symphony_fl.learning.model.modules.hub import NotDownloaded, explain_hub_error, find_snapshot

WEIGHTS = "model.safetensors"
INDEX = "model.safetensors.index.json"
REPORT_SECONDS = 5.0


def download_weights(name: str, revision: str, report: Callable[[str], None]) -> None:
    """Download the missing weights of a Hugging Face model into the hub's cache. Do nothing for other models.

    `report` receives a progress line at most every `REPORT_SECONDS` per file.

    Raises
    ------
    NotDownloaded
        The message gives the cause and the fix.
    """
    if name == "smollm2":
        name = smollm2.REPOSITORY
        revision = smollm2.REVISION
    if not is_hub_model(name) or find_snapshot(name, revision, [WEIGHTS]):
        return
    from huggingface_hub import errors, hf_hub_download

    try:
        files = _list_weight_files(name, revision)
        for index, file in enumerate(files, 1):
            if not find_snapshot(name, revision, [file]):
                label = f"downloading {name}" + (f", file {index} of {len(files)}" if len(files) > 1 else "")
                hf_hub_download(name, file, revision=revision or None, tqdm_class=_build_bar(label, report))
    except errors.RemoteEntryNotFoundError:
        raise NotDownloaded(f"model.name = {name!r}: has no weights in safetensors format") from None
    except Exception as error:  # the HTTP client differs between versions of the library
        reason = explain_hub_error(error, name, revision) or str(error).strip().partition("\n")[0]
        raise NotDownloaded(f"model.name = {name!r}: cannot be downloaded: {reason}") from error


def _list_weight_files(name: str, revision: str) -> list[str]:
    """Return the shard names in the model's safetensors index, downloading it if needed, or else `[WEIGHTS]`."""
    from huggingface_hub import errors, hf_hub_download

    cached = find_snapshot(name, revision, [INDEX])
    try:
        path = cached / INDEX if cached else hf_hub_download(name, INDEX, revision=revision or None)
    except (
        errors.RemoteEntryNotFoundError,
        errors.LocalEntryNotFoundError,
    ):  # the latter for a mirror's plain 404
        return [WEIGHTS]
    with open(path, "rb") as file:
        return sorted(set(json.load(file)["weight_map"].values()))


def _build_bar(label: str, report: Callable[[str], None]) -> Any:
    """Return a tqdm class that passes `report` a progress line every `REPORT_SECONDS`. Lines also suit log files."""
    from tqdm import tqdm

    reported_at = -REPORT_SECONDS  # shared, because a download can have several bars

    class LineBar(tqdm):  # type: ignore[misc]
        def display(self, *_: Any, **__: Any) -> None:
            """Report the megabytes so far instead of drawing a bar, if the total is known and a report is due."""
            nonlocal reported_at
            if self.total and time.monotonic() - reported_at >= REPORT_SECONDS:
                reported_at = time.monotonic()
                report(f"{label}: {self.n / 1e6:,.0f} of {self.total / 1e6:,.0f} MB")

        def close(self) -> None:
            """Disable the bar without printing a final line."""
            self.disable = True

    return LineBar
