"""Validation of a recipe's memory, self-play and shared reward."""

from __future__ import annotations

from symphony_fl.build.sources import (
    find_proposing_source,
    get_source,
)
from symphony_fl.build.weights import check_weights
from symphony_fl.config.learning import (
    CellsOptions,
    EpisodicOptions,
    FreeOptions,
    GRPOOptions,
    LearnabilityOptions,
    NoMemoryOptions,
    SelfPlayOptions,
    SharedRewardOptions,
)
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError
from symphony_fl.config.rows import PROPOSER_INPUTS
from symphony_fl.learning.skills import SKILLS
from symphony_fl.learning.skills.base import ProposingSkill, TeachableSkill, needs_label_check
from symphony_fl.learning.tasks.task_sharing import can_be_shared


def check_grpo_options(recipe: Recipe) -> None:
    """Raise RecipeError for an option of the built-in learner that this run would ignore."""
    if not isinstance(learner := recipe.learner, GRPOOptions):
        return
    _check_unsampled(recipe, learner)
    check_weights(recipe, learner.weights)
    if learner.optimizer == "whitened" and recipe.adapter.kind not in ("lora", "cores"):
        raise RecipeError("learner.optimizer = 'whitened': needs adapter.kind 'lora' or 'cores'")
    changed = learner.model_dump(exclude_defaults=True)
    proposes = isinstance(recipe.selfplay, SelfPlayOptions) and not recipe.tasks.rows
    for is_ignored, names, condition in (
        (not learner.kl, ("kl_correction", "kl_reference"), "unless learner.kl is above 0"),
        (learner.optimizer == "whitened", ("beta2",), "with learner.optimizer=whitened"),
        (
            (learner.optimizer, recipe.adapter.kind) != ("whitened", "lora"),
            ("one_component",),
            "unless learner.optimizer is whitened and adapter.kind is lora",
        ),
        (not learner.prompts, ("kl", "supervise"), "with learner.prompts=0"),
        (
            proposes or recipe.privacy.epsilon or recipe.strategy.name == "centralized",
            ("optimizer", "backtrack"),
            "in a private or centralized run, or on self-play without tasks.rows",
        ),
        (not learner.supervised, ("supervise",), "unless learner.supervised is above 0"),
        (
            not any(rows.has_tools for rows in recipe.tasks.rows),
            ("explore",),
            "without an environment or tools",
        ),
        (proposes, ("kl_reference", "truncation_penalty", "objective"), "on self-play without tasks.rows"),
        (
            recipe.strategy.name == "centralized",
            ("warmup", "kl_reference", "truncation_penalty", "objective", "interpolation"),
            "under strategy 'centralized'",
        ),
    ):
        for name in names:
            if is_ignored and name in changed:
                raise RecipeError(f"learner.{name} = {changed[name]!r}: has no effect {condition}")


def _check_unsampled(recipe: Recipe, learner: GRPOOptions) -> None:
    """Raise RecipeError if a run without sampling has no targets, or a component that needs samples."""
    if learner.prompts:
        return
    for is_needed, condition in (
        (not learner.supervised, "unless learner.supervised is above 0"),
        (len(recipe.tasks.rows) < len(recipe.tasks.skills), "for skills outside tasks.rows"),
        (isinstance(recipe.selfplay, SelfPlayOptions), f"for selfplay = {recipe.selfplay.name!r}"),
        (isinstance(recipe.reward, SharedRewardOptions), "for reward = 'shared'"),
    ):
        if is_needed:
            raise RecipeError(f"learner.prompts = 0: must be at least 1 {condition}")


def check_memory(recipe: Recipe) -> None:
    """Check that components that need a memory have one, and that its options have an effect."""
    if isinstance(recipe.memory, EpisodicOptions):
        if not recipe.memory.replay and recipe.memory.recall != EpisodicOptions().recall:
            raise RecipeError(
                f"memory.recall = {recipe.memory.recall!r}: has no effect unless memory.replay is above 0"
            )
    if not isinstance(recipe.memory, NoMemoryOptions):
        return
    for name, wanted in (
        ("curriculum = 'learnability'", isinstance(recipe.curriculum, LearnabilityOptions)),
        (f"selfplay = {recipe.selfplay.name!r}", isinstance(recipe.selfplay, SelfPlayOptions)),
    ):
        if wanted:
            raise RecipeError(f"memory = 'none': must be 'episodic' for {name}")


def check_selfplay(recipe: Recipe) -> None:
    """Check that self-play has proposable skills, a curriculum, and a learner that can train on its own tasks."""
    options = recipe.selfplay
    named = f"selfplay = {options.name!r}"
    for rows in recipe.tasks.rows:
        for key, proposers in PROPOSER_INPUTS.items():
            if getattr(rows, key) and recipe.selfplay.name not in proposers:
                raise RecipeError(f"tasks.rows.{key} (--{key}): needs selfplay={proposers[0]}")
    if options.name == "none":
        return
    if recipe.tasks.turns:
        raise RecipeError(
            f"tasks.turns = {recipe.tasks.turns}: must be 0 for {named}, because the curriculum selects the skills"
        )
    if not isinstance(recipe.learner, GRPOOptions):
        raise RecipeError(f"learner = {recipe.learner.name!r}: must be 'grpo' for {named}")
    if source := find_proposing_source(recipe):
        if list(map(get_source, recipe.tasks.rows)) != [source] * len(recipe.tasks.skills):
            raise RecipeError(f"{named}: every skill must be in tasks.rows, with {source.noun}")
        source.check_proposer(recipe)
    elif recipe.tasks.rows:
        _check_row_proposer(recipe, named)
    if not isinstance(options, SelfPlayOptions):
        return
    if not recipe.tasks.rows:
        _check_skill_proposer(recipe, options, named)
    if not isinstance(recipe.curriculum, LearnabilityOptions):
        raise RecipeError(f"curriculum = {recipe.curriculum.name!r}: must be 'learnability' for {named}")
    if isinstance(recipe.memory, EpisodicOptions) and recipe.memory.replay and not recipe.tasks.rows:
        raise RecipeError(
            f"memory.replay = {recipe.memory.replay}: must be 0 for {named}, which trains on proposed tasks"
        )
    if options.kl and not options.weight:
        raise RecipeError(f"selfplay.kl = {options.kl}: must be 0 when selfplay.weight is 0")
    if (
        not options.weight
        and isinstance(recipe.reward, SharedRewardOptions)
        and recipe.reward.use == "proposer"
    ):
        raise RecipeError("reward.use = 'proposer': has no effect unless selfplay.weight is above 0")
    if isinstance(options, FreeOptions) and not options.bootstrap:
        raise RecipeError(f"selfplay.bootstrap = 0: must be above 0 for {named}")
    if isinstance(options, CellsOptions):
        _check_sharing(recipe, options.share)


def _check_skill_proposer(recipe: Recipe, options: SelfPlayOptions, named: str) -> None:
    """Raise RecipeError unless every skill supports proposals and any bootstrap, and the self-play options apply.

    `named` is the `selfplay` setting as error messages quote it.
    """
    for name in recipe.tasks.skills:
        if not isinstance(SKILLS[name], ProposingSkill):
            raise RecipeError(
                f"tasks.skills = {name!r}: this skill does not support task proposals ({named})"
            )
        if options.bootstrap and not isinstance(SKILLS[name], TeachableSkill):
            raise RecipeError(f"selfplay.bootstrap = {options.bootstrap}: must be 0 for skill {name!r}")
    if recipe.learner.prompts % options.group:
        raise RecipeError(
            f"learner.prompts = {recipe.learner.prompts}: must be a multiple of selfplay.group, {options.group}"
        )
    checked = any(needs_label_check(SKILLS[name]) for name in recipe.tasks.skills)
    if isinstance(options, CellsOptions) and not checked and options.agreement != CellsOptions().agreement:
        raise RecipeError(
            f"selfplay.agreement = {options.agreement}: applies only to tasks.rows and skills without an oracle"
        )


def _check_row_proposer(recipe: Recipe, named: str) -> None:
    """Raise RecipeError unless self-play on `tasks.rows` is `cells`, on rows with answers only, and shares nothing.

    It also needs two prompts per step. `named` is the `selfplay` setting as error messages quote it.
    """
    options = recipe.selfplay
    rows = recipe.tasks.rows
    for source in filter(lambda source: source.is_generated, map(get_source, rows)):
        names = [repr(one.model_fields["name"].default) for one in source.proposers]
        raise RecipeError(f"{named}: must be {' or '.join([*names, repr('none')])} for {source.noun}")
    if not isinstance(options, CellsOptions):
        raise RecipeError(f"{named}: must be 'cells', 'votes', 'prompts' or 'none' with tasks.rows")
    if len(rows) != len(recipe.tasks.skills):
        raise RecipeError(
            f"{named}: cannot mix tasks.rows with other skills; remove those, or set selfplay=none"
        )
    if any(entry.metric == "reward" for entry in rows):
        raise RecipeError(
            f"{named}: needs answers to check its proposals; for rewards alone, set selfplay=prompts"
        )
    if recipe.learner.prompts < 2:
        raise RecipeError(
            f"learner.prompts = 1: must be at least 2 for {named}, to mix proposals with real rows"
        )
    if options.share or options.relabel:
        raise RecipeError(
            "selfplay.share and selfplay.relabel must be off with tasks.rows, whose proposals are private"
        )


def _check_sharing(recipe: Recipe, share: int) -> None:
    """Reject `selfplay.share` above 0 without a gossip strategy, or without a skill that receivers can verify."""
    if not share:
        return
    if not recipe.gossips:
        raise RecipeError(f"selfplay.share = {share}: must be 0 for strategy {recipe.strategy.name!r}")
    if not any(map(can_be_shared, recipe.tasks.skills)):
        problem = (
            "tasks of these skills cannot be shared, because receivers cannot verify the proposed answers"
        )
        raise RecipeError(f"tasks.skills = {recipe.tasks.skills}: {problem} (selfplay.share = {share})")


def check_reward(recipe: Recipe) -> None:
    """Raise RecipeError unless `reward=shared` has a gossip strategy and the components that `reward.use` needs.

    Its options without an effect are rejected too.
    """
    options = recipe.reward
    if not isinstance(options, SharedRewardOptions):
        return
    named = "reward = 'shared'"
    if not recipe.gossips:
        raise RecipeError(
            f"{named}: must be 'local' for strategy {recipe.strategy.name!r}, in which agents do not exchange rewards"
        )
    if options.use in ("baseline", "both") and any(rows.rewards for rows in recipe.tasks.rows):
        raise RecipeError(
            f"reward.use = {options.use!r}: must be 'curriculum' with reward functions, whose range is not [0, 1]"
        )
    plays = isinstance(recipe.selfplay, SelfPlayOptions)
    if options.use in ("proposer", "both") and not plays:
        raise RecipeError(
            f"reward.use = {options.use!r}: must be 'baseline' or 'curriculum' when selfplay is "
            f"{recipe.selfplay.name!r}"
        )
    if options.use != "proposer" and not isinstance(recipe.learner, GRPOOptions):
        raise RecipeError(f"learner = {recipe.learner.name!r}: must be 'grpo' for {named}")
    if options.use == "curriculum":
        curriculum = recipe.curriculum
        if not isinstance(curriculum, LearnabilityOptions) or curriculum.by != "skill":
            raise RecipeError(
                "reward.use = 'curriculum': requires curriculum = 'learnability' with curriculum.by = 'skill'"
            )
        if isinstance(recipe.selfplay, FreeOptions):
            raise RecipeError(
                "reward.use = 'curriculum': cannot be combined with selfplay = 'free', in which the model "
                "selects the skills"
            )
    if options.use != "curriculum" and options.reach != SharedRewardOptions().reach:
        raise RecipeError(
            f"reward.reach = {options.reach!r}: has no effect unless reward.use is 'curriculum'"
        )
    if not options.probes and options.probed != SharedRewardOptions().probed:
        raise RecipeError(f"reward.probed = {options.probed}: has no effect unless reward.probes is above 0")
