"""The speed of this processor, which corrects the time that a plan prints. No setting depends on it."""

from __future__ import annotations

from dataclasses import astuple
from functools import cache
from timeit import repeat

from symphony_fl.config.options import Recipe
from symphony_fl.learning.model.model_check import chosen_device
from symphony_fl.training.duration import SPEEDS, Durations

EFFICIENCY = 0.7  # the speed of a whole run over that of a matrix product
TOKENS = 256
WIDTH = 1024
REPEATS = 5


def scale_to_processor(recipe: Recipe, nominal: Durations) -> Durations:
    """Return the durations on this CPU. Those on an accelerator stay nominal."""
    if chosen_device(recipe.model.device) != "cpu":
        return nominal
    factor = SPEEDS["cpu"].flops / (EFFICIENCY * measure_flops())
    return Durations(*(factor * seconds for seconds in astuple(nominal)))


@cache
def measure_flops() -> float:
    """Return the floating-point operations per second of one thread in a float32 linear layer."""
    import torch

    from symphony_fl.learning.model.threads import one_thread

    inputs, weight = torch.ones(TOKENS, WIDTH), torch.ones(WIDTH, WIDTH)
    with one_thread():
        seconds = min(repeat(lambda: torch.nn.functional.linear(inputs, weight), number=1, repeat=REPEATS))
    return 2 * TOKENS * WIDTH**2 / seconds
