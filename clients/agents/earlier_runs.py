"""The results of a device's earlier runs that a run builds on: their adapters, and the gains of idle self-play."""

from __future__ import annotations

from pathlib import Path

import numpy as np
from safetensors.numpy import load_file, save

from clients.home.founding import read_founding
from clients.protocol.report import AgentError
from symphony_fl.build.cohorts import restore_cohort
from symphony_fl.config.options import Recipe
from symphony_fl.config.received import read_plain
from symphony_fl.edge.control import SELF_PLAY
from symphony_fl.exchange.flat import Layout
from symphony_fl.learning.saved_adapter import CONFIG, load_adapter
from symphony_fl.storage.best_adapter import locate_shared_adapter
from symphony_fl.storage.folders import write_atomically

GAIN = "gain.safetensors"
TAKER = "gain-taken-by"
SPENT = "idle/spent"  # the state's array with the name of the last result that entered an update, uint8


def load_earlier_adapter(device: Path, recipe: Recipe, layout: Layout) -> np.ndarray | None:
    """Return the adapter of the run that `adapter.start` names, float32 [P]; None if the device has none.

    Raises
    ------
    AgentError
        That run had another model, or never shared its adapter.
    """
    home = device / "homes" / recipe.adapter.earlier_run
    if not (home / "adapter" / CONFIG).is_file():
        return None
    earlier = restore_cohort(read_plain(read_founding(home)["recipe_json"], Recipe), home)
    prefix = f"adapter.start = {recipe.adapter.start!r}: that run"
    if earlier.strategy.name == "isolated":
        raise AgentError(f"{prefix} was isolated, so its adapter stays on the device")
    if (earlier.model.name, earlier.model.revision) != (recipe.model.name, recipe.model.revision):
        raise AgentError(f"{prefix} trained another model or revision")
    for key in ("rank", "alpha", "targets", "layers"):
        if (value := getattr(earlier.adapter, key)) != getattr(recipe.adapter, key):
            raise AgentError(f"{prefix} had adapter.{key} = {value}; set the same")
    if recipe.adapter.kind == "cores" != earlier.adapter.kind:
        raise AgentError(f"{prefix} trained no cores; set adapter.kind = 'lora'")
    return load_adapter(locate_shared_adapter(home, gossips=recipe.gossips), layout)


def store_gain(result: Path, gain: np.ndarray | None) -> None:
    """Save the adapter change from self-play in the directory `result`, for `take_gain`. None deletes it."""
    if gain is None:
        (result / GAIN).unlink(missing_ok=True)
    else:
        write_atomically(result / GAIN, save({"gain": gain}))


def take_gain(device: Path, runs: list[str], arrays: dict[str, np.ndarray]) -> np.ndarray | None:
    """Return the adapter change of the newest self-play after any of `runs`; None if it is missing or already used.

    A file reserves it for one update of `runs[0]`. It is marked as used in `arrays`, so that a round that was not
    committed gets it again.
    """
    results = [one for run in runs if run for one in device.glob(f"{SELF_PLAY}/{run}-{'[0-9a-f]' * 8}/")]
    newest = max(results, key=lambda result: result.stat().st_mtime, default=None)
    if (
        newest is None
        or not (newest / GAIN).exists()
        or bytes(arrays.get(SPENT, b"")) == newest.name.encode()
    ):
        return None
    if not (newest / TAKER).exists():
        write_atomically(newest / TAKER, runs[0].encode())
    if (newest / TAKER).read_text() != runs[0]:
        return None
    arrays[SPENT] = np.frombuffer(newest.name.encode(), np.uint8)
    return np.asarray(load_file(newest / GAIN)["gain"])
