"""The typical size of a model's weights, from a few kilobytes of its checkpoint. Imports no torch.

An adapter's step changes a layer's output in proportion to the step over the weights, and families differ tenfold in
those. The value depends on no data, so all members and private runs can use it.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Callable, Iterator
from functools import lru_cache
from statistics import median
from typing import IO, Any

import numpy as np

from symphony_fl.learning.model.layer_names import find_layer
from symphony_fl.learning.model.model_check import looks_like_folder
from symphony_fl.learning.model.model_metadata import list_weight_files, open_model_folder, resolve_alias
from symphony_fl.learning.saved_adapter import decode_floats

logger = logging.getLogger(__name__)

SAMPLED_MATRICES = 9
SAMPLED_BYTES = 1 << 15
MAX_HEADER_BYTES = 100_000_000  # the limit of safetensors


@lru_cache(maxsize=8)
def read_weight_scale(name: str, revision: str = "") -> float | None:
    """Return the median root mean square of some layer matrices; None if they are quantized or unreadable."""
    name, revision = resolve_alias(name, revision)
    try:
        with open_model_folder(name, revision) as folder:
            files = list_weight_files(folder)
            if all((folder / file).is_file() for file in files):
                return _measure_files(files, lambda file: (folder / file).open("rb"))
        return None if looks_like_folder(name) else _measure_on_hub(name, revision)
    except Exception as error:  # the hub's HTTP client differs between versions of the library
        logger.debug("no weight scale for %s: %s", name, error)
        return None


def _measure_on_hub(repository: str, revision: str) -> float | None:
    """Measure a model that is not downloaded, by range requests."""
    from huggingface_hub import HfFileSystem, get_safetensors_metadata

    files = sorted(get_safetensors_metadata(repository, revision=revision or None).files_metadata)
    hub: Any = HfFileSystem()
    return _measure_files(
        files, lambda file: hub.open(f"{repository}/{file}", revision=revision or None, cache_type="none")
    )


def _measure_files(files: list[str], open_file: Callable[[str], IO[bytes]]) -> float | None:
    """Measure the middle shard, since the first and the last may hold only embeddings."""
    with open_file(files[(len(files) - 1) // 2]) as stream:
        sizes = [
            float(np.sqrt(np.square(values, dtype=np.float64).mean())) for values in _read_samples(stream)
        ]
    usable = [size for size in sizes if 0 < size < np.inf]
    return median(usable) if usable else None


def _read_samples(stream: IO[bytes]) -> Iterator[np.ndarray]:
    """Yield the first values of evenly spaced layer matrices of a safetensors file."""
    length = int.from_bytes(stream.read(8), "little")
    header = json.loads(stream.read(min(length, MAX_HEADER_BYTES)))
    names = sorted(
        name for name in header if find_layer(name) is not None and len(header[name]["shape"]) == 2
    )
    for position in range(SAMPLED_MATRICES):
        entry = header[names[position * len(names) // SAMPLED_MATRICES]]
        start, end = entry["data_offsets"]
        stream.seek(8 + length + start)
        values = decode_floats(stream.read(max(0, min(end - start, SAMPLED_BYTES))), entry["dtype"])
        if values is not None:
            yield values
