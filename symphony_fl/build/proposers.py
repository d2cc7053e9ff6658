"""Construction of the proposer of a training source, and of its places in a step."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

import numpy as np

from symphony_fl.build.samplers import recipe_sampler
from symphony_fl.build.sources import (
    ProposerContext,
    Values,
    find_proposing_source,
)
from symphony_fl.config.learning import CellsOptions, SelfPlayOptions, SharedRewardOptions
from symphony_fl.config.options import Recipe
from symphony_fl.learning.memory.memory import Memory
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer

if TYPE_CHECKING:
    from symphony_fl.learning.rl.grpo import Places, TaskProposer


def choose_places(recipe: Recipe, agent: int, share: float = 1.0) -> Places:
    """Return how many of a step's GRPO prompts and supervised targets may be self-play proposals.

    `share` scales both counts; the gate (`selfplay/gate.py`) lowers it when the validation score falls.
    """
    from symphony_fl.learning.rl.grpo import Places

    source = find_proposing_source(recipe)
    skills = _list_row_skills(recipe, agent)
    prompts, targets = source.choose_shares(recipe, skills) if source else (0.5, 0.0)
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
    from symphony_fl.learning.selfplay.row_selfplay import DEFAULT_EXAMPLES, RowProposer

    options = recipe.selfplay
    skills = _list_row_skills(recipe, agent)
    room = recipe.learner.steps * places.prompts, recipe.learner.steps * places.targets
    context = ProposerContext(recipe, agent, skills, *room, memory, shared, start, seed)
    if source := find_proposing_source(recipe):
        return source.build_proposer(context)
    if not isinstance(options, CellsOptions) or not places.prompts:
        return None
    seeds = max(1, round(options.most * recipe.learner.prompts / options.group))
    settings: Values = collect_proposer_settings(context) | {"agreement": options.agreement}
    return RowProposer(seeds=seeds, examples=options.examples or DEFAULT_EXAMPLES, **settings)


def collect_proposer_settings(context: ProposerContext) -> Values:
    """Return the common arguments of the proposers that are trained together with the solver."""
    from symphony_fl.learning.rl.batches import Anchor

    recipe = context.recipe
    options = context.recipe.selfplay
    assert isinstance(options, SelfPlayOptions)
    return {
        "sampler": recipe_sampler(recipe, context.agent, context.memory, context.seed, context.shared),
        "group": options.group,
        "weight": options.weight,
        "anchor": Anchor(options.kl, context.start) if options.kl else None,
        "shared": context.shared,
        "shared_weight": get_proposer_shared_weight(recipe),
        "seed": context.seed,
    }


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
