"""Construction of the proposer of a user's rows, documents or database, and of its places in a step."""

from __future__ import annotations

from collections.abc import Mapping
from statistics import fmean
from typing import TYPE_CHECKING, Any

import numpy as np

from symphony_fl.build.local_data import localize_rows
from symphony_fl.build.resources import get_local_device
from symphony_fl.build.samplers import compute_needs, recipe_sampler
from symphony_fl.config.learning import (
    CellsOptions,
    EpisodicOptions,
    GroundedOptions,
    LearnabilityOptions,
    PromptsOptions,
    QueriesOptions,
    SharedRewardOptions,
    VotesOptions,
)
from symphony_fl.config.options import Recipe
from symphony_fl.learning.memory.memory import Memory
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.databases.skill import DatabaseSkill
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.tasks.replay import ReplaySampler

if TYPE_CHECKING:
    from symphony_fl.learning.rl.grpo import Places, TaskProposer


def choose_places(recipe: Recipe, agent: int, share: float = 1.0) -> Places:
    """Return how many of a step's GRPO prompts and supervised targets may be self-play proposals.

    `share` scales both counts; the gate (`selfplay/gate.py`) lowers it when the validation score falls.
    """
    from symphony_fl.learning.rl.grpo import Places

    options, skills = recipe.selfplay, _list_row_skills(recipe, agent)
    prompts, targets = 0.5, 0.0
    if isinstance(options, PromptsOptions):
        prompts = options.fraction
    elif isinstance(options, VotesOptions):  # a few unlabelled rows must not displace many labelled ones
        unlabelled, labelled = (
            sum(skill.count_unlabelled() for skill in skills),
            sum(len(s.own_rows) for s in skills),
        )
        prompts = targets = min(options.fraction, unlabelled / (unlabelled + labelled))
    elif isinstance(options, QueriesOptions):
        databases = [skill for skill in skills if isinstance(skill, DatabaseSkill)]
        prompts = 0.5 if any(skill.has_questions for skill in databases) else 1.0
        targets = 1 - fmean(skill.share_with_sql for skill in databases) / 2
    counts = int(prompts * recipe.learner.prompts), int(targets * getattr(recipe.learner, "supervised", 0))
    return Places(*(round(share * count) for count in counts))


def build_proposer(
    recipe: Recipe,
    agent: int,
    memory: Memory | None,
    seed: int,
    shared: Mapping[str, float],
    start: np.ndarray | None,
    places: Places,
) -> TaskProposer | None:
    """Return the self-play task proposer for the agent's skills in `tasks.rows`; None if it would propose nothing.

    `places` are the proposals per step, from `choose_places`. The other arguments are those of `recipe_learner`.
    """
    options, steps = recipe.selfplay, recipe.learner.steps
    if not (options.passages if isinstance(options, GroundedOptions) else places.prompts or places.targets):
        return None
    if isinstance(options, QueriesOptions):
        return _build_query_proposer(recipe, options, agent, memory, seed, shared, places)
    if isinstance(options, VotesOptions):
        from symphony_fl.learning.selfplay.votes import VoteProposer

        wanted, skills = steps * max(places.prompts, places.targets), _list_row_skills(recipe, agent)
        return VoteProposer(
            skills, options.pool, wanted, options.confidence, options.balance, options.warmup, seed
        )
    if isinstance(options, PromptsOptions):
        from symphony_fl.learning.selfplay.prompts import PromptProposer
        from symphony_fl.learning.tasks.task_sampler import TaskSampler

        return PromptProposer(
            TaskSampler(recipe.skills_of(agent), seed), steps * places.prompts, options.examples, seed
        )
    if isinstance(options, CellsOptions | GroundedOptions):
        return _build_trained_proposer(recipe, options, agent, memory, seed, shared, start)
    return None


def get_proposer_shared_weight(recipe: Recipe) -> float:
    """Return the weight of the network's mean reward in a proposal's success rate; 0 unless `reward.use` applies it."""
    reward = recipe.reward
    return (
        reward.weight
        if isinstance(reward, SharedRewardOptions) and reward.use in ("proposer", "both")
        else 0.0
    )


def _list_row_skills(recipe: Recipe, agent: int) -> list[PromptAnswer]:
    """Return the agent's installed skills that come from `tasks.rows`."""
    return [skill for skill in map(get_skill, recipe.skills_of(agent)) if isinstance(skill, PromptAnswer)]


def _build_query_proposer(
    recipe: Recipe,
    options: QueriesOptions,
    agent: int,
    memory: Memory | None,
    seed: int,
    shared: Mapping[str, float],
    places: Places,
) -> TaskProposer:
    """Build the proposer of `selfplay=queries`, which samples SQL queries of the agent's databases for one round."""
    from symphony_fl.learning.selfplay.queries.proposer import QueryProposer
    from symphony_fl.learning.selfplay.queries.writers import build_writer

    counts, floor = {}, 1.0
    if isinstance(recipe.curriculum, LearnabilityOptions):
        assert memory is not None and isinstance(recipe.memory, EpisodicOptions)  # ensured by check_recipe
        counts, floor = memory.counts(recipe.memory.discount), recipe.curriculum.floor
    writers = {
        rows.name: build_writer(rows.writer, get_local_device(recipe), recipe.model.dtype)
        for rows in map(localize_rows, recipe.tasks.rows)
        if rows.writer
    }
    return QueryProposer(
        [skill for skill in _list_row_skills(recipe, agent) if isinstance(skill, DatabaseSkill)],
        recipe.learner.steps * places.prompts,
        recipe.learner.steps * places.targets,
        counts,
        compute_needs(recipe, shared),
        floor,
        writers,
        options.written,
        seed,
    )


def _build_trained_proposer(
    recipe: Recipe,
    options: CellsOptions | GroundedOptions,
    agent: int,
    memory: Memory | None,
    seed: int,
    shared: Mapping[str, float],
    start: np.ndarray | None,
) -> TaskProposer:
    """Build the proposer that is trained together with the solver: of questions on documents, or of new rows.

    `start` is the reference adapter of its KL penalty; `shared` holds the network's mean reward per skill.
    """
    from symphony_fl.learning.rl.batches import Anchor
    from symphony_fl.learning.selfplay.grounded.learner import GroundedProposer
    from symphony_fl.learning.selfplay.row_selfplay import DEFAULT_EXAMPLES, RowProposer

    common: dict[str, Any] = {
        "sampler": recipe_sampler(recipe, agent, memory, seed, shared),
        "group": options.group,
        "agreement": options.agreement,
        "weight": options.weight,
        "anchor": Anchor(options.kl, start) if options.kl else None,
        "shared": shared,
        "shared_weight": get_proposer_shared_weight(recipe),
        "seed": seed,
    }
    if isinstance(options, GroundedOptions):
        if isinstance(common["sampler"], ReplaySampler):  # stored questions have no passage column
            common["sampler"] = common["sampler"].fresh
        return GroundedProposer(passages=options.passages, checks=options.checks, **common)
    seeds = max(1, round(options.most * recipe.learner.prompts / options.group))
    return RowProposer(seeds=seeds, examples=options.examples or DEFAULT_EXAMPLES, **common)
