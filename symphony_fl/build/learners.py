"""Construction of an agent's policy, memory, task sampler and learner from a recipe.

torch and TRL are imported only when something is built with them, so the server can import this.
"""

from __future__ import annotations

import hashlib
import json
import logging
from collections.abc import Mapping, Sequence
from dataclasses import fields
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from symphony_fl.build.bases import embed_starter, install_bases
from symphony_fl.build.components import agent_rank, install_sources
from symphony_fl.build.model_size import uses_autocast
from symphony_fl.build.privacy import build_public_start
from symphony_fl.build.proposers import build_proposer, choose_places, get_proposer_shared_weight
from symphony_fl.build.resources import apply_resources, get_local_device
from symphony_fl.build.samplers import build_row_sampler, name_reward_cells, recipe_emphasis, recipe_sampler
from symphony_fl.build.sources import (
    find_proposing_source,
    find_starter,
    find_starting_source,
)
from symphony_fl.build.weights import count_targets
from symphony_fl.config.learning import (
    EpisodicOptions,
    FreeOptions,
    GRPOOptions,
    LearnerOptions,
    SelfPlayOptions,
    SharedRewardOptions,
    TRLOptions,
)
from symphony_fl.config.options import Recipe
from symphony_fl.config.resources import Resources
from symphony_fl.exchange.flat import DIGEST_BYTES, digest
from symphony_fl.learning.memory.memory import Memory
from symphony_fl.learning.rl.shared_reward import SharedReward
from symphony_fl.learning.saved_adapter import adapters_in, load_adapter, read_base_name
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.base import ProposingSkill, TeachableSkill
from symphony_fl.registry import builder
from symphony_fl.stored.added_options import dump_stable

if TYPE_CHECKING:
    from symphony_fl.learning.model.adapters import Policy
    from symphony_fl.learning.prompts.task_form import TaskForm
    from symphony_fl.learning.report import Learner
    from symphony_fl.learning.rl.grpo import Baseline
    from symphony_fl.learning.rl.grpo_settings import GRPOSettings
    from symphony_fl.learning.rl.probes import Probes
    from symphony_fl.learning.rl.solutions import Solution
    from symphony_fl.learning.rl.supervised import Supervision
    from symphony_fl.learning.selfplay.bootstrap import Bootstrap
    from symphony_fl.learning.selfplay.selfplay import SelfPlaySettings

logger = logging.getLogger(__name__)


def recipe_policy(recipe: Recipe, agent: int = 0, resources: Resources | None = None) -> Policy:
    """Return this process's base model with an adapter of the agent's rank. The first call loads them.

    Also sets the process's thread count and memory budget, from `resources` or the recipe.
    """
    from symphony_fl.learning.model.adapters import get_policy

    apply_resources(recipe, resources)
    model = recipe.model
    adapter = recipe.adapter
    return get_policy(
        model.name,
        model.quantization,
        model.dtype,
        get_local_device(recipe, resources),
        adapter.kind,
        agent_rank(recipe, agent),
        adapter.alpha,
        adapter.targets[0] if adapter.targets == ["all-linear"] else tuple(adapter.targets),
        revision=model.revision,
        layers=adapter.layers,
        autocast=uses_autocast(recipe),
    )


def recipe_start(
    recipe: Recipe, policy: Policy, agent: int = 0, home: Path | None = None
) -> tuple[np.ndarray, bytes]:
    """Return the agent's initial adapter theta_0, float32 [P], and the 16-byte base digest that its updates carry.

    theta_0 is the mean of the adapters in `adapter.start`, or else a seeded new adapter. A self-play bootstrap trains
    the new one on the form of a proposal, once per machine (`common_start.py`). Training may round differently on
    another CPU, so the digest covers a loaded or trained theta_0 as well as the base model. May change the policy's
    adapter. It also installs the bases of `cores`, which the state directory `home` keeps.
    """
    if policy.kind == "cores":
        install_bases(recipe, policy, task_form(recipe), home, _locate_earlier_home(recipe, home))
    if recipe.adapter.earlier_run:  # the agent loads it from its device
        return policy.initial(recipe.seed), policy.frozen_digest
    if recipe.adapter.start:
        policy.initial(recipe.seed)  # initializes the frozen factors
        folders = adapters_in(Path(recipe.adapter.start).expanduser())
        if read_base_name(folders[0]) == policy.base.source:  # another model would be the user's choice
            policy.base.check_adapter(folders[0])
        start = np.stack([load_adapter(folder, policy.layout) for folder in folders]).mean(0)
        return start, start_base(policy, start)
    if starter := find_starter(recipe):
        has_cores = policy.kind == "cores"
        start = embed_starter(policy, recipe.seed) if has_cores else starter.load(policy, logger.warning)
        return start, start_base(policy, start)
    source = find_starting_source(recipe)
    bootstrap = source.build_warm_start(recipe) if source else _build_bootstrap(recipe)
    if recipe.privacy.has_public_start:
        bootstrap = build_public_start(recipe)
    if bootstrap is None:
        return policy.initial(recipe.seed), policy.frozen_digest
    from symphony_fl.learning.selfplay.common_start import common_start

    start = common_start(policy, recipe.seed, bootstrap, grpo_settings(recipe), start_name(recipe, agent))
    return start, start_base(policy, start)


def _locate_earlier_home(recipe: Recipe, home: Path | None) -> Path | None:
    """Return the state directory that holds the adapter of `adapter.start`, if any."""
    if recipe.adapter.earlier_run:
        return home and home.with_name(recipe.adapter.earlier_run)
    return adapters_in(Path(recipe.adapter.start).expanduser())[0].parent if recipe.adapter.start else None


def _build_bootstrap(recipe: Recipe) -> Bootstrap | None:
    """Return the supervised phase that teaches the proposal format, or None if the recipe has none."""
    options = recipe.selfplay
    if not isinstance(options, SelfPlayOptions) or recipe.tasks.rows or recipe.adapter.start:
        return None
    if not options.bootstrap:
        return None
    from symphony_fl.learning.selfplay.bootstrap import Bootstrap

    install_sources(recipe)
    teachers = [skill for skill in map(get_skill, recipe.tasks.skills) if isinstance(skill, TeachableSkill)]
    free = isinstance(options, FreeOptions)
    batch = options.bootstrap_batch
    rate = options.bootstrap_rate
    return Bootstrap(teachers, options.bootstrap, batch, recipe.seed, free, rate)


def start_base(policy: Policy, start: np.ndarray) -> bytes:
    """Return the 16-byte digest of the base model and the initial adapter `start`, which all updates must carry."""
    return hashlib.sha256(policy.frozen_digest + digest(start)).digest()[:DIGEST_BYTES]


def start_name(recipe: Recipe, agent: int = 0) -> str:
    """Return the cache name `start-<hash of the settings>` of an agent's bootstrapped initial adapter.

    It is "" if the initial adapter is not trained, or is a starter. Needs no torch.
    """
    if find_starter(recipe):
        return ""
    options = recipe.selfplay
    learner = recipe.learner
    is_warm = recipe.privacy.has_public_start or any(rows.warm_start for rows in recipe.tasks.rows)
    if not is_warm and (
        not isinstance(options, SelfPlayOptions)
        or not options.bootstrap
        or recipe.adapter.start
        or (recipe.tasks.rows and not find_proposing_source(recipe))
    ):
        return ""
    if isinstance(options, SelfPlayOptions):
        bootstrap = [options.name, options.bootstrap, options.bootstrap_batch, options.bootstrap_rate]
    else:
        bootstrap = [rows.warm_start for rows in recipe.tasks.rows]
    task_settings = [recipe.seed, recipe.tasks.skills]
    settings = [learner.beta1, learner.beta2, learner.weight_decay, learner.max_grad_norm]
    sampling = [learner.max_new_tokens, learner.temperature]
    adapter = dump_stable(recipe.adapter) | {"rank": agent_rank(recipe, agent)}
    del adapter["ranks"]
    model = [dump_stable(recipe.model), adapter]
    text = json.dumps([bootstrap, task_settings, settings, sampling, model], sort_keys=True)
    return f"start-{hashlib.sha256(text.encode()).hexdigest()[:12]}"


def recipe_memory(recipe: Recipe, path: Path) -> Memory | None:
    """Open the agent's episodic memory in the SQLite file `path`; None if the recipe has no memory."""
    options = recipe.memory
    if not isinstance(options, EpisodicOptions):
        return None
    return Memory(path, capacity=options.capacity, window=options.window)


def recipe_reward(recipe: Recipe, agent: int) -> SharedReward:
    """Create an agent's empty tracker of all agents' reported rewards, the shared reward of section 5.2 (4)."""
    options = recipe.reward if isinstance(recipe.reward, SharedRewardOptions) else SharedRewardOptions()
    return SharedReward(
        agent,
        max(recipe.places, agent + 1),
        [*recipe.tasks.skills, *name_reward_cells(recipe).values()],
        options.window,
        options.delay,
        options.trim,
        in_step=not recipe.asynchronous,
        capacity=recipe.capacity,
    )


def recipe_learner(
    recipe: Recipe,
    policy: Policy,
    agent: int,
    memory: Memory | None,
    shared: Mapping[str, float],
    received: Sequence[Task] = (),
    start: np.ndarray | None = None,
    *,
    share: float = 1.0,
    solutions: Mapping[Task, Solution] | None = None,
) -> Learner:
    """Build the agent's local learner for one round, and install its skills and rows in this process.

    Its seed derives from (run, agent), and each round adds its own.

    Parameters
    ----------
    memory : the agent's episodes, read here as of the round's beginning
    shared : the network's mean reward of each skill that has one
    received : self-play tasks from the neighbours
    start : the initial adapter, the reference of `selfplay.kl` and of `learner.kl_reference=start`
    share : a factor in (0, 1] on the number of self-play tasks per step, for `tasks.rows`
    solutions : other cohorts' verified solutions, the most useful first
    """
    install_sources(recipe, agent)  # an agent's messages may each come to a fresh process
    seed = agent_seed(recipe, agent)
    settings = grpo_settings(recipe)
    if isinstance(recipe.selfplay, SelfPlayOptions) and not recipe.tasks.rows:
        assert memory is not None  # ensured by check_recipe
        from symphony_fl.learning.selfplay.selfplay import SelfPlay

        parts = recipe_emphasis(recipe, agent, shared)
        play = _build_selfplay_settings(recipe)
        skills = [skill for skill in map(get_skill, parts) if isinstance(skill, ProposingSkill)]
        network = shared, _build_baseline(recipe, shared), received, parts, _build_probes(recipe, seed)
        return SelfPlay(policy, skills, memory, settings, play, seed, *network, start)
    sampler = recipe_sampler(recipe, agent, memory, seed, shared)
    if isinstance(recipe.learner, TRLOptions):
        from symphony_fl.learning.rl.trl_grpo import TRLGRPO  # takes many seconds and half a gigabyte

        return TRLGRPO(policy, sampler, settings, seed, recipe.learner.config.dump_overrides())
    if not isinstance(recipe.learner, GRPOOptions):
        build = builder("learners", recipe.learner.name)
        learner: Learner = build(options=recipe.learner, policy=policy, sampler=sampler, seed=seed)
        return learner
    from symphony_fl.learning.rl.grpo import GRPO

    source = find_proposing_source(recipe)
    places = choose_places(recipe, agent, share)
    return ((source.get_learner() if source else None) or GRPO)(
        policy,
        sampler,
        settings,
        seed,
        _build_baseline(recipe, shared),
        _build_probes(recipe, seed),
        _build_supervision(recipe, agent, seed + 1, shared),
        build_proposer(recipe, agent, memory, seed + 2, shared, start, places),
        places,
        start if recipe.learner.kl_reference == "start" else None,
        **({"solutions": solutions} if solutions else {}),  # a source's own learner need not take them
    )


def _build_supervision(
    recipe: Recipe, agent: int, seed: int, shared: Mapping[str, float]
) -> Supervision | None:
    """Return the settings and row sampler of the supervised loss; None if it is off or the agent has no rows."""
    from symphony_fl.learning.rl.supervised import Supervision

    options = recipe.learner
    assert isinstance(options, GRPOOptions)
    sampler = build_row_sampler(recipe, agent, seed, shared) if options.supervised else None
    return (
        None
        if sampler is None
        else Supervision(
            sampler,
            count_targets(recipe, agent),
            options.supervised_weight,
            options.adjust_logits,
            options.supervise == "unsolved",
        )
    )


def agent_seed(recipe: Recipe, agent: int) -> int:
    """Return the seed of all randomness in the agent's learning."""
    return int(np.random.SeedSequence([recipe.seed, agent]).generate_state(1)[0])


def _build_baseline(recipe: Recipe, shared: Mapping[str, float]) -> Baseline | None:
    """Return the `shared` reward per skill as an advantage baseline; None unless `reward.use` is baseline or both."""
    from symphony_fl.learning.rl.grpo import Baseline

    options = recipe.reward
    if not isinstance(options, SharedRewardOptions) or options.use in ("proposer", "curriculum"):
        return None
    return Baseline(shared, options.weight)


def _build_probes(recipe: Recipe, seed: int) -> Probes | None:
    """Return the settings of the evaluation-only tasks whose rewards an agent shares; None without `reward.probes`."""
    options = recipe.reward
    if not isinstance(options, SharedRewardOptions) or not options.probes:
        return None
    from symphony_fl.learning.rl.probes import Probes

    plays = isinstance(recipe.selfplay, SelfPlayOptions) and not recipe.tasks.rows
    return Probes(tuple(recipe.tasks.skills), options.probes, options.probed, seed, plays)


def _build_selfplay_settings(recipe: Recipe) -> SelfPlaySettings:
    """Return the settings of self-play outside `tasks.rows`, from the recipe's options of the same names."""
    from symphony_fl.learning.selfplay.selfplay import SelfPlaySettings

    options = dict(recipe.memory) | dict(recipe.curriculum) | dict(recipe.selfplay)
    options |= {"shared_weight": get_proposer_shared_weight(recipe), "free": recipe.selfplay.name == "free"}
    names = {field.name for field in fields(SelfPlaySettings)}
    return SelfPlaySettings(**{name: options[name] for name in names & options.keys()})


def task_form(recipe: Recipe) -> TaskForm:
    """Return the format in which tasks become prompts."""
    from symphony_fl.learning.prompts.task_form import TaskForm

    tasks = recipe.tasks
    return TaskForm(
        tasks.prompt == "chat",
        tasks.system,
        tasks.thinking,
        tasks.tool_format == "native",
        tasks.tool_format == "short",
    )


def grpo_settings(recipe: Recipe) -> GRPOSettings:
    """Return the recipe's GRPO hyperparameters (eq. 7), with its prompt format and learning rate decay."""
    from symphony_fl.learning.rl.grpo_settings import GRPOSettings

    options = recipe.learner
    known = GRPOOptions if isinstance(options, GRPOOptions) else LearnerOptions  # not a plug-in's own options
    names = {field.name for field in fields(GRPOSettings) if field.name in known.model_fields}
    return GRPOSettings(
        **options.model_dump(include=names),
        betas=(options.beta1, options.beta2),
        form=task_form(recipe),
        decay_rounds=recipe.rounds
        if isinstance(options, GRPOOptions) and options.schedule == "linear"
        else 0,
    )
