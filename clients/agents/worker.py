"""A rollout worker of `centralized`: it receives and relays weights, and samples its parts (sections 6.2, 6.3)."""

from __future__ import annotations

from collections.abc import Mapping

from clients.agents.rollout_agent import RolloutAgent
from clients.home.home import Home
from clients.protocol.addressing import label_for
from clients.protocol.report import AgentError, Report
from symphony_fl.build.centralized import TRAINER, hands_on, parts_of, rollout_seed
from symphony_fl.config.options import Recipe
from symphony_fl.exchange.broadcast import Subscriber
from symphony_fl.exchange.messages.rollouts import Rollouts, seal_rollouts
from symphony_fl.learning.rl.rollouts import flat_completions
from symphony_fl.refusals import Refusal, UnknownSender, WrongCopy

BROADCAST = "broadcast/"  # prefix of the subscriber's arrays


class Worker(RolloutAgent):
    """A worker that only samples. Its stored adapter is the policy that it generates with."""

    def __init__(self, home: Home, number: int, recipe: Recipe, run: str) -> None:
        super().__init__(home, number, recipe, run)
        options = recipe.centralized
        self.broadcast = Subscriber(self.session, self.copy, options.chunk, recipe.rounds)
        subscriber_state = self.kept(BROADCAST)
        if subscriber_state:
            self.broadcast.load(subscriber_state)

    def merge(
        self, mail: Mapping[str, bytes], roster: dict[int, str], rotations: bytes = b"", *, keep: bool = True
    ) -> None:
        """Receive chunks of weights. New ones are forwarded with the next step's rollouts.

        They are committed only with that step, because unacknowledged messages are delivered again.
        Each message is signed by the trainer. `roster` and `rotations` are passed to `admit`. `keep` is ignored.
        """
        self.admit(roster, rotations)
        relaying = hands_on(self.number, self.recipe.agents, self.recipe.centralized.fanout)
        for data in mail.values():
            try:
                self.broadcast.take(data, self._get_trainer_did())
            except Refusal as error:
                self.refused(error)
                continue
            if relaying:
                self.state.relay[label_for(len(self.state.relay))] = data

    def train(self, round: int) -> Report:
        """Apply the due weights, sample this worker's parts of step `round` and commit. Nothing is trained.

        The report's outbox holds the signed rollouts and the weights to forward. A repeated request returns the stored
        report.

        Raises
        ------
        AgentError
            The step is older than the worker's last.
        """
        stored_report = self.repeated(round)
        if stored_report is not None:
            self._commit_weights()  # weights that came with this message are not delivered again
            return stored_report
        options = self.recipe.centralized
        with self.timed("merge"):
            mismatches = self.broadcast.advance(
                round - 1 - options.lag, self.state.roster.get(str(TRAINER), "")
            )
        if mismatches:
            self.refused(WrongCopy(), mismatches)
        copy = self.broadcast.copy
        self.policy.set(copy.policy)
        self.state.adapter = copy.policy
        outbox = dict(self.state.relay)
        tokens = 0
        with self.timed("generate"):
            for part in parts_of(self.number, self.recipe.agents, options.parts):
                data, count = self._sample(round, part, copy.version)
                outbox[label_for(len(outbox), [TRAINER])] = data
                tokens += count
        self.state.relay = {}
        self.keep(BROADCAST, self.broadcast.arrays())
        self.metrics |= {"version": float(copy.version), "tokens": float(tokens)}
        return self.finish(round, {"num-examples": float(tokens)}, self.adapter_digest(), outbox)

    def evaluate(self, round: int) -> Report:
        """Raise AgentError, because workers are never evaluated."""
        raise AgentError("cannot evaluate a rollout worker; evaluate the trainer instead")

    def _commit_weights(self) -> None:
        """Persist the agent's state, with the weights received from the trainer."""
        self.keep(BROADCAST, self.broadcast.arrays())
        self.commit()

    def _sample(self, step: int, part: int, version: int) -> tuple[bytes, int]:
        """Sample one part of a step with policy `version`, and return the signed rollouts and their token count."""
        seed = rollout_seed(self.recipe.seed, step, part)
        sampled = self.learner.sample(self.part(step, part), seed)
        lengths, ids, logprobs = flat_completions(sampled.rollout)
        rollouts = Rollouts(step, part, version, sampled.policy, lengths, ids, logprobs)
        return seal_rollouts(self.form, self.key, rollouts), ids.size

    def _get_trainer_did(self) -> str:
        """Return the trainer's did:key. Raises UnknownSender if the roster lacks it."""
        did = self.state.roster.get(str(TRAINER))
        if did is None:
            raise UnknownSender("no trainer is known yet")
        return did
