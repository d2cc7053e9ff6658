"""The dtype and quantization of a `train` run. They determine the base weights, so the saved recipe fixes them."""

from __future__ import annotations

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.model_size import (
    estimate_needed_bytes,
    list_precisions,
    replace_model_options,
    uses_autocast,
)
from symphony_fl.build.placement import choose_memory, place_workers
from symphony_fl.build.preflight import measure_longest_sequence
from symphony_fl.build.resources import count_concurrent_agents
from symphony_fl.config.options import Recipe
from symphony_fl.learning.model.free_memory import count_cores, read_free_memory
from symphony_fl.learning.model.hardware import Accelerator, has_fast_bfloat16
from symphony_fl.training.facts import uses_own_loop
from symphony_fl.training.scaling import count_parameters

BFLOAT16_PARAMETERS = (
    1e9  # smaller models keep float32, which runs without the overhead of Transformers' modules
)


def choose_cpu_precision(recipe: Recipe, keys: set[str]) -> tuple[dict[str, str], list[str]]:
    """Return bfloat16, with a note, for a large model if the CPU is faster in it, unless the user set a precision."""
    is_chosen = "model.dtype" in keys or recipe.model.quantization != "none"
    if is_chosen or not has_fast_bfloat16() or count_parameters(recipe) <= BFLOAT16_PARAMETERS:
        return {}, []
    return {"dtype": "bfloat16"}, [
        "this CPU is faster in bfloat16, so the model runs in it; to use the run on other CPUs, set model.dtype=float32"
    ]


def suits_autocast(recipe: Recipe) -> bool:
    """Return whether `model.autocast` would speed up a run on this CPU, and its copies of the weights fit.

    Private runs and runs with several models are not measured with it, and `centralized` would check rollouts less.
    """
    if recipe.privacy.epsilon or recipe.cohorts.models or not uses_own_loop(recipe):
        return False
    changed = replace_model_options(recipe, {"autocast": True})
    if not uses_autocast(changed):
        return False
    budget = choose_memory(changed, read_free_memory() // count_concurrent_agents(changed, count_cores()))
    return estimate_needed_bytes(changed, measure_longest_sequence(check_recipe(recipe))) <= budget


def choose_precision(
    recipe: Recipe, accelerators: list[Accelerator], keys: set[str]
) -> tuple[dict[str, str], list[str]]:
    """Return the first `dtype` and `quantization` that fit the accelerators, or else the preferred ones, with notes.

    Options that the user set, named in `keys` as `model.OPTION`, are left out of the result.
    """
    tokens = measure_longest_sequence(recipe)
    candidates = [
        {key: value for key, value in precision.items() if f"model.{key}" not in keys}
        for precision in list_precisions(accelerators[0])
    ]

    def estimate(precision: dict[str, str]) -> int:
        """Return the bytes that a device needs with these model options."""
        return estimate_needed_bytes(replace_model_options(recipe, precision), tokens)

    def fits(precision: dict[str, str]) -> bool:
        placed = place_workers(replace_model_options(recipe, precision), tokens, accelerators)
        return estimate(precision) <= placed.memory

    chosen = next(filter(fits, candidates), candidates[0])
    notes = []
    if chosen.get("quantization") == "nf4":
        size = min(estimate(one) for one in candidates if one["quantization"] == "none")
        notes.append(
            f"the base model is loaded in 4 bit (model.quantization=nf4), because it would need about "
            f"{size / 1e9:.1f} GB otherwise; this is slower and can cost some accuracy"
        )
    if chosen.get("dtype") == "float16":
        notes.append("float32 does not fit and this GPU lacks bfloat16; float16 overflows in some models")
    return chosen, notes


def describe_device_memory(recipe: Recipe) -> str:
    """Return a line with the estimated GB that each device needs, and the settings that would reduce it."""
    tokens = measure_longest_sequence(recipe)

    def format_size(**changes: str) -> str:
        """Return the estimated memory as text in GB, with these model options replaced."""
        return f"{estimate_needed_bytes(replace_model_options(recipe, changes), tokens) / 1e9:.1f} GB"

    line = f"each device needs an estimated {format_size()}"
    if recipe.model.dtype == "float32":
        line += f"; {format_size(dtype='bfloat16')} with model.dtype=bfloat16, which suits GPUs"
    if recipe.model.quantization == "none":
        line += f"; {format_size(quantization='nf4')} with model.quantization=nf4"
    return line
