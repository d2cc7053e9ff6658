"""Damping of LoRA's A along the strongest directions of each layer's input.

Those directions are nearly the same for all rows. Through a random A, they use up the clipping norm and amplify the
noise on B, while the differences between rows are lost. The optimizer of `rl/whitened.py` damps them too, but estimates
them from the training rows, which a private run may not do.

Shapes: N tokens, D inputs of a layer, K directions, R rank.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from os.path import commonprefix

import torch

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.supervised import encode_targets
from symphony_fl.learning.rl.whitened import damp_directions
from symphony_fl.learning.skills import Task

SKETCH_ROWS = 256


class InputSketch:
    """A layer's inputs, compressed to few rows with about the same second moment."""

    def __init__(self, factor: torch.Tensor) -> None:
        self._factor = factor
        self._rows = self._shared = torch.zeros(0, factor.shape[1])
        self._energy = 0.0

    def add(self, inputs_ND: torch.Tensor, shared: int) -> None:
        """Add the inputs of one row. Its first `shared` tokens are those of every row, and count once."""
        if not len(self._rows):
            self._shared = _compress(inputs_ND[:shared], SKETCH_ROWS // 4)
        self._energy += float(inputs_ND[shared:].square().sum())
        self._rows = torch.cat([self._rows, inputs_ND[shared:]])
        if len(self._rows) > SKETCH_ROWS:
            self._rows = _compress(self._rows, SKETCH_ROWS // 2)

    def whiten(self, directions: int) -> None:
        """Damp the factor's strongest input directions to the weakest of them, and keep the size of its output."""
        if not self._energy:  # the layer was not used
            return
        count = min(directions, max(1, self._factor.shape[1] // 4))
        strongest_KD = _compress(torch.cat([self._shared, self._rows]), count)
        sizes_K = strongest_KD.norm(dim=1)
        sizes_K = sizes_K.clamp(min=1e-4 * float(sizes_K.max()))  # smaller ones are rounding errors
        axes_KD = strongest_KD / sizes_K[:, None]
        kept_K = sizes_K.min() / sizes_K
        removed = float((self._rows @ axes_KD.T).square().sum(dim=0) @ (1 - kept_K**2)) / self._energy
        damped_RD = damp_directions(self._factor.cpu(), axes_KD, 1 - kept_K)
        self._factor.copy_(damped_RD / max(1 - removed, 1e-2) ** 0.5)


def whiten_adapter(policy: Policy, settings: GRPOSettings, tasks: Sequence[Task], directions: int) -> None:
    """Damp in each A the `directions` strongest ones of its inputs on these tasks and their answers."""
    rows = []
    for task in tasks:
        text = encode_targets(policy.base, settings, [task], [settings.form.prompt(policy.base, task)])
        rows.append(torch.cat([text.prompt_ids, text.completion_ids[:, :-1]], dim=1))
    shared = len(commonprefix([row[0].tolist() for row in rows]))
    sketches = []

    def record(sketch: InputSketch, _: torch.nn.Module, inputs: tuple[torch.Tensor, ...]) -> None:
        sketch.add(inputs[0].flatten(end_dim=-2).float().cpu(), shared)

    with torch.no_grad(), ExitStack() as hooks:
        for name, module in policy.model.eval().named_modules():
            if ".lora_A." in name and isinstance(module, torch.nn.Linear):
                sketches.append(InputSketch(module.weight))
                hooks.enter_context(module.register_forward_pre_hook(partial(record, sketches[-1])))
        for row in rows:
            policy.model(input_ids=row, attention_mask=torch.ones_like(row), use_cache=False)
        for sketch in sketches:
            sketch.whiten(directions)


def _compress(rows_ND: torch.Tensor, count: int) -> torch.Tensor:
    """Return the `count` strongest principal directions of the rows, each scaled by its singular value."""
    precise_ND = rows_ND.double()
    vectors_NN: torch.Tensor = torch.linalg.eigh(precise_ND @ precise_ND.T).eigenvectors
    return vectors_NN[:, -count:].T.float() @ rows_ND
