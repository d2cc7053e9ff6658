"""Construction of feedback training from a recipe: the store, the algorithms, their schedule and the metrics."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from symphony_fl import registry
from symphony_fl.build.learners import agent_seed, grpo_settings
from symphony_fl.build.resources import get_local_device
from symphony_fl.config.feedback import (
    AWROptions,
    DPOOptions,
    FileOptions,
    HomeSourceOptions,
    JudgedGRPOOptions,
    LessonOptions,
    PPOOptions,
    PrivateDPOOptions,
    RewardModelOptions,
    RLOOOptions,
    RRHFOptions,
    RunSourceOptions,
    SFTOptions,
    SPINOptions,
)
from symphony_fl.config.option import ComponentOptions
from symphony_fl.config.options import Recipe
from symphony_fl.errors import printable
from symphony_fl.learning.feedback.contents import Demonstration, Guide
from symphony_fl.learning.feedback.conversions import comparisons
from symphony_fl.learning.feedback.privacy import RandomizedLabels, epsilon_spent, flip_rate
from symphony_fl.learning.feedback.raters import Raters
from symphony_fl.learning.feedback.records import Provenance, Record
from symphony_fl.learning.feedback.store import FILE, FeedbackStore, batches
from symphony_fl.learning.feedback.transfer import Counts, records_of
from symphony_fl.learning.tasks.task_sampler import TaskSampler
from symphony_fl.storage.folders import home_folder

if TYPE_CHECKING:
    from symphony_fl.learning.feedback.algorithms.judged import OnlineAlgorithm
    from symphony_fl.learning.feedback.algorithms.reward_model import RewardModel
    from symphony_fl.learning.feedback.learner import Algorithm, Lessons
    from symphony_fl.learning.judges.verdicts import PairwiseJudge, ScoringJudge
    from symphony_fl.learning.model.adapters import Policy
    from symphony_fl.learning.report import Learner

logger = logging.getLogger(__name__)

_MEASURED = 500  # held-out pairs
_HELD_OUT_SEED = 1


def with_lessons(
    learner: Learner,
    recipe: Recipe,
    policy: Policy,
    agent: int,
    start: np.ndarray,
    store: Path,
    secret: bytes,
) -> Learner:
    """Wrap the learner so that it also trains on feedback; return it unchanged if the recipe has no feedback.

    Parameters
    ----------
    start : the run's initial adapter, float32 [P].
    store : the path of the agent's feedback store, which is created on first use.
    secret : the agent's private seed for label randomization and DP-SGD noise.
    """
    options = recipe.feedback
    if not isinstance(options, LessonOptions):
        return learner
    from symphony_fl.learning.feedback.algorithms.pretraining import Pretraining
    from symphony_fl.learning.feedback.algorithms.reward_model import RewardModel
    from symphony_fl.learning.feedback.learner import TaughtLearner
    from symphony_fl.learning.rl.policy_gradient import PolicyGradient

    seed = agent_seed(recipe, agent)
    # The losses use the policy's own probability of an answer, so answers are sampled at temperature 1.
    settings = replace(grpo_settings(recipe), learning_rate=options.learning_rate, temperature=1.0)
    chosen = options.preferences
    judge = RewardModel(policy, start) if isinstance(chosen, RewardModelOptions) else None
    choices = (chosen, options.rewards, options.demonstrations)
    algorithms = [
        algorithm
        for choice in choices
        if (algorithm := _build_algorithm(choice, judge, options.label_epsilon, secret))
    ]
    if options.documents:
        algorithms.append(Pretraining())
    whiten = policy.kind == "cores"  # their rate is tuned for whitened steps
    return TaughtLearner(
        learner,
        PolicyGradient(policy, settings, whiten=whiten),
        _build_schedule(options),
        algorithms,
        partial(open_store, recipe, agent, store),
        start,
        TaskSampler(recipe.tasks.skills, seed),
        seed,
        judge,
        RandomizedLabels(options.label_epsilon, secret) if options.label_epsilon else None,
        recipe.tasks.skills,
    )


def _build_schedule(options: LessonOptions) -> Lessons:
    """Return the schedule, batch size, replay and KL settings of feedback training."""
    from symphony_fl.learning.feedback.learner import Lessons

    return Lessons(
        first_round=options.first_round,
        every=options.every,
        steps=options.steps,
        batch=options.batch,
        replay=options.replay,
        kl=options.kl,
        from_start=options.reference == "start",
        all_demonstrations=isinstance(options.source, RunSourceOptions),
    )


def _build_algorithm(
    options: ComponentOptions, judge: RewardModel | None, epsilon: float, secret: bytes
) -> Algorithm | None:
    """Build the training algorithm for one kind of feedback; None if that kind is unused.

    `judge` is the reward model of PPO, GRPO and RLOO. A label-privacy `epsilon` above 0 makes DPO correct for the
    flipped labels. `secret` seeds the noise of DP-SGD.
    """
    from symphony_fl.learning.feedback.algorithms.awr import AWR
    from symphony_fl.learning.feedback.algorithms.dpo import DPO
    from symphony_fl.learning.feedback.algorithms.judged import Judged
    from symphony_fl.learning.feedback.algorithms.private_dpo import PrivateDPO
    from symphony_fl.learning.feedback.algorithms.rrhf import RRHF
    from symphony_fl.learning.feedback.algorithms.sft import SFT
    from symphony_fl.learning.feedback.algorithms.spin import SPIN

    match options:
        case DPOOptions():
            flipped = flip_rate(epsilon) if epsilon else options.flipped
            return DPO(options.beta, flipped, robust=options.loss == "robust" or epsilon > 0)
        case PrivateDPOOptions():
            return PrivateDPO(options.beta, options.clip, options.noise, secret)
        case RRHFOptions():
            return RRHF(weight=options.weight)
        case AWROptions():
            return AWR(options.temperature)
        case SFTOptions():
            return SFT()
        case SPINOptions():
            return SPIN(options.beta)
        case RewardModelOptions():
            assert judge is not None
            return Judged(_build_online_algorithm(options), judge, options.judge_steps, options.judge_rate)
    return None


def _build_online_algorithm(options: RewardModelOptions) -> OnlineAlgorithm:
    """Return the PPO, GRPO or RLOO algorithm that trains the policy against a reward model."""
    from symphony_fl.learning.feedback.algorithms.group_relative import GroupRelative
    from symphony_fl.learning.feedback.algorithms.ppo import PPO

    if isinstance(options, PPOOptions):
        return PPO(options.samples, options.epochs, options.decay, options.clip)
    assert isinstance(options, JudgedGRPOOptions | RLOOOptions)
    return GroupRelative(options.samples, leave_one_out=isinstance(options, RLOOOptions))


def build_judges(recipe: Recipe, policy: Policy, model: str = "") -> tuple[PairwiseJudge, ScoringJudge]:
    """Return a pairwise judge and a rubric judge that prompt `model`, by default the base model of `policy`.

    Without `model`, this sets the adapter of `policy` to zero.
    """
    from symphony_fl.learning.feedback.review import JudgeGeneration
    from symphony_fl.learning.judges.dual_evaluation import DEFAULT_RUBRIC
    from symphony_fl.learning.judges.pairwise import SwappedJudge
    from symphony_fl.learning.judges.rubric import RubricJudge
    from symphony_fl.learning.model.adapters import get_policy

    if model:
        policy = get_policy(
            model, "none", recipe.model.dtype, get_local_device(recipe), "lora", 1, 1.0, "all-linear"
        )
    policy.set(np.zeros_like(policy.get()))
    generate = JudgeGeneration(policy)
    return SwappedJudge(generate), RubricJudge(generate, DEFAULT_RUBRIC)


def store_path(recipe: Recipe, identity: Path, run: Path) -> Path:
    """Return the path of an agent's feedback store.

    It is in the directory `run` if the recipe supplies the feedback. Otherwise it is in `identity`, the directory of
    the agent's key, so that feedback that the owner imported serves all runs.
    """
    options = recipe.feedback
    is_per_run = isinstance(options, LessonOptions) and not isinstance(options.source, HomeSourceOptions)
    return (run if is_per_run else identity) / FILE


def open_store(recipe: Recipe, agent: int, path: Path) -> FeedbackStore:
    """Open the agent's feedback store. The first call creates it, with the agent's share of the recipe's source."""
    if not path.exists():
        fresh = path.with_suffix(".new")
        # Left by a process that died, including SQLite's own files.
        for leftover in path.parent.glob(f"{fresh.name}*"):
            leftover.unlink()
        with closing(FeedbackStore(fresh)) as store:
            for batch in batches(_read_agent_records(recipe, agent)):
                store.add(batch)
        fresh.replace(path)
    return FeedbackStore(path)


def _read_agent_records(recipe: Recipe, agent: int) -> Iterator[Record]:
    """Yield the agent's records: every N-th of the feedback source and all expert guides, for N agents.

    If the source is an earlier run, yield the same agent's store in that run, and the other agents' corrections,
    because the router may send a corrected request to any of them.
    """
    options = recipe.feedback
    if not isinstance(options, LessonOptions) or not isinstance(options.source, RunSourceOptions):
        for index, record in enumerate(_read_all_records(recipe)):
            if index % recipe.agents == agent or isinstance(record.content, Guide):
                yield record
        return
    for owner, record in _read_earlier_records(recipe):
        if owner == agent or isinstance(record.content, Demonstration):
            yield record


def _read_earlier_records(recipe: Recipe) -> Iterator[tuple[int, Record]]:
    """Yield each agent's index with its records in the run that is the feedback source, if one is."""
    source = getattr(recipe.feedback, "source", None)
    if not isinstance(source, RunSourceOptions):
        return
    for agent in range(recipe.agents):
        file = home_folder(Path(source.path).expanduser(), agent) / FILE
        if file.is_file():  # an agent without feedback has no store
            with closing(FeedbackStore(file)) as store:
                yield from ((agent, record) for record in store)


def list_corrected_prompts(recipe: Recipe) -> set[str]:
    """Return the prompts of the corrections that a run takes from an earlier one."""
    contents = (record.content for _, record in _read_earlier_records(recipe))
    return {one.prompt for one in contents if isinstance(one, Demonstration)}


def _read_all_records(recipe: Recipe) -> Iterator[Record]:
    """Yield every record of the recipe's feedback file or simulated raters, and log the file's warnings."""
    options = recipe.feedback
    assert isinstance(options, LessonOptions)
    if isinstance(options.source, FileOptions):
        counts = Counts()
        yield from records_of(Path(options.source.path).expanduser(), Provenance(), counts=counts)
        for line in counts.list_warnings():
            logger.warning("%s", printable(f"{options.source.path}: {line}"))
    if (raters := _build_raters(options)) is not None:
        for kind in taste_kinds(options):
            for content in raters.generate(kind, recipe.seed):
                yield Record(content)


def _build_raters(options: LessonOptions) -> Raters | None:
    """Build the simulated or plug-in raters of `options.source`; None if the source is stored feedback."""
    if isinstance(options.source, HomeSourceOptions | FileOptions | RunSourceOptions):
        return None
    raters: Raters = registry.builder("feedback_sources", options.source.name)(options=options.source)
    return raters


def taste_kinds(options: LessonOptions) -> list[str]:
    """Return the record kinds that the configured algorithms need: preference or ranking, reward, demonstration."""
    ranks = isinstance(options.preferences, RRHFOptions)
    wanted = {
        "ranking" if ranks else "preference": options.preferences,
        "reward": options.rewards,
        "demonstration": options.demonstrations,
    }
    return [kind for kind, choice in wanted.items() if choice.name != "none"]


def feedback_figures(
    recipe: Recipe, policy: Policy, agent: int, round: int, start: np.ndarray, store: Path
) -> dict[str, float]:
    """Return the feedback metrics of the policy's adapter after a round; empty if the recipe has no feedback.

    feedback/agreement        share of held-out pairs in which the preferred answer is the more probable one
    feedback/win_rate         share of fresh answers that simulated raters prefer to those of the adapter `start`
    feedback/liking           those raters' mean score of the fresh answers
    feedback/epsilon          privacy loss of DP-SGD up to `round`
    feedback/label_epsilon    epsilon of the randomized labels

    Each is present only if it applies. Private records in the agent's feedback `store` are not measured, because the
    metrics leave the device.
    """
    options = recipe.feedback
    if not isinstance(options, LessonOptions):
        return {}
    from symphony_fl.learning.feedback.measures import agreement, liked
    from symphony_fl.learning.feedback.readable import readable_contents
    from symphony_fl.learning.feedback.rendering import extract_content

    if (raters := _build_raters(options)) is not None:
        held_out = raters.generate_held_out(_MEASURED, _HELD_OUT_SEED)
        pairs = [pair for content in held_out for pair in comparisons(content)]
        prompts = [pair.prompt for pair in pairs]
        liking, wins = liked(policy, start, prompts, raters.score, raters.max_new_tokens)
        metrics = {"feedback/liking": liking, "feedback/win_rate": wins}
    else:
        metrics = {}
        with closing(open_store(recipe, agent, store)) as feedback:
            rng = np.random.default_rng(_HELD_OUT_SEED)
            drawn = feedback.draw(("preference", "ranking"), _MEASURED, rng, held_out=True)
        private = options.label_epsilon or isinstance(options.preferences, PrivateDPOOptions)
        contents = [] if private else [extract_content(record, recipe.tasks.skills) for record in drawn]
        pairs = [pair for content in contents for pair in comparisons(content)]
    form = grpo_settings(recipe).form
    pairs = [pair for pair in pairs if readable_contents([pair], policy.base, form, 0)]
    if pairs:
        metrics["feedback/agreement"] = agreement(policy, pairs, form)
    if options.label_epsilon:
        metrics["feedback/label_epsilon"] = options.label_epsilon
    if isinstance(options.preferences, PrivateDPOOptions):
        with closing(open_store(recipe, agent, store)) as feedback:
            count = max(1, feedback.count("preference", held_out=False))
        steps = options.steps * sum(map(_build_schedule(options).due, range(1, round + 1)))
        rate = min(1.0, options.batch / count)
        metrics["feedback/epsilon"] = epsilon_spent(options.preferences.noise, rate, steps)
    return metrics
