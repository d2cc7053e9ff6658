"""From a recipe to p(T | M, theta) of eq. 5 where tasks are given: which tasks an agent trains on."""

from __future__ import annotations

from collections.abc import Mapping

from symphony_fl.build.components import build_row_skill
from symphony_fl.config.learning import EpisodicOptions, LearnabilityOptions, SharedRewardOptions
from symphony_fl.config.options import Recipe
from symphony_fl.learning.memory.episodes import Cell
from symphony_fl.learning.memory.memory import Memory
from symphony_fl.learning.tasks.curriculum import Curriculum, emphasis
from symphony_fl.learning.tasks.epochs import EpochSampler
from symphony_fl.learning.tasks.replay import Recall, ReplaySampler, alike, renewed, stored
from symphony_fl.learning.tasks.task_sampler import InTurns, Sampler, TaskSampler


def recipe_emphasis(recipe: Recipe, agent: int, shared: Mapping[str, float]) -> dict[str, float]:
    """Return the skills that an agent trains on in a round, with their sampling weights: by default 1 for its own.

    With `reward.use=curriculum`, weight moves to the skills on which the network's mean reward, `shared`, is low.
    """
    options = recipe.reward
    own_skills = recipe.skills_of(agent)
    if not isinstance(options, SharedRewardOptions) or options.use != "curriculum":
        return dict.fromkeys(own_skills, 1.0)
    among = recipe.tasks.skills if options.reach == "network" else own_skills
    return emphasis(shared, own_skills, among, options.weight)


def name_reward_cells(recipe: Recipe) -> dict[Cell, str]:
    """Map each (skill, level) of `tasks.rows` that has its own shared reward to its name in reward reports.

    The name is "<index in tasks.rows>.<level>". The result is empty unless `reward.use` is `curriculum`, or
    cohorts share solutions.
    """
    if getattr(recipe.reward, "use", "") != "curriculum" and not recipe.cohorts.share:
        return {}
    return {
        (options.name, level): f"{index}.{level}"
        for index, options in enumerate(recipe.tasks.rows)
        if options.levels == "auto"
        for level in build_row_skill(recipe, options).difficulties
    }


def compute_needs(recipe: Recipe, shared: Mapping[str, float]) -> dict[Cell, float]:
    """Return a sampling weight for each (skill, level) of `tasks.rows`: above 1 where the network scores lower.

    `shared` holds the network's mean rewards. The result is empty unless `reward.use` is `curriculum`.
    """
    names = name_reward_cells(recipe)
    if not names or getattr(recipe.reward, "use", "") != "curriculum":
        return {}
    assert isinstance(recipe.reward, SharedRewardOptions)
    levels = list(names.values())
    factors = emphasis(shared, levels, levels, recipe.reward.weight)
    return {
        cell: factors.get(name, 1e-6) for cell, name in names.items()
    }  # an agent may hold only solved levels


def build_row_sampler(recipe: Recipe, agent: int, seed: int, shared: Mapping[str, float]) -> Sampler | None:
    """Return the sampler of supervised targets among the agent's rows, or None if the agent has no rows.

    It ignores the agent's success rates, because a label that the model never samples would never be practised.
    """
    names = {options.name for options in recipe.tasks.rows}
    parts = {name: part for name, part in recipe_emphasis(recipe, agent, shared).items() if name in names}
    if not parts:
        return None
    if recipe.tasks.order == "shuffled":
        return _build_epoch_sampler(recipe, agent, seed)
    if not isinstance(recipe.curriculum, LearnabilityOptions):
        return TaskSampler(list(parts), seed)
    needs = compute_needs(recipe, shared)
    return Curriculum(list(parts), {}, seed, floor=recipe.curriculum.floor, emphasis=parts, needs=needs)


def recipe_sampler(
    recipe: Recipe, agent: int, memory: Memory | None, seed: int, shared: Mapping[str, float]
) -> Sampler:
    """Build the sampler of the agent's GRPO tasks: uniform, by curriculum or in epochs, with any replay from `memory`.

    `shared` holds the network's mean reward per skill, for the curriculum.
    """
    if recipe.tasks.order == "shuffled" and not getattr(recipe.learner, "supervised", 0):
        return _build_epoch_sampler(recipe, agent, seed)
    parts = recipe_emphasis(recipe, agent, shared)
    turns = recipe.tasks.turns
    if turns:
        fresh: Sampler = InTurns(
            [_build_fresh_sampler(recipe, {skill: 1.0}, memory, seed, shared) for skill in parts], turns
        )
    else:
        fresh = _build_fresh_sampler(recipe, parts, memory, seed, shared)
    options = recipe.memory
    if memory is None or not isinstance(options, EpisodicOptions) or not options.replay:
        return fresh
    return ReplaySampler(fresh, _build_recall(options, memory, fresh, seed), options.replay, seed)


def _build_epoch_sampler(recipe: Recipe, agent: int, seed: int) -> Sampler:
    """Return a sampler that goes through the agent's rows in shuffled epochs."""
    rows = [options for options in recipe.tasks.rows if options.name in recipe.skills_of(agent)]
    return EpochSampler(
        [build_row_skill(recipe, options, agent) for options in rows], seed, recipe.learner.steps
    )


def _build_fresh_sampler(
    recipe: Recipe, parts: Mapping[str, float], memory: Memory | None, seed: int, shared: Mapping[str, float]
) -> Sampler:
    """Return the sampler of tasks that are not replayed: uniform over the skills in `parts`, or the curriculum.

    Only the curriculum uses the weights in `parts`, the success counts in `memory` and the `shared` rewards.
    """
    curriculum = recipe.curriculum
    if not isinstance(curriculum, LearnabilityOptions):
        return TaskSampler(list(parts), seed)
    assert memory is not None and isinstance(recipe.memory, EpisodicOptions)  # ensured by check_recipe
    return Curriculum(
        list(parts),
        memory.counts(recipe.memory.discount),
        seed,
        floor=curriculum.floor,
        mastery=curriculum.mastery,
        by=curriculum.by,
        samples=recipe.learner.samples,
        emphasis=parts,
        needs=compute_needs(recipe, shared),
    )


def _build_recall(options: EpisodicOptions, memory: Memory, fresh: Sampler, seed: int) -> Recall:
    """Return the source of replayed tasks that `memory.recall` names: stored, similar to `fresh` ones, or new."""
    match options.recall:
        case "similar":
            return alike(memory, fresh)
        case "summary":
            return renewed(memory.counts(), seed)
        case _:
            return stored(memory)
