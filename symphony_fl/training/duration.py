"""An estimate of a run's duration from the model's size and the rows' lengths.

Speeds are nominal and nothing is timed, so the same command gives the same recipe. The CPU's values were fitted to runs
of SmolLM2-135M on an AMD EPYC; the accelerators' values are not measured.
"""

from __future__ import annotations

import math
from dataclasses import astuple, dataclass, replace
from os.path import commonprefix
from statistics import fmean
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from symphony_fl.build.components import build_row_skill, held_out_tasks
from symphony_fl.build.learners import task_form
from symphony_fl.build.model_size import read_model_shape, uses_autocast
from symphony_fl.build.placement import place_workers
from symphony_fl.build.privacy import WARM_BATCH, WHITENING_ROWS
from symphony_fl.build.resources import choose_threads, count_concurrent_agents
from symphony_fl.build.sources import (
    find_starting_source,
    get_source,
)
from symphony_fl.build.validation_checks import LOSS_ROWS
from symphony_fl.config.learning import SelfPlayOptions
from symphony_fl.config.options import Recipe
from symphony_fl.learning.model.free_memory import count_cores
from symphony_fl.learning.model.hardware import is_cpu, probe_hardware
from symphony_fl.learning.model.memory_budget import CPU_PASS_BYTES, EFFICIENT_CHUNK, MemoryPlan
from symphony_fl.learning.model.model_check import chosen_device
from symphony_fl.learning.model.model_metadata import read_model_metadata
from symphony_fl.learning.privacy.pass_size import count_sampled_units, fit_records
from symphony_fl.training.scaling import count_parameters

if TYPE_CHECKING:
    from symphony_fl.learning.model.text_model import TextModel


class Speed(NamedTuple):
    """Floating-point operations and bytes of weights per second, and the least time of a decoding step."""

    flops: float
    bandwidth: float
    step_seconds: float


SPEEDS = {"cpu": Speed(52e9, 6e9, 0.002), "mps": Speed(1.5e12, 80e9, 0.03), "cuda": Speed(8e12, 300e9, 0.03)}
TRAINING_COST = 2.3  # of a forward and backward pass through frozen weights, in forward passes
AUTOCAST_SPEEDUP = 2.0
THREAD_SCALING = 0.7  # exponent: two threads are 1.6 times as fast as one
START_SECONDS = 70.0  # of Flower, the models and the results
MESSAGE_SECONDS = 1.0  # of an agent's merge and commit
SAMPLED_ROWS = 200


@dataclass(frozen=True)
class Durations:
    """Estimated seconds of the parts of a run. `fixed` covers the start and both evaluations."""

    fixed: float
    round: float
    validation: float

    def estimate_total(self, rounds: int, validate_every: int) -> float:
        """Return the seconds of a whole run, with a validation at the start and every `validate_every` rounds."""
        return self.fixed + rounds * self.round + (1 + -(-rounds // validate_every)) * self.validation


class Costs(NamedTuple):
    """The seconds of one token and of a decoding step, and the token counts of `_measure_lengths`.

    If `held_prefixes` is above 0, a round reads the prefix that many times, and its training passes leave it out.
    """

    token: float
    step: float
    prefix: float
    prompt: float
    completion: float
    longest: float
    held_prefixes: float = 0

    def sample(self, prompts: float, samples: int = 1) -> float:
        """Return the seconds to generate `samples` completions for each of `prompts` prompts."""
        tokens = self.prefix + prompts * (self.prompt + samples * self.completion)
        return self.token * tokens + self.longest * self.step

    def train(self, prompts: float, samples: int = 1) -> float:
        """Return the seconds of a forward and backward pass over `samples` completions per prompt."""
        return TRAINING_COST * self._replace(step=0).sample(prompts, samples) if prompts else 0.0


def estimate_durations(recipe: Recipe, model: TextModel, *, on_devices: bool = False) -> Durations:
    """Estimate the seconds of a run's fixed costs, one round and one validation, from nominal hardware speeds.

    All agents share this machine, unless `on_devices` gives each a machine like it.
    """
    parts = [astuple(_estimate_cohort(one, model, on_devices)) for one in recipe.list_cohorts()]
    if on_devices or len(parts) == 1:
        return Durations(*map(max, zip(*parts, strict=True)))
    fixed, rounds, validations = zip(*parts, strict=True)
    turns = -(-recipe.agents // count_concurrent_agents(recipe, count_cores()))
    mean = fmean(rounds[agent % len(rounds)] for agent in range(recipe.agents))
    return Durations(
        sum(fixed) - (len(parts) - 1) * START_SECONDS, max(mean, max(rounds) / turns), sum(validations)
    )


def _estimate_cohort(recipe: Recipe, model: TextModel, on_devices: bool) -> Durations:
    """Estimate a run's durations as if all agents had the recipe's selected model."""
    learner = recipe.learner
    device = chosen_device(recipe.model.device).partition(":")[0]
    threads: float
    at_once = recipe.agents if on_devices else count_concurrent_agents(recipe, count_cores())
    if device == "cpu":
        threads = choose_threads(recipe, 1 if on_devices else at_once) ** THREAD_SCALING
        workers = at_once if on_devices else min(at_once, count_cores())
    else:
        cards = len(probe_hardware().select(recipe.model.device)) or 1
        threads = 1.0
        workers = at_once if on_devices else min(recipe.limits.at_once or cards, cards, recipe.agents)
    speed = SPEEDS.get(device, SPEEDS["cuda"])
    if device == "cpu" and uses_autocast(recipe):
        speed = speed._replace(flops=AUTOCAST_SPEEDUP * speed.flops)
    parameters = count_parameters(recipe)
    token = 2 * parameters / (speed.flops * threads)
    step = max(speed.step_seconds, 2 * parameters / (speed.bandwidth * threads))
    costs = get_source(recipe.tasks.rows[0]).adjust_costs(
        recipe, Costs(token, step, *_measure_lengths(recipe, model))
    )
    sample = costs.sample
    train = (costs._replace(prefix=0) if costs.held_prefixes else costs).train
    options = recipe.tasks.rows[0]
    beams = max(1, options.candidates) if "candidates" in get_source(options).own_options else 1

    def evaluate(rows: int, lengths: Costs = costs, *, is_start: bool = False) -> float:
        """Return the wall-clock seconds to evaluate every distinct adapter on this many rows."""
        shares_adapter = is_start or (recipe.strategy.name != "isolated" and not recipe.asynchronous)
        copies = 1 if shares_adapter and not on_devices else recipe.agents
        return copies * 2 * lengths.sample(rows / 2, beams) / workers if rows else 0.0

    supervised = getattr(learner, "supervised", 0)
    group = (learner.prompts, learner.samples)
    reference = train(*group) / TRAINING_COST if learner.kl else 0.0
    update = _estimate_pass_share(recipe) * (train(*group) + train(supervised)) + reference
    sampling = sample(*group) if learner.prompts else 0.0
    agent = learner.steps * (sampling + learner.inner_epochs * update)
    agent += costs.held_prefixes * costs.prefix * token
    if recipe.privacy.epsilon:
        agent = learner.steps * _estimate_private_step(recipe, costs)
    if getattr(learner, "supervise", "") == "unsolved":
        agent += learner.steps * sample(supervised)
    held_out = len(held_out_tasks(recipe))
    fixed = START_SECONDS + evaluate(held_out, is_start=True) + evaluate(held_out)
    fixed += recipe.has_targets * evaluate(min(held_out, LOSS_ROWS))
    fixed += bool(recipe.privacy.whiten) * WHITENING_ROWS * sample(1) + recipe.privacy.warm_start * train(
        WARM_BATCH
    )
    if source := find_starting_source(recipe):
        once, per_round = source.estimate_proposer(recipe, costs)
        fixed = fixed + once
        agent = agent + per_round
    elif isinstance(recipe.selfplay, SelfPlayOptions):
        count = recipe.selfplay.most * learner.prompts
        agent += sample(count, learner.samples) + costs.prompt * (
            2 * step + 3 * count * TRAINING_COST * token
        )
    rows = len(build_row_skill(recipe, recipe.tasks.rows[0]).validation_tasks)
    if beams > 1:  # an untrained model's search rarely ends before the token limit
        first = rows + held_out
        limit = learner.max_new_tokens
        longest = costs._replace(completion=limit, longest=limit)
        fixed += evaluate(first, longest, is_start=True) - evaluate(first, is_start=True)
    return Durations(
        fixed,
        -(-recipe.agents // workers) * (agent + MESSAGE_SECONDS),
        evaluate(rows) * (2 if supervised else 1),
    )


def _estimate_pass_share(recipe: Recipe) -> float:
    """Return the cost of a training pass that ends at the first adapted layer, relative to a whole one."""
    shape = read_model_shape(recipe) if recipe.adapter.layers else None
    if shape is None:
        return 1.0
    return (1 + (TRAINING_COST - 1) * min(1, recipe.adapter.layers / shape.layers)) / TRAINING_COST


def _estimate_private_step(recipe: Recipe, costs: Costs) -> float:
    """Return the seconds of a step on targets or on GRPO's groups. A pass takes at least a decoding step."""
    learner = recipe.learner
    forward_passes = 1 + (TRAINING_COST - 1) * recipe.privacy.layers + bool(learner.kl)
    share = forward_passes / TRAINING_COST
    shortest_pass = forward_passes * costs.step
    if supervised := getattr(learner, "supervised", 0):
        passes = math.ceil(supervised / _count_pass_rows(recipe, costs))
        return max(share * costs.train(supervised), passes * shortest_pass)
    batches = math.ceil(learner.prompts / count_sampled_units(has_tools=recipe.tasks.rows[0].has_tools))
    sampling = batches * costs.sample(learner.prompts / batches, learner.samples)
    return sampling + learner.prompts * max(share * costs.train(1, learner.samples), shortest_pass)


def _count_pass_rows(recipe: Recipe, costs: Costs) -> int:
    """Estimate the rows that share a pass of a private step."""
    shape = read_model_shape(recipe)
    metadata = read_model_metadata(recipe.model.name, recipe.model.revision)
    if shape is None or metadata is None or "lm_head" in recipe.adapter.targets:
        return 1
    widths = (math.ceil(costs.prefix + costs.prompt), math.ceil(costs.longest))
    available = CPU_PASS_BYTES
    if not is_cpu(recipe.model.device) and (accelerators := probe_hardware().select(recipe.model.device)):
        shape = replace(shape, device=accelerators[0].device)
        available = place_workers(recipe, sum(widths), accelerators).memory - shape.resident_bytes
    plan = MemoryPlan(shape, shape.resident_bytes + available, available, available, EFFICIENT_CHUNK, False)
    adapter = metadata.estimate_adapter_parameters(recipe.adapter.rank, recipe.adapter.targets)
    trained = math.ceil(adapter * recipe.privacy.layers / 2)  # only B
    return fit_records(plan, max(1, trained), widths)


def _measure_lengths(recipe: Recipe, model: TextModel) -> tuple[float, float, float, float]:
    """Return token counts: the prompts' common prefix, their mean remainder, a mean completion and a long one.

    The last stands for a batch's longest: the targets' 90th percentile, or the token limit without targets.
    """
    options = recipe.tasks.rows[0].model_copy(update={"questions": ""})  # they may have no target to measure
    skill = build_row_skill(recipe, options)
    form = task_form(recipe)
    limit = recipe.learner.max_new_tokens
    # The rows of a private plan are public stand-ins, and belong to no agent.
    indices = np.arange(len(skill.load_rows().examples)) if skill.is_protected else skill.own_rows
    rows = indices[:: math.ceil(len(indices) / SAMPLED_ROWS)]
    tasks = [skill.get_task(int(row)) for row in rows]
    prompts = model.tokenizer([form.prompt(model, task).text for task in tasks], split_special_tokens=False)
    prefix = len(commonprefix(prompts["input_ids"]))
    rest = fmean(map(len, prompts["input_ids"])) - prefix
    if not getattr(recipe.learner, "supervised", 0):  # the model decides the length
        return prefix, rest, limit / 2, limit
    answers = model.tokenizer([task.answer for task in tasks], add_special_tokens=False)["input_ids"]
    lengths = np.minimum([len(ids) + 1 for ids in answers], limit)
    if recipe.tasks.thinking:  # the limit covers the reasoning
        lengths = np.maximum(lengths, limit / 2)
    return prefix, rest, float(lengths.mean()), float(np.percentile(lengths, 90))
