"""An agent that trains its own adapter and exchanges updates with its neighbours.

A round is `merge` followed by `train` (improve, select, seal, commit). This module does not depend on Flower.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from logging import WARNING, getLogger
from statistics import fmean

import numpy as np

from clients.agents.agent_ledger import AgentLedger
from clients.agents.base_agent import BaseAgent
from clients.agents.earlier_runs import SPENT, take_gain
from clients.agents.evaluation import evaluation
from clients.agents.layers import EncryptionLayer, Layer, LedgerLayer, Messages, RoundWork, TaskLayer
from clients.agents.solution_sharing import SolutionSharing
from clients.agents.task_sharing import TaskSharing, compared, waiting
from clients.agents.trace import Trace
from clients.agents.validation import is_due_before, read_selfplay_share, validate_adapter
from clients.exchange.edge_encryption import EdgeEncryption
from clients.exchange.exchange import DENSITY, PREFIX, Exchange
from clients.exchange.replicated import CHECKPOINT_ARRAY, ReplicatedExchange
from clients.exchange.replicated_tree import ReplicatedTreeExchange
from clients.exchange.tree import CONTRIBUTIONS_ARRAY, TreeExchange
from clients.home.home import Home
from clients.home.state_file import KeptMail, State
from clients.protocol.report import AgentError, Report
from symphony_fl.build.asynchrony import kept_outboxes
from symphony_fl.build.feedback import feedback_figures, list_corrected_prompts, store_path, with_lessons
from symphony_fl.build.learners import recipe_learner, recipe_memory, recipe_reward
from symphony_fl.build.privacy import make_private, measure_spending
from symphony_fl.build.samplers import name_reward_cells
from symphony_fl.build.weights import compute_weight
from symphony_fl.config.options import Recipe
from symphony_fl.exchange.flat import digest
from symphony_fl.exchange.messages.header import MAX_REPORTS, RewardReport
from symphony_fl.learning.memory.episodes import Episode
from symphony_fl.learning.report import Attempt, LearnReport, average_scores
from symphony_fl.learning.rl.rewards import take_reward_metrics
from symphony_fl.learning.skipped import LogitsNotFinite
from symphony_fl.learning.tasks.task_sharing import Proposal
from symphony_fl.refusals import Diverged
from symphony_fl.storage.verdicts import store_verdicts

log = getLogger("flwr").log  # Flower's logger, without importing Flower
_EXCHANGES: dict[tuple[bool, bool], type[Exchange]] = {  # by (autonomous, aggregates)
    (False, False): Exchange,
    (False, True): TreeExchange,
    (True, False): ReplicatedExchange,
    (True, True): ReplicatedTreeExchange,
}


class Agent(BaseAgent):
    """An agent that trains locally. `run` is the run's name, part of every envelope."""

    def __init__(self, home: Home, number: int, recipe: Recipe, run: str) -> None:
        super().__init__(home, number, recipe, kept_outboxes(recipe))
        model_args = self.base, self.policy.layout, self.initial
        exchange = _EXCHANGES[recipe.autonomous, recipe.aggregates]
        self.exchange = exchange(self.key, number, recipe, run, *model_args, self.state.arrays)
        # The transport of an autonomous run encrypts everything already.
        is_encrypted = recipe.exchange.encryption == "edge" and not recipe.autonomous
        self.encryption = EdgeEncryption(self.exchange) if is_encrypted else None
        self._run = run
        self.shared: tuple[Proposal, ...] = ()  # this round's tasks to share with the neighbours
        self.earned: dict[str, tuple[float, int]] = {}  # by skill: mean reward and attempts of this round
        self.level_scores: dict[str, tuple[float, int]] = {}  # the same by level of rows
        self.memory = recipe_memory(recipe, home.folder / "memory.sqlite")
        self.feedback = store_path(recipe, home.identity, home.folder)
        self.reward = recipe_reward(recipe, number)
        reward_state = self.kept("reward/")
        if reward_state:
            self.reward.load_state(reward_state)
        self._attempts: tuple[Attempt, ...] = ()  # of this round
        shares = recipe.cohorts.share and recipe.gossips
        self._solutions = SolutionSharing(self, self.exchange, self.reward) if shares else None
        self.letters = self._solutions or TaskSharing(self.key, self.exchange.session.run, recipe)
        self.trace = Trace(home.folder, recipe.tracking.trace)
        self.ledger = AgentLedger(home, recipe, self.exchange, self.state) if recipe.ledger else None
        self._layers: list[Layer] = [
            TaskLayer(self, self.letters, self.exchange),
            *([LedgerLayer(self, self.ledger)] if self.ledger else []),
            *([EncryptionLayer(self, self.encryption)] if self.encryption else []),
        ]
        self._unsaved_messages: KeptMail | None = None  # merged but not yet persisted
        self._has_journal = False  # whether messages were journaled since the last commit
        if self.founded:
            self.commit()
        self._replay_journal()
        self.begin()

    def begin(self) -> None:
        """Reset the per-message metrics, and rewind the memory to the last committed round."""
        super().begin()
        if self.memory is not None:
            self.memory.rewind(self.state.round)

    def close(self) -> None:
        """Close the episodic memory and the ledger, without committing."""
        if self.memory is not None:
            self.memory.close()
        for layer in self._layers:
            layer.close()

    def adopt(self, adapter: np.ndarray) -> None:
        """Replace the in-memory adapter with FedAvg's global one, float32 [P], and record the `drift` metric.

        Raises AgentError for another strategy, a wrong shape or non-finite values.
        """
        if self.recipe.strategy.name != "fedavg":
            raise self.not_served()
        if adapter.shape != self.state.adapter.shape or not np.isfinite(adapter).all():
            raise AgentError(
                f"the received adapter (shape {adapter.shape}) must be a vector of {self.state.adapter.size} "
                "finite values"
            )
        distance_from_start = float(np.linalg.norm(self.state.adapter - self.initial))
        if distance_from_start:
            self.metrics["drift"] = float(np.linalg.norm(self.state.adapter - adapter)) / distance_from_start
        self.state.adapter = adapter

    def give(self) -> np.ndarray:
        """Return the full adapter, float32 [P], for FedAvg to average. Raises AgentError for other strategies."""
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
        """Merge the received updates (eq. 4) and queue the neighbours' tasks for the next round.

        Rejected messages are counted by reason and do not stop the merge.

        Parameters
        ----------
        mail : the received signed messages, by delivery label
        roster : each agent's did:key, by agent id
        rotations : concatenated key rotations from `seal_rotation`, which authorize changed did:keys
        keep : persist before returning; if False, `train` must follow in the same message and persists instead
        newest : the highest round that an agent can have finished by now; see `Exchange.merge`
        """
        self.admit(roster, rotations, newest)
        if mail:
            self._merge(mail, newest)
            self._unsaved_messages = KeptMail(dict(mail), newest)
        if keep:
            self._persist_merged()

    def _merge(self, mail: Mapping[str, bytes], newest: int | None) -> None:
        """Decrypt and merge received messages in memory, updating the adapter, shared reward and metrics."""
        newest = self.exchange.newest_round(self.state, newest)
        for layer in reversed(self._layers):
            mail = layer.open(mail, newest)
        with self.timed("merge"):
            merged = self.exchange.merge(self.state, mail, newest)
            self.state.adapter = merged.adapter
        for sender, round, reports in merged.rewards:
            self.reward.hear(sender, round, reports)
            for layer in self._layers:
                layer.record_merge(sender, round)
        self.count(merged.metrics)

    def _persist_merged(self) -> None:
        """Persist the merged messages, because the server drops them once this agent has replied.

        Journaling them writes fewer bytes than a commit, and merging them again gives the same result. Task
        messages need a commit: their programs run against a time limit, so opening them again can give
        another result.
        """
        unsaved = self._unsaved_messages
        if unsaved is None:
            return
        if self._has_journal or self.letters.most or unsaved.size > self.state.adapter.nbytes:
            self.commit()
            return
        self.home.keep_mail(unsaved)
        self._unsaved_messages = None
        self._has_journal = True

    def _replay_journal(self) -> None:
        """Merge the messages journaled since the last commit, and note any repaired corruption of the journal."""
        journal, corruption = self.home.kept_mail()
        self.damage = "; ".join(filter(None, (self.damage, corruption)))
        if journal is not None:
            self._merge(journal.mail, journal.newest)
            self._has_journal = True

    def train(self, round: int) -> Report:
        """Train one round, sign its update and commit. Return the report with the messages to send.

        A repeated request returns the stored report.

        Raises
        ------
        AgentError
            The round is older than the agent's last.
        """
        stored_report = self.repeated(round)
        if stored_report is not None:
            self._persist_merged()
            return stored_report
        return self.seal_round(round, self.learn_round(round, self.recipe.learner.steps))

    def learn_round(self, round: int, steps: int, scale: float = 1.0) -> dict[str, float]:
        """Validate if due, train for `steps` steps in memory, and multiply the change by `scale`.

        Return the metrics that Flower averages.
        """
        if is_due_before(self.recipe, round):
            self.policy.set(self.state.adapter)
            self.metrics |= validate_adapter(
                self.policy, self.recipe, round - 1, self.home.folder, list_corrected_prompts(self.recipe)
            )
        if self.exchange.cohort:
            scale *= self.exchange.cohort.compute_scale(self.exchange.list_members(round))
        if self.recipe.gossips:
            scale *= compute_weight(self.recipe, self.number)
        return self._improve(round, steps, scale)

    def copy_state(self) -> State:
        """Return a shallow copy of the state, for `undo_round`."""
        self.exchange.start(self.state.adapter)  # the rule's first start changes its arrays in place
        self.gather()
        return replace(self.state, arrays=dict(self.state.arrays), held=dict(self.state.held))

    def undo_round(self, earlier: State) -> None:
        """Undo `learn_round`, so that `seal_round` would send only the error-feedback residual."""
        self.state.arrays = earlier.arrays
        self._roll_back(earlier)
        self.state.adapter = self.exchange.start(self.state.adapter)
        self.shared = ()
        self.earned = {}
        self.level_scores = {}
        self._attempts = ()
        take_reward_metrics(self.recipe.tasks.skills)

    def seal_round(self, round: int, averaged: dict[str, float]) -> Report:
        """Sign the round's update and commit. Return the report with the metrics `averaged` and the messages."""
        with self.timed("seal"):
            sealed = self.exchange.seal(self.state, round, self._build_reward_reports(round))
            self.state.adapter = sealed.adapter
        self.metrics |= sealed.metrics
        outbox: Messages = sealed.outbox
        for layer in self._layers:
            outbox = layer.seal(outbox, RoundWork(round, self.shared, self.earned, self._attempts))
        self.state.tasks = self.letters.retain(self.state)
        self.state.relay = {}
        return self.finish(round, averaged, self.adapter_digest(), dict(outbox))

    def evaluate(self, round: int) -> Report:
        """Measure greedy held-out accuracy on all skills, export the evaluated adapter and return the report.

        With validation rows, the best adapter so far is evaluated. The scores also enter the ledger, if there is one.
        """
        self.policy.set(self.state.adapter)
        task_metrics, solved = evaluation(
            self.policy,
            self.recipe,
            self.number,
            round,
            self.home.folder,
            list_corrected_prompts(self.recipe),
        )
        evaluated = digest(self.policy.get()).hex() if self.recipe.tasks.validation else self.adapter_digest()
        feedback_metrics = feedback_figures(
            self.recipe, self.policy, self.number, round, self.initial, self.feedback
        )
        self.metrics |= task_metrics | feedback_metrics
        averaged = {"num-examples": float(max(1, len(solved)))}
        if solved:
            averaged["accuracy"] = task_metrics["accuracy/mean"]
            if self.recipe.cohorts.models:
                self.metrics[f"accuracy_cohort/{self.recipe.cohort}"] = task_metrics["accuracy/mean"]
            for layer in self._layers:
                layer.record_evaluation(task_metrics, solved)
        self.trace.evaluated(round, self.state.adapter - self.initial)
        if round == self.recipe.rounds and self._has_journal:
            self.commit()  # so that a finished run's state includes every merged update
        return Report(averaged, self.metrics, evaluated, solved=solved)

    def _improve(self, round: int, steps: int, scale: float) -> dict[str, float]:
        """Train one round and return the metrics that Flower averages. Roll back and retry on non-finite logits.

        The first retry starts from the last commit, without the updates merged since; the second from the
        initial adapter.

        Raises
        ------
        AgentError
            The logits are not finite even with the initial adapter, so the model does not work on this machine.
        """
        for earlier in (self.home.load, lambda: None):
            try:
                return self._learn(round, steps, scale)
            except FloatingPointError as error:
                log(WARNING, "agent %d, round %d: %s; rolling back the adapter", self.number, round, error)
                self.count({f"refused/{Diverged.name}": 1.0})
                self._roll_back(earlier())
        try:
            return self._learn(round, steps, scale)
        except FloatingPointError as error:
            raise AgentError(f"{error}, even with the initial adapter") from None

    def _roll_back(self, earlier: State | None) -> None:
        """Restore the adapter, optimizer and exchange from an earlier state, or from the initial state if None."""
        state = earlier or State(adapter=self.initial)
        prefixes = ("optimizer/", PREFIX, DENSITY, CHECKPOINT_ARRAY, CONTRIBUTIONS_ARRAY)
        retained = {name: array for name, array in self.state.arrays.items() if not name.startswith(prefixes)}
        restored = {name: array for name, array in state.arrays.items() if name.startswith(prefixes)}
        self.state.arrays = retained | restored
        self.state.adapter = state.adapter
        self.state.last_seen = state.last_seen
        self.state.held = state.held
        self.exchange.restore(self.state.arrays)

    def _learn(self, round: int, steps: int, scale: float) -> dict[str, float]:
        """Run local GRPO (eq. 7) on the agent's skills, and return `num-examples` and the mean `reward`.

        It starts from the adapter that the exchange rule chooses. The adapter, optimizer state and metrics are updated
        in memory, and the round's episodes are stored.

        Raises
        ------
        FloatingPointError
            The adapter, or the model's answers with it, are not finite.
        """
        values = {skill: self.reward.value(round, skill) for skill in self.reward.skills}
        shared = {skill: value for skill, value in values.items() if value is not None}
        self.metrics |= {f"reward_shared/{skill}": value for skill, value in shared.items()}
        if share := read_selfplay_share(self.recipe, round, self.home.folder):
            self.metrics["selfplay/share"] = share
        inputs = self.memory, shared, () if self._solutions else waiting(self.state), self.initial
        solutions = self._solutions.draw_solutions(round) if self._solutions else {}
        tasks = recipe_learner(
            self.recipe, self.policy, self.number, *inputs, share=share or 1.0, solutions=solutions
        )
        learner = with_lessons(
            tasks, self.recipe, self.policy, self.number, self.initial, self.feedback, self.key
        )
        if is_private := bool(self.recipe.privacy.epsilon):
            learner = make_private(learner, self.recipe, self.number, self.home.identity, self._run)
        optimizer = self.kept("optimizer/")
        if optimizer:
            learner.load_state(optimizer)
        start = self.exchange.start(self.state.adapter)
        marks = {name: array for name, array in self.state.arrays.items() if name == SPENT}
        origin = self._add_idle_gain(start, marks)
        # Training sees the whole change since the initial adapter. All else sees only the share that is kept.
        kept = np.float32(getattr(self.recipe.learner, "interpolation", 1))
        whole = origin if kept == 1 else self.initial + (origin - self.initial) / kept
        self.policy.set(whole)
        with self.timed("learn"):
            report = learner.improve(round, steps)
        if f"skipped/{LogitsNotFinite.name}" in report.figures:
            raise FloatingPointError("the model's logits are not finite")
        trained = self.policy.get()
        if not np.isfinite(trained).all():
            raise FloatingPointError("the trained adapter is not finite")
        is_whole = scale == kept == 1
        self.state.adapter = trained if is_whole else origin + np.float32(scale) * kept * (trained - whole)
        self.metrics |= self.trace.learnt(round, self.state.adapter - start)
        self.state.arrays |= marks | {f"optimizer/{name}": array for name, array in learner.state().items()}
        if is_private:
            del self.metrics["seconds/learn"]  # it grows with the batch
            self.metrics |= measure_spending(self.recipe, self.home.identity, self._run, steps - report.steps)
            return {"num-examples": 1.0}
        self.record(report)
        self.metrics |= {} if self._solutions else compared(self.state, report.attempts)
        self._store_episodes(report, round)
        if report.verdicts:
            store_verdicts(self.home.folder, report.verdicts, round)
        self.earned = report.earned()
        names = name_reward_cells(self.recipe)
        self.level_scores = average_scores(
            (names[cell], attempt.reward)
            for attempt in report.attempts
            if attempt.task.origin not in ("proposed", "received")
            and (cell := (attempt.task.skill, attempt.task.difficulty)) in names
        )
        self.metrics |= take_reward_metrics(self.recipe.tasks.skills)
        self.shared = report.shared
        self._attempts = report.attempts
        options = self.recipe.learner
        weight = compute_weight(self.recipe, self.number)  # FedAvg averages by `num-examples`
        if not options.prompts:
            return {"num-examples": weight * steps * getattr(options, "supervised", 0)}
        return {
            "num-examples": weight * steps * options.prompts * options.samples,
            "reward": report.reward,
        }

    def _add_idle_gain(self, start: np.ndarray, marks: dict[str, np.ndarray]) -> np.ndarray:
        """Return `start` plus any unused adapter change from idle self-play after this run or its predecessor.

        The change becomes part of the round's update. It is marked as used in `marks`, which the caller must commit.
        """
        if self.recipe.strategy.name == "isolated" or self.recipe.privacy.epsilon:  # the gain has no noise
            return start
        runs = [self._run, "" if self.state.round else self.recipe.adapter.earlier_run]
        gain = take_gain(self.home.identity, runs, marks)
        if gain is None or gain.shape != start.shape:
            return start
        self.metrics["idle_gain"] = float(np.linalg.norm(gain))
        return np.asarray(start + gain)

    def _build_reward_reports(self, round: int) -> list[RewardReport]:
        """Return the round's mean rewards by skill and level to send, and add them to the local shared reward.

        Without a shared reward there are none, which saves bytes. Under the `tree` rule they are added only later, with
        the round's sum.
        """
        if not self.recipe.reports_rewards:
            return []
        reports = [RewardReport(skill, mean, count) for skill, (mean, count) in self.earned.items()]
        levels = [RewardReport(name, mean, count) for name, (mean, count) in self.level_scores.items()]
        reports += sorted(levels, key=lambda level: -level.count)[: MAX_REPORTS - len(reports)]
        if not self.recipe.aggregates:  # a result includes them
            self.reward.hear(self.number, round, reports)
        return reports

    def _store_episodes(self, report: LearnReport, round: int) -> None:
        """Store the round's episodes in the memory M_i, if any, in one transaction, and record their metrics.

        This precedes the commit; `begin` rewinds the episodes if the process is killed in between.
        """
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
        """Copy the arrays of the exchange and the shared reward into the state."""
        self.state.arrays |= self.exchange.arrays()
        if self.recipe.reports_rewards:
            self.state.arrays |= {f"reward/{name}": array for name, array in self.reward.state().items()}

    def commit(self) -> None:
        """Persist the whole state, including the exchange and the shared reward, and clear the message journal.

        The ledger then appends the round's record.
        """
        self.gather()
        super().commit()
        self._unsaved_messages = None
        self._has_journal = False
        for layer in self._layers:
            layer.record_commit()
