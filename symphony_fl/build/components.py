"""Construction of the components that a recipe names.

Recipes stop here: the components below take explicit arguments. Nothing heavy is imported before it is built, so
the server checks a recipe without loading torch. `checks.py` rejects incompatible options.
"""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import replace
from functools import lru_cache, partial
from typing import Any

from symphony_fl.build.local_data import localize_rows
from symphony_fl.build.sources import (
    get_source,
)
from symphony_fl.config.exchange import (
    AdaptiveOptions,
    BudgetOptions,
    ClipOptions,
    DenseOptions,
    EpidemicOptions,
    ExponentialDecayOptions,
    LinearOptions,
    ScaledOptions,
    SparseOptions,
    ThresholdOptions,
    TopKOptions,
    TreeOptions,
    TrimmedOptions,
)
from symphony_fl.config.learning import GRPOOptions, SharedRewardOptions, TRLOptions
from symphony_fl.config.network import (
    EdgesOptions,
    FreshKRegularOptions,
    KRegularOptions,
    SmallWorldOptions,
)
from symphony_fl.config.options import Recipe
from symphony_fl.config.rows import RowsOptions
from symphony_fl.config.strategy import AutonomousOptions
from symphony_fl.exchange.codecs.codec import CODECS, Codec, build_codec
from symphony_fl.exchange.flat import Layout
from symphony_fl.exchange.guests import with_guests
from symphony_fl.exchange.rules import RULES, build_rule, defend_rule
from symphony_fl.exchange.rules.outer_step import derive_matched_step, derive_outer_step
from symphony_fl.exchange.rules.rule import Rule
from symphony_fl.exchange.selection.density import (
    Adaptive,
    Constant,
    Density,
    ExponentialDecay,
    LinearDecay,
    density_for_budget,
)
from symphony_fl.exchange.selection.selection import SELECTIONS, Selection, build_selection
from symphony_fl.exchange.topology import TOPOLOGIES, Topology, build_topology
from symphony_fl.learning.prompts.role_check import TemplateCheck
from symphony_fl.learning.rl.step_sizes import WHITENED_GAIN
from symphony_fl.learning.skills import (
    SKILLS,
    SkillError,
    Task,
    install_prompts,
    install_registered,
    install_rows,
)
from symphony_fl.learning.skills.datasets.benchmark_tests import install_tests
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer, stop_of
from symphony_fl.learning.skills.datasets.row_sets import Partition
from symphony_fl.learning.skills.reward_functions import RewardFunctions
from symphony_fl.learning.tasks.task_sampler import held_out
from symphony_fl.registry import builder

_SKILL_OPTIONS = (  # that are fields of the skill as they are
    *("name", "source", "split", "config", "test", "test_split", "unlabelled", "metric"),
    *("prompt", "answer", "template", "layout", "max_new_tokens", "description"),
)
SPECIALISTS = 3.0
"""Standard deviations of a fair coin by which agents with skills of their own may contradict one another."""


def build_row_skill(recipe: Recipe, options: RowsOptions, agent: int = 0) -> PromptAnswer:
    """Return the skill of an item of `tasks.rows`, drawing from this agent's rows. Reads no file.

    On a device, the owner's data and reward functions replace the recipe's.
    """
    rows = localize_rows(options)
    owners = list_owners(recipe, rows.name)
    partition = Partition(rows.partition, rows.partition_by, rows.concentration, len(owners), recipe.seed)
    weights = tuple(rows.reward_weights) or (1.0,) * len(rows.rewards)
    return get_source(rows).build_skill(
        recipe,
        rows,
        **{key: getattr(rows, key) for key in _SKILL_OPTIONS},
        stop=tuple(rows.stop) or (() if rows.multiline else stop_of(rows.metric)),
        chat_stop=tuple(rows.stop),
        files=tuple(rows.files),
        labels=tuple(rows.labels),
        has_levels=rows.levels == "auto"
        and not recipe.privacy.epsilon,  # an unknown label would fail visibly
        keeps_duplicates=bool(recipe.privacy.epsilon),
        privacy_unit=recipe.privacy.unit if recipe.privacy.epsilon else None,
        canaries=recipe.privacy.canaries,
        partition=Partition() if rows.partition == "none" else partition,
        rewards=RewardFunctions(tuple(rows.rewards), weights) if rows.rewards else None,
        reward_range=tuple(rows.reward_range),
        max_steps=recipe.rounds * recipe.learner.steps,
        validation=recipe.tasks.validation,
        agent=owners.index(agent) if agent in owners else 0,
        example_requests=tuple(rows.examples),
        check_roles=build_role_check(recipe),
        skips_reasoning=bool(getattr(recipe.learner, "supervised", 0)) and not recipe.tasks.thinking,
    )


def build_role_check(recipe: Recipe) -> TemplateCheck | None:
    """Return the check of conversations against the model's chat template; None for plain prompts."""
    return TemplateCheck(recipe.model.name, recipe.model.revision) if recipe.tasks.prompt == "chat" else None


def list_owners(recipe: Recipe, skill: str) -> list[int]:
    """Return the agents that draw tasks of a skill, among which its rows are divided."""
    reward = recipe.reward
    everyone = isinstance(reward, SharedRewardOptions) and (reward.reach == "network" or reward.probes > 0)
    return [agent for agent in range(recipe.places) if everyone or skill in recipe.skills_of(agent)]


def count_partitions(recipe: Recipe) -> dict[str, list[dict[str, int]]]:
    """Return skill -> each agent's row counts by answer or partition column, for skills whose rows are divided.

    Reads the data. Databases are left out, and an agent without the skill has an empty dict.
    """
    counts: dict[str, list[dict[str, int]]] = {}
    for options in recipe.tasks.rows:
        if (options.files or options.partition != "none") and not get_source(options).is_generated:
            counts[options.name] = [{} for _ in range(recipe.places)]
            for agent in list_owners(recipe, options.name):
                skill = build_row_skill(recipe, options, agent)
                values = skill.load_rows().list_values(options.partition_by or skill.level_column)
                counts[options.name][agent] = Counter(values[index] for index in skill.own_rows)
    return counts


def install_sources(recipe: Recipe, agent: int | None = None) -> None:
    """Register the recipe's skills and their datasets in this process's `SKILLS`. Call this before drawing any task.

    Training tasks come from the partition of `agent`; None keeps the agent that the process is serving.

    Raises
    ------
    SkillError
        Names the section of the recipe that cannot be used, and why.
    """
    tasks = recipe.tasks
    rows = [build_row_skill(recipe, options, agent or 0) for options in tasks.rows]
    if agent is None:
        rows = [replace(skill, agent=getattr(SKILLS.get(skill.name), "agent", 0)) for skill in rows]
    for section, install in (
        ("plugins", install_registered),
        ("tasks.rows", partial(install_prompts, rows)),
        ("tasks.sources", partial(install_rows, tasks.sources, tasks.skills)),
        ("tasks.tests", partial(install_tests, tasks.tests, tasks.skills, SKILLS)),
    ):
        try:
            install()
        except SkillError as error:
            raise SkillError(f"{section}: {error}") from None


def recipe_topology(recipe: Recipe, size: int = 0) -> Topology:
    """Return the run's topology, with slots for late joiners up to `size` nodes; by default `recipe.places`."""
    graph = _agents_topology(recipe)
    guests = (size or recipe.places) - recipe.agents
    return with_guests(graph, guests) if guests else graph


def _agents_topology(recipe: Recipe) -> Topology:
    """Return the communication graph among the recipe's `agents`, without slots for late joiners."""
    name = recipe.topology.name
    agents = recipe.agents
    seed = recipe.seed
    match recipe.topology:
        case KRegularOptions(degree=degree) | FreshKRegularOptions(degree=degree):
            return _topology(name, agents, seed, degree=degree)
        case SmallWorldOptions(degree=degree, probability=probability):
            return _topology(name, agents, seed, degree=degree, probability=probability)
        case EdgesOptions(edges=edges):
            return _topology(name, agents, seed, edges=tuple(map(tuple, edges)))
        case options if name not in TOPOLOGIES:
            built: Topology = builder("topologies", name)(options=options, agents=agents, seed=seed)
            return built
        case _:
            return _topology(name, agents, seed)


@lru_cache(maxsize=8)
def _topology(
    name: str,
    agents: int,
    seed: int,
    degree: int = 3,
    probability: float = 0.2,
    edges: tuple[tuple[int, ...], ...] | None = None,
) -> Topology:
    """Build a topology once per process; otherwise each of N agents would rebuild it for every message."""
    return build_topology(name, agents, seed=seed, degree=degree, probability=probability, edges=edges)


def agent_rank(recipe: Recipe, agent: int) -> int:
    """Return the LoRA rank of an agent's adapter: from `adapter.ranks`, repeated cyclically, or `adapter.rank`."""
    ranks = recipe.adapter.ranks
    return ranks[agent % len(ranks)] if ranks else recipe.adapter.rank


def same_rank(recipe: Recipe, agent: int) -> list[int]:
    """Return the agents whose adapters can be averaged with this one's, including itself."""
    return list_cohort(recipe, agent, recipe.agents)


def list_cohort(recipe: Recipe, agent: int, places: int) -> list[int]:
    """Return the indices below `places` to which the recipe assigns its selected model and this agent's rank."""
    turns = range(recipe.cohort, places, 1 + len(recipe.cohorts.models))
    return [other for other in turns if agent_rank(recipe, other) == agent_rank(recipe, agent)]


def held_out_tasks(recipe: Recipe) -> list[Task]:
    """Install the recipe's skills and return its evaluation tasks, fixed by the skills, sources, count and seed."""
    install_sources(recipe)
    return held_out(recipe.tasks.skills, recipe.tasks.held_out, recipe.tasks.held_out_seed)


def list_validation_tasks(recipe: Recipe) -> list[Task]:
    """Return the validation rows of all skills; none without `tasks.validation`."""
    if not recipe.tasks.validation:
        return []
    install_sources(recipe)
    skills = [SKILLS[name] for name in recipe.tasks.skills]
    return [task for skill in skills if isinstance(skill, PromptAnswer) for task in skill.validation_tasks]


def recipe_density(recipe: Recipe, size: int) -> Density:
    """Build the schedule of the fraction of `size` parameters sent per round."""
    options = recipe.exchange.selection
    if not isinstance(options, SparseOptions):
        return Constant(1.0)
    match options.schedule:
        case LinearOptions(floor=floor):
            return LinearDecay(options.density, floor, recipe.rounds)
        case ExponentialDecayOptions(floor=floor, decay=decay):
            return ExponentialDecay(options.density, decay, floor)
        case BudgetOptions(bytes=budget):
            bits = 8 * recipe_codec(recipe).nbytes(size) / size
            return density_for_budget(budget, size, bits, SELECTIONS[options.name].shared)
        case AdaptiveOptions(floor=floor, gain=gain, target=target):
            return Adaptive(options.density, floor, 1.0, target, gain)
        case _:
            return Constant(options.density)


def recipe_selection(recipe: Recipe, layout: Layout, density: Density) -> Selection:
    """Build the sparsifier that selects the adapter parameters to send in each round: S(.) of eq. 3."""
    options = recipe.exchange.selection
    match options:
        case TopKOptions(per_layer=per_layer):
            return build_selection(options.name, layout, density, per_layer=per_layer)
        case ThresholdOptions(per_layer=per_layer, factor=factor):
            return build_selection(options.name, layout, density, per_layer=per_layer, factor=factor)
        case DenseOptions():
            return build_selection(options.name, layout)
        case _ if options.name not in SELECTIONS:
            built: Selection = builder("selections", options.name)(
                options=options, layout=layout, seed=recipe.seed
            )
            return built
        case _:
            return build_selection(options.name, layout, density, seed=recipe.seed)


def recipe_rule(recipe: Recipe, size: int, agent: int) -> Rule:
    """Build an agent's merge rule (eq. 4), with its Byzantine defence and a fresh state, for `size` parameters."""
    options = recipe.exchange.rule
    robust = recipe.exchange.robust
    defence: dict[str, Any] = {"robust": robust.name}
    if isinstance(robust, ClipOptions):
        defence["clip"] = robust.factor
    elif isinstance(robust, TrimmedOptions):
        defence["trim"] = robust.trim
    if options.name not in RULES:
        build = builder("rules", options.name)
        return defend_rule(
            build(options=options, size=size, agent=agent, agents=recipe.agents), size, **defence
        )
    if isinstance(robust, ClipOptions):
        defence["agreement"] = robust.agreement - SPECIALISTS * (recipe.tasks.split == "disjoint")
    arguments = options.model_dump(exclude={"forwarding", "fan_in", "match_rate"})
    if isinstance(options, EpidemicOptions | TreeOptions):
        arguments["eta"] = options.eta or _derive_eta(recipe, options, size)
    if isinstance(recipe.strategy, AutonomousOptions):  # see clients/exchange/replicated.py
        arguments["window"] = arguments["hops"] = 3 * recipe.strategy.window
    return build_rule(size=size, number=agent, agents=len(same_rank(recipe, agent)), **arguments, **defence)


def _derive_eta(recipe: Recipe, options: EpidemicOptions | TreeOptions, size: int) -> float:
    """Return the outer step size for `eta=0`, which makes up for compression at the initial density and codec.

    With `match_rate`, a compressed round moves as far as an uncompressed one.
    """
    return (derive_matched_step if options.match_rate else derive_outer_step)(
        recipe_density(recipe, size).at(0),
        recipe_codec(recipe).bits,
        options.decay,
        shared_mask=getattr(SELECTIONS.get(recipe.exchange.selection.name), "shared", False),
        summed=isinstance(options, TreeOptions),
    )


def recipe_codec(recipe: Recipe) -> Codec:
    """Build the codec for update values."""
    options = recipe.exchange.codec
    if options.name not in CODECS:
        built: Codec = builder("codecs", options.name)(options=options)
        return built
    if isinstance(options, ScaledOptions):
        return build_codec(options.name, options.block)
    return build_codec(options.name)


def largest_step(recipe: Recipe) -> float:
    """Return an upper bound on the change of one adapter parameter in a round: learning rate x optimizer steps.

    AdamW moves it by about the learning rate per step (Kingma and Ba, arXiv 1412.6980, section 2.1). The bound is 1
    for a plug-in learner.
    """
    options = recipe.learner
    if not isinstance(options, GRPOOptions | TRLOptions):
        return 1.0
    step = options.learning_rate
    if recipe.has_whitened_steps and recipe.adapter.kind == "cores":  # a row of a step may have one value
        step *= math.sqrt(recipe.adapter.rank)
    elif recipe.has_whitened_steps:  # its longest step, from factors of zero
        step = max(step, math.sqrt(WHITENED_GAIN * step))
    return step * max(1, options.steps) * options.inner_epochs
