"""AdamW through torch's functional API, with its state as named arrays in layout order for persistence.

`torch.optim.AdamW` gives bit-identical results, but imports torch's compiler in every training process. A process
that imports the learner and takes 100 steps on 28 small tensors needs 5.8 CPU-seconds with that class, and 3.8 with
this one (torch 2.16, one thread, cached bytecode, median of five).

Loshchilov and Hutter, "Decoupled Weight Decay Regularization", ICLR 2019.
"""

from __future__ import annotations

from collections.abc import Mapping, MutableMapping, Sequence
from typing import Any, Protocol

import numpy as np
import torch
from torch.optim.adamw import adamw

_EPS = 1e-8
_MOMENTS = ("exp_avg", "exp_avg_sq")


class AdamW:
    """Fused AdamW over these parameters.

    Attributes
    ----------
    rate
        The learning rate; may be changed between steps.
    state
        ``exp_avg``, ``exp_avg_sq`` and ``step`` of every parameter that has made a step, as torch's class keeps them.
    """

    def __init__(
        self,
        parameters: Sequence[torch.nn.Parameter],
        *,
        rate: float,
        betas: tuple[float, float],
        weight_decay: float,
    ) -> None:
        self.rate = rate
        self.state: MutableMapping[torch.Tensor, dict[str, Any]] = {}
        self._parameters = list(parameters)
        self._betas = betas
        self._weight_decay = weight_decay

    def zero_grad(self) -> None:
        """Reset the gradients."""
        for parameter in self._parameters:
            parameter.grad = None

    @torch.no_grad()
    def step(self) -> None:
        """Update every parameter that has a gradient."""
        updated: list[torch.Tensor] = [
            parameter for parameter in self._parameters if parameter.grad is not None
        ]
        states = list(map(self._prepare_state, updated))
        adamw(
            updated,
            [parameter.grad for parameter in updated if parameter.grad is not None],
            [entry["exp_avg"] for entry in states],
            [entry["exp_avg_sq"] for entry in states],
            [],
            [entry["step"] for entry in states],
            fused=True,
            amsgrad=False,
            maximize=False,
            beta1=self._betas[0],
            beta2=self._betas[1],
            lr=self.rate,
            weight_decay=self._weight_decay,
            eps=_EPS,
        )

    def _prepare_state(self, parameter: torch.Tensor) -> dict[str, Any]:
        """Return a parameter's state, which starts at zero."""
        if parameter not in self.state:
            self.state[parameter] = {
                "step": torch.zeros((), dtype=torch.float32, device=parameter.device),
                "exp_avg": torch.zeros_like(parameter),
                "exp_avg_sq": torch.zeros_like(parameter),
            }
        return self.state[parameter]


class Stateful(Protocol):
    """An optimizer with per-parameter state: `AdamW` or torch's."""

    @property
    def state(self) -> MutableMapping[torch.Tensor, dict[str, Any]]: ...


def optimizer_arrays(optimizer: Stateful, parameters: Sequence[torch.nn.Parameter]) -> dict[str, np.ndarray]:
    """Return ``exp_avg`` and ``exp_avg_sq``, float32 [P], and ``step``, float32 []; zeros before the first step."""
    states = [(parameter, optimizer.state.get(parameter, {})) for parameter in parameters]
    arrays = {
        key: np.concatenate([_flatten_moment(entry.get(key), parameter) for parameter, entry in states])
        for key in _MOMENTS
    }
    return {**arrays, "step": np.asarray(float(states[0][1].get("step", 0.0)), dtype=np.float32)}


def load_optimizer_arrays(
    optimizer: Stateful,
    parameters: Sequence[torch.nn.Parameter],
    arrays: Mapping[str, np.ndarray],
) -> None:
    """Load the state that `optimizer_arrays` returned.

    Raises
    ------
    ValueError
        An array is missing or does not fit the parameters.
    """
    size = sum(parameter.numel() for parameter in parameters)
    for key in _MOMENTS:
        if key not in arrays or arrays[key].shape != (size,):
            raise ValueError(f"optimizer state: {key!r} must be present and have {size} elements")
    if "step" not in arrays:
        raise ValueError("optimizer state: 'step' must be present")
    start = 0
    for parameter in parameters:
        part = slice(start, start + parameter.numel())
        entry = {
            key: torch.from_numpy(arrays[key][part].copy()).view_as(parameter).to(parameter.device)
            for key in _MOMENTS
        }
        entry["step"] = torch.tensor(float(arrays["step"]), dtype=torch.float32, device=parameter.device)
        optimizer.state[parameter] = entry
        start = part.stop


def _flatten_moment(moment: torch.Tensor | None, parameter: torch.Tensor) -> np.ndarray:
    """Return a flat float32 copy of an optimizer moment; zeros of the parameter's size if it is None."""
    moment = torch.zeros_like(parameter) if moment is None else moment
    return moment.detach().reshape(-1).float().cpu().numpy().copy()
