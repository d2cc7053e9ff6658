"""One agent: a home, an adapter, skills of its own, and neighbours it exchanges updates with.

The life of one update reads top to bottom here: `merge`, `train` (improve, select, seal, commit). Knows no Flower.
"""

from __future__ import annotations

from collections.abc import Mapping
from logging import WARNING, getLogger
from statistics import fmean

import numpy as np

from clients.agents.agent_ledger import AgentLedger
from clients.agents.base_agent import BaseAgent
from clients.agents.evaluation import evaluation
from clients.agents.task_sharing import TaskSharing, compared, sort_mail, waiting
from clients.agents.trace import Trace
from clients.agents.validation import is_due_before, validate_adapter
from clients.exchange.edge_encryption import EdgeEncryption
from clients.exchange.exchange import DENSITY, PREFIX, Exchange
from clients.exchange.replicated import CHECKPOINT_ARRAY, ReplicatedExchange
from clients.exchange.replicated_tree import ReplicatedTreeExchange
from clients.exchange.tree import CONTRIBUTIONS_ARRAY, TreeExchange
from clients.home.home import Home
from clients.home.state_file import KeptMail, State
from clients.protocol.report import AgentError, Report
from symphony_fl.build.asynchrony import kept_outboxes
from symphony_fl.build.feedback import feedback_figures, store_path, with_lessons
from symphony_fl.build.learners import recipe_learner, recipe_memory, recipe_reward
from symphony_fl.build.samplers import name_reward_cells
from symphony_fl.config.learning import SharedRewardOptions
from symphony_fl.config.options import Recipe
from symphony_fl.exchange.flat import digest
from symphony_fl.exchange.messages.header import MAX_REPORTS, RewardReport
from symphony_fl.learning.memory.episodes import Episode
from symphony_fl.learning.report import LearnReport, average_scores
from symphony_fl.learning.rl.rewards import take_reward_metrics
from symphony_fl.learning.skipped import LogitsNotFinite
from symphony_fl.learning.tasks.task_sharing import Proposal
from symphony_fl.refusals import Diverged
from symphony_fl.storage.verdicts import store_verdicts

log = getLogger("flwr").log  # Flower's own, without loading Flower
_EXCHANGES: dict[tuple[bool, bool], type[Exchange]] = {  # by (autonomous, aggregates)
    (False, False): Exchange,
    (False, True): TreeExchange,
    (True, False): ReplicatedExchange,
    (True, True): ReplicatedTreeExchange,
}


class Agent(BaseAgent):
    """An agent that learns by itself.

    Parameters
    ----------
    home, number, recipe : as of `BaseAgent`
    run : the run's name, part of every envelope
    """

    def __init__(self, home: Home, number: int, recipe: Recipe, run: str) -> None:
        super().__init__(home, number, recipe, kept_outboxes(recipe))
        begun = self.base, self.policy.layout, self.initial
        exchange = _EXCHANGES[recipe.autonomous, recipe.aggregates]
        self.exchange = exchange(self.key, number, recipe, run, *begun, self.state.arrays)
        self.letters = TaskSharing(self.key, self.exchange.session.run, recipe)
        self.encryption = EdgeEncryption(self.exchange) if recipe.exchange.encryption == "edge" else None
        self.shared: tuple[Proposal, ...] = ()  # of this round's own tasks, what the neighbours are shown
        self.earned: dict[str, tuple[float, int]] = {}  # by skill: mean reward and attempts of this round
        self.level_scores: dict[str, tuple[float, int]] = {}  # the same by level of rows
        self.memory = recipe_memory(recipe, home.folder / "memory.sqlite")
        self.feedback = store_path(recipe, home.identity, home.folder)
        self.reward = recipe_reward(recipe, number)
        heard = self.kept("reward/")
        if heard:
            self.reward.load_state(heard)
        self.trace = Trace(home.folder, recipe.tracking.trace)
        self.ledger = AgentLedger(home, recipe, self.exchange, self.state) if recipe.ledger else None
        self._unkept: KeptMail | None = None  # mail that was merged and is not on disk
        self._kept = False  # whether the home keeps mail beside its last commit
        if self.founded:
            self.commit()
        self._merge_again()
        self.begin()

    def begin(self) -> None:
        """Before each message: no figures yet but that of a restored home, and the memory as of the last whole round
        (one that was killed before its commit is forgotten)."""
        super().begin()
        if self.memory is not None:
            self.memory.rewind(self.state.round)

    def close(self) -> None:
        """Let go of the files of the home."""
        if self.memory is not None:
            self.memory.close()
        if self.ledger is not None:
            self.ledger.close()

    def adopt(self, adapter: np.ndarray) -> None:
        """Take a server's averaged adapter, float32 [P], for one's own (FedAvg)."""
        if self.recipe.strategy.name != "fedavg":
            raise self.not_served()
        if adapter.shape != self.state.adapter.shape or not np.isfinite(adapter).all():
            raise AgentError(
                f"the received adapter (shape {adapter.shape}) must be a vector of {self.state.adapter.size} "
                "finite values"
            )
        moved = float(np.linalg.norm(self.state.adapter - self.initial))
        if moved:
            self.metrics["drift"] = float(np.linalg.norm(self.state.adapter - adapter)) / moved
        self.state.adapter = adapter

    def give(self) -> np.ndarray:
        """The adapter itself, float32 [P], for a server that averages adapters (FedAvg)."""
        if self.recipe.strategy.name != "fedavg":
            raise self.not_served()
        return self.state.adapter

    def merge(
        self,
        mail: Mapping[str, bytes],
        roster: dict[int, str],
        rotations: bytes = b"",
        *,
        keep: bool = True,
        newest: int | None = None,
    ) -> None:
        """Open what came and merge it (eq. 4); take the neighbours' tasks for the next round. What is refused is
        counted by name and stops nothing.

        Parameters
        ----------
        keep : it is on disk when this returns; else when `train` does, which must follow in the same message
        newest : the highest round that an agent can have finished by now; see `Exchange.merge`
        """
        self.admit(roster, rotations, newest)
        if mail:
            self._merge(mail, newest)
            self._unkept = KeptMail(dict(mail), newest)
        if keep:
            self._keep()

    def _merge(self, mail: Mapping[str, bytes], newest: int | None) -> None:
        newest = self.exchange.newest_round(self.state, newest)
        if self.encryption is not None:
            with self.timed("decrypt"):
                mail, refused = self.encryption.open(self.state, mail, newest)
            self.count(refused)
        if self.ledger is not None:
            mail, refused = self.ledger.open(self.state, mail)
            self.count(refused)
        envelopes, letters = sort_mail(mail)
        if letters:
            with self.timed("letters"):
                self.metrics |= self.letters.open(
                    self.state, letters, self.exchange.heeded(self.state), newest
                )
        with self.timed("merge"):
            merged = self.exchange.merge(self.state, envelopes, newest)
            self.state.adapter = merged.adapter
        for sender, round, reports in merged.rewards:
            self.reward.hear(sender, round, reports)
            if self.ledger is not None:
                self.ledger.merged(self.state, sender, round)
        self.count(merged.metrics)

    def _keep(self) -> None:
        """Persist mail just merged: the server drops it once this agent has answered.

        Storing the mail writes fewer bytes than a commit, and merging it again gives the same result. Task messages
        need a commit: their programs run against a time limit, so opening them again can give another result.
        """
        kept = self._unkept
        if kept is None:
            return
        if self._kept or self.letters.most or kept.size > self.state.adapter.nbytes:
            self.commit()
            return
        self.home.keep_mail(kept)
        self._unkept, self._kept = None, True

    def _merge_again(self) -> None:
        """Bring back what was merged since the home's last commit."""
        kept, damage = self.home.kept_mail()
        self.damage = "; ".join(filter(None, (self.damage, damage)))
        if kept is not None:
            self._merge(kept.mail, kept.newest)
            self._kept = True

    def train(self, round: int) -> Report:
        """Improve for one round and seal what is shared. Asked twice for the same round, answers twice the same.

        Raises
        ------
        AgentError
            The round lies behind the agent's last.
        """
        answered = self.repeated(round)
        if answered is not None:
            self._keep()
            return answered
        if is_due_before(self.recipe, round):
            self.policy.set(self.state.adapter)
            self.metrics |= validate_adapter(self.policy, self.recipe, round - 1, self.home.folder)
        averaged = self._improve(round)
        with self.timed("seal"):
            sealed = self.exchange.seal(self.state, round, self._tell(round))
            self.state.adapter = sealed.adapter
        self.metrics |= sealed.metrics
        outbox = sealed.outbox | self._letter(round) if sealed.outbox else {}
        if self.ledger is not None:
            with self.timed("ledger"):
                messages, figures = self.ledger.seal(self.state, round, outbox, self.earned)
            outbox |= messages
            self.count(figures)
        if self.encryption is not None:
            with self.timed("encrypt"):
                outbox, figures = self.encryption.seal(self.state, outbox, round)
            self.count(figures)
        self.state.tasks = []
        self.state.relay = {}
        return self.finish(round, averaged, self.adapter_digest(), outbox)

    def evaluate(self, round: int) -> Report:
        """Greedy held-out accuracy on every skill, the agent's own or not; at the end, export the adapter."""
        self.policy.set(self.state.adapter)
        found, solved = evaluation(self.policy, self.recipe, self.number, round, self.home.folder)
        evaluated = digest(self.policy.get()).hex() if self.recipe.tasks.validation else self.adapter_digest()
        told = feedback_figures(self.recipe, self.policy, self.number, round, self.initial, self.feedback)
        self.metrics |= found | told
        if self.ledger is not None:
            self.ledger.evaluated(self.state, found, solved)
        self.trace.evaluated(round, self.state.adapter - self.initial)
        if round == self.recipe.rounds and self._kept:
            self.commit()  # so that the home of a finished run holds everything merged
        averaged = {"num-examples": float(len(solved)), "accuracy": found["accuracy/mean"]}
        return Report(averaged, self.metrics, evaluated, solved=solved)

    def _improve(self, round: int) -> dict[str, float]:
        """Learn for a round. Where the model's answers are not finite the agent goes back and learns from there: to its
        last commit, without the mail that came since, else to the adapter that all agents begin with.

        Raises
        ------
        AgentError
            They are not finite even there: the model itself does not work on this machine.
        """
        for earlier in (self.home.load, lambda: None):
            try:
                return self._learn(round)
            except FloatingPointError as error:
                log(WARNING, "agent %d, round %d: %s; rolling back the adapter", self.number, round, error)
                self.count({f"refused/{Diverged.name}": 1.0})
                self._go_back(earlier())
        try:
            return self._learn(round)
        except FloatingPointError as error:
            raise AgentError(f"{error}, even with the initial adapter") from None

    def _go_back(self, earlier: State | None) -> None:
        """Take adapter, optimizer and exchange of an earlier state, or those of the beginning."""
        state = earlier or State(adapter=self.initial)
        taken_back = ("optimizer/", PREFIX, DENSITY, CHECKPOINT_ARRAY, CONTRIBUTIONS_ARRAY)
        kept = {name: array for name, array in self.state.arrays.items() if not name.startswith(taken_back)}
        brought = {name: array for name, array in state.arrays.items() if name.startswith(taken_back)}
        self.state.arrays = kept | brought
        self.state.adapter, self.state.last_seen, self.state.held = state.adapter, state.last_seen, state.held
        self.exchange.restore(self.state.arrays)

    def _learn(self, round: int) -> dict[str, float]:
        """Local GRPO (eq. 7), starting from what the exchange rule says, on the agent's own skills.

        Raises
        ------
        FloatingPointError
            The adapter, or the model's answers with it, are not finite.
        """
        values = {skill: self.reward.value(round, skill) for skill in self.reward.skills}
        shared = {skill: value for skill, value in values.items() if value is not None}
        self.metrics |= {f"reward_shared/{skill}": value for skill, value in shared.items()}
        tasks = recipe_learner(
            self.recipe, self.policy, self.number, self.memory, shared, waiting(self.state), self.initial
        )
        learner = with_lessons(
            tasks, self.recipe, self.policy, self.number, self.initial, self.feedback, self.key
        )
        optimizer = self.kept("optimizer/")
        if optimizer:
            learner.load_state(optimizer)
        start = self.exchange.start(self.state.adapter)
        self.policy.set(start)
        with self.timed("learn"):
            report = learner.improve(round, self.recipe.learner.steps)
        if f"skipped/{LogitsNotFinite.name}" in report.figures:
            raise FloatingPointError("the model's logits are not finite")
        self.state.adapter = self.policy.get()
        self.metrics |= self.trace.learnt(round, self.state.adapter - start)
        self.state.arrays |= {f"optimizer/{name}": array for name, array in learner.state().items()}
        self.record(report)
        self.metrics |= compared(self.state, report.attempts)
        self._remember(report, round)
        if report.verdicts:
            store_verdicts(self.home.folder, report.verdicts)
        self.earned = report.earned()
        names = name_reward_cells(self.recipe)
        self.level_scores = average_scores(
            (names[cell], attempt.reward)
            for attempt in report.attempts
            if attempt.task.origin != "proposed"
            and (cell := (attempt.task.skill, attempt.task.difficulty)) in names
        )
        self.metrics |= take_reward_metrics(self.recipe.tasks.skills)
        self.shared = report.shared
        options = self.recipe.learner
        return {
            "num-examples": float(options.steps * options.prompts * options.samples),
            "reward": report.reward,
        }

    def _tell(self, round: int) -> list[RewardReport]:
        """The rewards this agent reports; empty where no agent uses them, since every byte counts."""
        if not isinstance(self.recipe.reward, SharedRewardOptions):
            return []
        reports = [RewardReport(skill, mean, count) for skill, (mean, count) in self.earned.items()]
        levels = [RewardReport(name, mean, count) for name, (mean, count) in self.level_scores.items()]
        reports += sorted(levels, key=lambda level: -level.count)[: MAX_REPORTS - len(reports)]
        if not self.recipe.aggregates:  # a result includes them
            self.reward.hear(self.number, round, reports)
        return reports

    def _letter(self, round: int) -> dict[str, bytes]:
        """What goes beside the envelope: tasks of this round for the neighbours to try."""
        letter = self.letters.seal(round, self.shared)
        if letter:
            self.metrics["letter_bytes"] = float(sum(map(len, letter.values())))
        return letter

    def _remember(self, report: LearnReport, round: int) -> None:
        """Into the memory M_i, as one transaction, before the home's commit: what a kill leaves behind is rewound."""
        if self.memory is None:
            return
        with self.timed("remember"):
            self.memory.record(
                round, [Episode(a.task, a.text, a.reward, a.policy, round) for a in report.attempts]
            )
        self.metrics |= self.memory.figures()
        if report.attempts:
            self.metrics["difficulty"] = fmean(attempt.task.difficulty for attempt in report.attempts)

    def gather(self) -> None:
        """Bring into the state what the exchange and the shared reward hold by now."""
        self.state.arrays |= self.exchange.arrays()
        if isinstance(self.recipe.reward, SharedRewardOptions):
            self.state.arrays |= {f"reward/{name}": array for name, array in self.reward.state().items()}

    def commit(self) -> None:
        """With the state of the exchange and of the shared reward."""
        self.gather()
        super().commit()
        self._unkept, self._kept = None, False
        if self.ledger is not None:
            self.ledger.settle(self.state)
