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
import torch

from symphony_fl.learning.memory.memory import Memory
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.report import LearnReport, Meter
from symphony_fl.learning.rl.batches import Anchor, Scored
from symphony_fl.learning.rl.grpo import Baseline, advantages
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.probes import Probes
from symphony_fl.learning.rl.rewards import score_groups
from symphony_fl.learning.rl.sampling import Rollout
from symphony_fl.learning.selfplay.bootstrap import Bootstrap
from symphony_fl.learning.selfplay.label_check import ROUND_TRIP, confirm_labels
from symphony_fl.learning.selfplay.proposal_stats import ProposalStats
from symphony_fl.learning.selfplay.proposers import CellProposer, FreeProposer, Proposer
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.base import ProposingSkill, needs_label_check
from symphony_fl.learning.tasks.curriculum import Curriculum
from symphony_fl.learning.tasks.task_sampler import is_held_out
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


@dataclass(frozen=True)
class _Draft:
    """A batch of sampled proposals and their parsed tasks, with None for invalid ones."""

    rollout: Rollout
    written: list[Task | None]


class SelfPlay:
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
    bootstrap : runs at the start of round 1.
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
        bootstrap: Bootstrap | None = None,
    ) -> None:
        if play.group < 2 or settings.prompts % play.group:
            raise ValueError(f"group {play.group}: must be at least 2 and divide prompts, {settings.prompts}")
        self.skills = {skill.name: skill for skill in skills}
        self.memory = memory
        self.settings = settings
        self.play = play
        self.seed = seed
        self.shared = shared or {}
        self.baseline = baseline
        self.received = list(received)
        self.emphasis = emphasis
        self.probes = probes
        self.bootstrap = bootstrap
        self.anchor = None if start is None or not play.kl else Anchor(play.kl, start)
        self.gradient = PolicyGradient(policy, settings)

    def improve(self, round: int, steps: int) -> LearnReport:
        """Train the adapter in place for ``steps`` steps of proposing and solving tasks, and return the round's report.

        Round 1 starts with the bootstrap, if any. The result is deterministic in (adapter, optimizer state, memory,
        seed, round, steps).
        """
        if round == 1 and self.bootstrap is not None:
            self.bootstrap.teach(self.gradient)
        meter, stats = Meter(), ProposalStats(len(self.skills))
        probed = None if self.probes is None else self.probes.probe(self.gradient, round, meter)
        self.received = self.gradient.readable(self.received, meter)
        played: list[Proposal] = []
        proposer = self._build_proposer()
        for step in range(steps):
            self.gradient.optimizer.rate = self.settings.compute_rate(round, step, steps)
            due = -(-len(self.received) // (steps - step))  # rounded up, so that none is left at the end
            with meter.skipping():
                played += self._step(proposer, round, step, self.received[:due], meter, stats)
        return meter.report(steps, stats.figures(), most_learnable(played, self.play.share), probed)

    def state(self) -> dict[str, np.ndarray]:
        """Return the optimizer's state; see `PolicyGradient.state`."""
        return self.gradient.state()

    def load_state(self, state: dict[str, np.ndarray]) -> None:
        """Load the result of `state`. Raises ValueError if it does not fit the adapter."""
        self.gradient.load_state(state)

    def _build_proposer(self) -> Proposer:
        """Build the round's proposer, with a curriculum from the memory at the start of the round."""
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

    def _step(
        self,
        proposer: Proposer,
        round: int,
        step: int,
        due: Sequence[Task],
        meter: Meter,
        stats: ProposalStats,
    ) -> list[Proposal]:
        """Propose tasks, solve them with some of the peers' `due` tasks, and update the adapter on both roles.

        Returns the agent's own attempted proposals; without any, nothing is trained. Attempted `due` tasks are removed
        from `received`.
        """
        sequence = np.random.SeedSequence([self.seed, _STREAM, round, step])
        rng = np.random.default_rng(sequence)
        seeds = sequence.generate_state(4)
        policy = self.gradient.digest()
        peer_tasks = due[: self.settings.prompts // 2]
        with meter.clock("generate"):
            drafts = self._propose(proposer, rng, self.settings.prompts - len(peer_tasks), int(seeds[0]))
        written = [task for draft in drafts for task in draft.written]
        stats.proposed(written)
        written = self.check_labels(written, int(seeds[3]), meter)
        own_tasks = self.gradient.readable(_select_solvable(written), meter)[
            : self.settings.prompts - len(peer_tasks)
        ]
        if not own_tasks:
            return []
        peer_tasks = share_of_batch(peer_tasks, own_tasks)
        self.received = [task for task in self.received if task not in peer_tasks]
        tasks = [*own_tasks, *peer_tasks]
        with meter.clock("generate"):
            solved = self.gradient.answers(tasks, self.settings.samples, int(seeds[1]))
        with meter.clock("score"):
            rewards_NG, scores_NG = score_groups(tasks, solved.texts)
            advantages_NG = advantages(tasks, rewards_NG, self.settings.scale_rewards, self.baseline)
        tokens = int(solved.completion_mask.sum() + sum(d.rollout.completion_mask.sum() for d in drafts))
        meter.sampled([task.skill for task in tasks], rewards_NG, advantages_NG, tokens)
        meter.attempted(tasks, solved.texts, scores_NG, policy)
        rates = list(zip(own_tasks, scores_NG[: len(own_tasks)].mean(dim=1).tolist(), strict=True))
        scored = [Scored(solved, policy, advantages_NG.flatten(), self.settings.samples)]
        if self.play.weight > 0:
            success = {task.prompt: self._mix_shared_reward(task.skill, rate) for task, rate in rates}
            proposer_advantages = proposer.advantages(written, success)
            for draft, part in zip(
                drafts, torch.split(proposer_advantages, [len(d.written) for d in drafts]), strict=True
            ):
                weight = self.play.weight * len(draft.written) / len(written)
                scored.append(Scored(draft.rollout, policy, part, self.play.group, weight, self.anchor))
        self.gradient.update(scored, int(seeds[2]), meter)
        proposal_texts = [text for draft in drafts for text in draft.rollout.texts]
        texts = {task.prompt: text for task, text in zip(written, proposal_texts, strict=True) if task}
        return [
            Proposal(task.skill, task.difficulty, texts[task.prompt], rate, self.settings.samples)
            for task, rate in rates
        ]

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

    def _propose(self, proposer: Proposer, rng: np.random.Generator, wanted: int, seed: int) -> list[_Draft]:
        """Sample proposals until they hold ``wanted`` distinct tasks, or ``most`` times as many were requested."""
        drafts: list[_Draft] = []
        proposed: list[Task | None] = []
        missing, budget = wanted, round(self.play.most * wanted)
        while missing > 0 and budget > 0:
            requests = proposer.requests(rng, min(missing, budget), _select_solvable(proposed))
            rollout = self.gradient.sample([request.prompt for request in requests], 1, seed + len(drafts))
            drafts.append(
                _Draft(
                    rollout, [proposer.read(r, text) for r, text in zip(requests, rollout.texts, strict=True)]
                )
            )
            proposed += drafts[-1].written
            missing, budget = wanted - len(_select_solvable(proposed)), budget - len(requests)
        return drafts

    def _mix_shared_reward(self, skill: str, rate: float) -> float:
        """Interpolate a success rate towards the network's reward in the skill (section 5.2 (4)).

        The shared reward enters here because learnability is nonlinear; a term added to all proposals of a
        cell would cancel in the cell's mean. A task gains if the agent fails it and the network would solve
        it, and also the other way round.
        """
        weight = self.play.shared_weight
        return (1 - weight) * rate + weight * self.shared[skill] if skill in self.shared else rate


def _select_solvable(written: Sequence[Task | None]) -> list[Task]:
    """Return the distinct tasks among the proposals, in order, without those reserved for evaluation."""
    tasks = [
        task for task in written if task is not None and not is_held_out(get_skill(task.skill), task.prompt)
    ]
    return list({task.prompt: task for task in tasks}.values())
