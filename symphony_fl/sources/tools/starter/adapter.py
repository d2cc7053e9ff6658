"""A model's starter or writer as a file. Granite's ship with the package; any other's are trained once, and cached.

The file is JSON with the settings and the factors, which have 8 bits and one scale each. A stored run
loads its start again when it resumes, so a released starter must never change.
"""

from __future__ import annotations

import base64
import hashlib
import json
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
import safetensors.numpy
import zstandard

from symphony_fl.build.sources import Report
from symphony_fl.config.learning import AdapterOptions
from symphony_fl.config.options import Recipe
from symphony_fl.learning.model.model_cache import build_once, models_folder
from symphony_fl.learning.model.model_check import ModelError, choose_plain_rank
from symphony_fl.sources.tools.starter.location import STARTER, find_data

if TYPE_CHECKING:
    from symphony_fl.learning.model.adapters import Policy
    from symphony_fl.learning.model.base_model import Base
    from symphony_fl.learning.model.calibration import Group
    from symphony_fl.training.duration import Costs

STEPS = 72  # of a model without a shipped starter: one on each toolset
RATE = 8e-4  # of a small model
ROWS_PER_STEP = 22
STARTER_KINDS = ("lora", "cores")  # of adapters
_FILE = "starter.json"


def count_steps(model: str) -> int:
    """Return the default number of steps of a model's starter."""
    return int(shipped["steps"]) if (shipped := _read_shipped(STARTER).get(model)) else STEPS


@dataclass(frozen=True)
class StarterAdapter:
    """The adapter in a `role` for a recipe's model and adapter, from a number of supervised `steps`."""

    recipe: Recipe
    steps: int
    role: str = STARTER

    def describe(self) -> str:
        """Return the plan's line."""
        origin = "trained once for this model" if self.is_missing() else "ready"
        return f"the {self.role}, from {self.steps} steps on dialogues with other tools; {origin}"

    def is_missing(self) -> bool:
        """Return whether `load` has to train it."""
        return self._shipped is None and not any(models_folder().glob(f"{self._name}-*/{_FILE}"))

    def estimate_seconds(self, costs: Costs) -> float:
        """Return the time until it is ready."""
        return self.is_missing() * self.steps * costs.train(ROWS_PER_STEP)

    def load(self, policy: Policy, report: Report) -> np.ndarray:
        """Return the starter as a vector of `policy.lora`, float32 [P]. Raises ModelError."""
        policy = policy.lora
        base = policy.base
        values = self._shipped
        # The digest also depends on the precision, and the revision on files besides the weights.
        if values is None or (base.digest.hex() != values["digest"] and base.revision != values["revision"]):

            def build(folder: Path) -> None:
                report(f"training the {self.role} of {base.name}, once; it is cached in {folder.parent}")
                (folder / _FILE).write_text(self.train(policy, report), encoding="ascii")

            name = f"{self._name}-{base.digest.hex()[:12]}-{policy.layout.digest.hex()[:12]}"
            values = json.loads((build_once(models_folder(), name, build) / _FILE).read_bytes())
        return _unpack(values, policy, self.recipe.seed)

    def list_groups(self, base: Base) -> list[Group]:
        """Return calls from the corpus, to calibrate the bases of `cores` on."""
        from symphony_fl.sources.tools.starter.teacher import list_calibration_groups

        return list_calibration_groups(base)

    def train(self, policy: Policy, report: Report) -> str:
        """Train the policy's adapter, and return the text of its file."""
        from symphony_fl.sources.tools.starter.teacher import train_adapter
        from symphony_fl.training.scaling import choose_scale

        rate = RATE * choose_scale(self.recipe, by_weights=False).rate_factor
        train_adapter(policy, self.role, self.steps, rate, report)
        return pack_starter(policy, self.recipe.model.name, self.steps, self.recipe.adapter.layers)

    @cached_property
    def _adapter(self) -> AdapterOptions:
        """The options of `Policy.lora`."""
        own = self.recipe.adapter
        rank = choose_plain_rank(own.kind, own.rank)
        return own.model_copy(update={"rank": rank, "alpha": own.alpha * rank / own.rank})

    @cached_property
    def _shipped(self) -> dict[str, Any] | None:
        """The shipped starter of the model, if the recipe's adapter can hold it."""
        adapter = self._adapter
        values = _read_shipped(self.role).get(self.recipe.model.name)
        if values is None or values["steps"] != self.steps or adapter.targets != ["all-linear"]:
            return None
        has_rank = min([adapter.rank, *adapter.ranks]) >= values["rank"]
        return values if has_rank and not 0 < adapter.layers < values["layers"] else None

    @cached_property
    def _name(self) -> str:
        adapter = self._adapter
        model = self.recipe.model
        settings = [
            model.name,
            model.revision,
            self.steps,
            adapter.rank,
            adapter.alpha,
            adapter.layers,
            adapter.targets,
        ]
        return f"{self.role}-{hashlib.sha256(json.dumps(settings).encode()).hexdigest()[:12]}"


def pack_starter(policy: Policy, model: str, steps: int, layers: int) -> str:
    """Return the file of the policy's adapter. Raises ModelError if training has diverged."""
    vector = policy.get()
    if not np.isfinite(vector).all():
        raise ModelError(f"the starter of {model} has diverged; set tasks.rows.warm_start=0")
    arrays = {}
    for name, factor in policy.layout.split(vector).items():
        scale = np.abs(factor.ravel()).max(keepdims=True) / 127
        arrays[name] = np.round(factor / np.where(scale, scale, 1)).astype(np.int8)
        arrays[f"{name}.scale"] = scale
    values = {
        "model": model,
        "revision": policy.base.revision,
        "digest": policy.base.digest.hex(),
        "steps": steps,
        "rank": _get_rank(policy),
        "alpha": policy.alpha,
        "layers": layers,
        "factors": base64.b64encode(zstandard.compress(safetensors.numpy.save(arrays), 19)).decode(),
    }
    return json.dumps(values, indent=1) + "\n"


def _unpack(values: dict[str, Any], policy: Policy, seed: int) -> np.ndarray:
    """Return a file's adapter in the policy's layout. Further layers and ranks start as in a new adapter."""
    arrays = safetensors.numpy.load(zstandard.decompress(base64.b64decode(values["factors"])))
    gain = values["alpha"] / values["rank"] * _get_rank(policy) / policy.alpha
    vector = policy.initial(seed)
    for name, array in policy.layout.split(vector).items():
        if name in arrays:
            factor = arrays[name] * arrays[f"{name}.scale"] * (gain if ".lora_B." in name else 1)
            array[tuple(map(slice, factor.shape))] = factor
    return vector


def _get_rank(policy: Policy) -> int:
    """Return the least rank of the policy's factors."""
    return min(
        shape[0]
        for name, shape in zip(policy.layout.names, policy.layout.shapes, strict=True)
        if ".lora_A." in name
    )


@cache
def _read_shipped(role: str) -> dict[str, dict[str, Any]]:
    """Return a role's shipped files by their model's name."""
    return {
        values["model"]: values
        for file in find_data("shipped").glob(f"{role}-*.json")
        for values in [json.loads(file.read_bytes())]
    }
