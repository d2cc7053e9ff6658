"""Self-play (eq. 5 and 6): the agent's own model writes tasks, solves them, and is trained on both by GRPO.

A step:

 1. cells (skill, difficulty) are drawn by the curriculum from memory, p(T | M, theta)                   `curriculum.py`
 2. the proposer writes `group` tasks for each cell; the skill's executor reads each, rejects those not of that
    cell, and computes the gold answer of the others (Zhao et al., "Absolute Zero", arXiv 2505.03335). More cells are
    drawn until the batch is full of distinct tasks, up to `most` times as many proposals as it holds
 3. the solver answers every distinct task `samples` times; the answers are verified
 4. a proposal's reward is its learnability 4 p (1 - p), for the solver's success rate p: 0 if solved always or
    never, 1 at one half; divided by the square root of how often it was written in this round; -1/2 if it is invalid
 5. one optimizer step on both: the solver's group-relative advantages, and the proposer's, relative to its cell

The skill stands in the proposer's prompt, and advantages are relative to proposals for the same cell: a proposer that
chooses the skill itself soon writes a handful of tasks of one skill (`proposers.py`).

The proposer's form is learnt (`bootstrap.py`) in the common start (`common_start.py`). From there on no task
is given: the agent writes all that it trains on. Reserved prompts (`task_sampler.py`) are dropped, unscored.

Where neighbours share (section 5.1, cooperative benchmarking), their tasks join the solver's batches: at most
as many as the agent's own, in place of proposals, spread over the round's steps. The proposer gets no reward
for them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from symphony_fl.learning.memory.memory import Memory
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.report import LearnReport, Meter
from symphony_fl.learning.rl.batches import Anchor, Scored
from symphony_fl.learning.rl.grpo import GRPO, Baseline, Draft
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.probes import Probes
from symphony_fl.learning.rl.sampling import Rollout
from symphony_fl.learning.selfplay.label_check import ROUND_TRIP, confirm_labels
from symphony_fl.learning.selfplay.proposers import CellProposer, FreeProposer, RequestFormat
from symphony_fl.learning.selfplay.scoring import ProposalScoring, ProposalStats
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.base import ProposingSkill, needs_label_check
from symphony_fl.learning.tasks.curriculum import Curriculum
from symphony_fl.learning.tasks.task_sampler import TaskSampler, is_held_out
from symphony_fl.learning.tasks.task_sharing import Proposal, most_learnable, share_of_batch

_STREAM = 0x53504C59  # separates this learner's random stream from others drawn from the same seed


@dataclass(frozen=True)
class SelfPlaySettings:
    """How tasks are proposed.

    Attributes
    ----------
    group : proposals per cell, at least 2.
    weight : of the proposer's loss relative to the solver's, at least 0.
    discount : of the counts in memory, per round of age, for the curriculum.
    floor, mastery, by : of the curriculum.
    most : proposals of a step, as a multiple of the batch, at least 1.
    examples : solved tasks out of memory shown to the proposer.
    shared_weight : of the shared reward in a proposal's learnability.
    share : of the round's proposals, how many are reported to be shown to the neighbours.
    free : the proposer chooses skill and difficulty itself, see `proposers.FreeProposer`.
    kl : weight of the proposer's KL divergence from the common start.
    relabel : a task of another difficulty than was asked for counts as one of that difficulty.
    agreement : share of the solver's samples that must confirm a label that no program computes.
    """

    group: int
    weight: float
    discount: float
    floor: float
    mastery: float
    examples: int
    by: str = "skill"
    most: float = 2.0
    shared_weight: float = 0.0
    share: int = 0
    free: bool = False
    kl: float = 0.0
    relabel: bool = False
    agreement: float = 0.5


class SelfPlay(GRPO):
    """A learner that writes its own tasks for given skills. It only reads the memory; its report holds the
    attempts.

    Parameters
    ----------
    policy : holds the adapter that is trained, in place.
    skills : the agent's.
    memory : read at the beginning of a round.
    settings : `prompts` proposals per step, `samples` attempts at each that is a task.
    play : the proposer's settings.
    seed : the agent's own.
    shared : the network's recent reward by skill, where known.
    baseline : of the solver's advantages.
    received : tasks of the neighbours, read and checked by the agent; each is solved once.
    emphasis : of the curriculum, by skill, of all of ``skills``; even where there is none.
    probes : tasks attempted at the beginning of a round, without training on it.
    start : theta_0, float32 [P], to which `play.kl` holds the proposer.
    """

    def __init__(
        self,
        policy: Policy,
        skills: Sequence[ProposingSkill],
        memory: Memory,
        settings: GRPOSettings,
        play: SelfPlaySettings,
        seed: int,
        shared: Mapping[str, float] | None = None,
        baseline: Baseline | None = None,
        received: Sequence[Task] = (),
        emphasis: Mapping[str, float] | None = None,
        probes: Probes | None = None,
        start: np.ndarray | None = None,
    ) -> None:
        if play.group < 2 or settings.prompts % play.group:
            raise ValueError(f"group {play.group}: must be at least 2 and divide prompts, {settings.prompts}")
        self.skills = {skill.name: skill for skill in skills}
        super().__init__(policy, TaskSampler(list(self.skills), seed), settings, seed, baseline, probes)
        self.memory = memory
        self.play = play
        self.shared = shared or {}
        self.received = list(received)
        self.emphasis = emphasis
        self.proposer_anchor = None if start is None or not play.kl else Anchor(play.kl, start)

    def improve(self, round: int, steps: int) -> LearnReport:
        """Train the adapter in place for ``steps`` steps of proposing and solving tasks, and return the round's report.

        The result is deterministic in (adapter, optimizer state, memory, seed, round, steps).
        """
        meter = Meter()
        probed = None if self.probes is None else self.probes.probe(self.gradient, round, meter)
        self.received = self.gradient.readable(self.received, meter)
        proposer = _StepProposer(self, self._build_format())
        for step in range(steps):
            self.gradient.optimizer.rate = self.settings.compute_rate(round, step, steps)
            due = -(-len(self.received) // (steps - step))  # rounded up, so that none is left at the end
            peer_tasks = self.received[: min(due, self.settings.prompts // 2)]
            proposer.sequence = np.random.SeedSequence([self.seed, _STREAM, round, step])
            proposer.wanted = self.settings.prompts - len(peer_tasks)
            with meter.skipping():
                tasks, drafts = proposer.propose(self.gradient, round, meter)
                if tasks:
                    peer_tasks = share_of_batch(peer_tasks, tasks)
                    self.received = [task for task in self.received if task not in peer_tasks]
                    self._step(
                        [*tasks, *peer_tasks], [], drafts, proposer.sequence.generate_state(3)[1:], 0, meter
                    )
        shown = most_learnable(proposer.played, self.play.share)
        return meter.report(steps, proposer.stats.figures(), shown, probed)

    def _build_format(self) -> RequestFormat:
        """Build the round's request format, with a curriculum from the memory at the start of the round."""
        if self.play.free:
            return FreeProposer(self.skills, self.play.group, self.gradient.policy.base.tokenizer)
        curriculum = Curriculum(
            list(self.skills),
            self.memory.counts(self.play.discount),
            self.seed,
            floor=self.play.floor,
            mastery=self.play.mastery,
            by=self.play.by,
            samples=self.settings.samples,
            emphasis=self.emphasis,
        )
        play = self.play
        return CellProposer(self.skills, curriculum, self.memory, play.group, play.examples, play.relabel)

    def check_labels(self, written: Sequence[Task | None], seed: int, meter: Meter) -> list[Task | None]:
        """Return the proposals, with None for each whose model-written answer the solver's samples do not reproduce.

        Answers that a skill computes itself are not checked.
        """
        unverified = {name for name, skill in self.skills.items() if needs_label_check(skill)}
        doubtful = list(dict.fromkeys(task for task in written if task and task.skill in unverified))
        confirmed = confirm_labels(self.gradient, doubtful, self.play.agreement, seed, meter)
        for task in doubtful:
            meter.record_verdict(task.prompt, task.answer, "" if task in confirmed else ROUND_TRIP)
        return [None if task in doubtful and task not in confirmed else task for task in written]


class _StepProposer(ProposalScoring):
    """The `TaskProposer` of one round of `SelfPlay`, which sets `sequence` and `wanted` before each step."""

    sequence: np.random.SeedSequence
    wanted: int

    def __init__(self, learner: SelfPlay, form: RequestFormat) -> None:
        self.learner = learner
        self.form = form
        self.stats = ProposalStats(len(learner.skills))
        self.group = learner.play.group
        self.weight = learner.play.weight
        self.anchor = learner.proposer_anchor
        self.shared = learner.shared
        self.shared_weight = learner.play.shared_weight
        self.played: list[Proposal] = []

    def propose(self, gradient: PolicyGradient, round: int, meter: Meter) -> tuple[list[Task], list[Draft]]:
        """Write up to `wanted` distinct tasks. Their rollouts are scored once the solver has attempted them."""
        seeds = self.sequence.generate_state(4).tolist()
        with meter.clock("generate"):
            rollouts, written = self._write(gradient, seeds[0])
        self.stats.proposed(written)
        written = self.learner.check_labels(written, seeds[3], meter)
        tasks = gradient.readable(_select_solvable(written), meter)[: self.wanted]

        def score(rates: Mapping[Task, float]) -> list[Scored]:
            meter.tokens += sum(int(rollout.completion_mask.sum()) for rollout in rollouts)
            texts = dict(zip(written, (text for one in rollouts for text in one.texts), strict=True))
            samples = gradient.settings.samples
            self.played += [Proposal(t.skill, t.difficulty, texts[t], rates[t], samples) for t in tasks]
            success = {task.prompt: self.mix_rate(task, rates[task]) for task in tasks}
            return self.score_rollouts(gradient.digest(), rollouts, self.form.advantages(written, success))

        return tasks, [score]

    def _write(self, gradient: PolicyGradient, seed: int) -> tuple[list[Rollout], list[Task | None]]:
        """Sample proposals until they hold `wanted` distinct tasks, or `most` times as many were requested."""
        rollouts: list[Rollout] = []
        written: list[Task | None] = []
        rng = np.random.default_rng(self.sequence)
        budget = round(self.learner.play.most * self.wanted)
        while len(tasks := _select_solvable(written)) < self.wanted and len(written) < budget:
            requests = self.form.requests(rng, min(self.wanted - len(tasks), budget - len(written)), tasks)
            rollouts.append(gradient.sample([one.prompt for one in requests], 1, seed + len(rollouts)))
            written += map(self.form.read, requests, rollouts[-1].texts, strict=True)
        return rollouts, written


def _select_solvable(written: Sequence[Task | None]) -> list[Task]:
    """Return the distinct tasks among the proposals, in order, without those reserved for evaluation."""
    tasks = [
        task for task in written if task is not None and not is_held_out(get_skill(task.skill), task.prompt)
    ]
    return list({task.prompt: task for task in tasks}.values())
