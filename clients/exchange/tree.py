"""The exchange of the `tree` rule: contribute an update, sum others' as a relay, and merge each round's result."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property

import numpy as np

from clients.exchange.authors import authors, replaced
from clients.exchange.exchange import Exchange, Outcome
from clients.home.state_file import State
from clients.protocol.addressing import CONTRIBUTION
from symphony_fl.config.exchange import TreeOptions
from symphony_fl.exchange.aggregation.sums import Sum, SumFormat, average_rewards, average_values
from symphony_fl.exchange.aggregation.tree import Tree
from symphony_fl.exchange.messages.bundle import pack_bundle, unpack_bundle
from symphony_fl.exchange.messages.header import RewardReport
from symphony_fl.exchange.rules.rule import Received
from symphony_fl.exchange.rules.tree_sum import TreeSum
from symphony_fl.refusals import Misdirected, Refusal, Replayed, TooMany

CONTRIBUTIONS_ARRAY = "contributions"
SENT = "sent"
ACKNOWLEDGED = "acknowledged"
RETURNED = "returned"


class TreeExchange(Exchange):
    """An exchange with one result per round.

    Attributes
    ----------
    contributions : by round, the status and message of each recent own update. A returned one is in the residual.
    """

    rule: TreeSum

    @cached_property
    def format(self) -> SumFormat:
        """The encoder and verifier of this run's signed sums."""
        return SumFormat(self.session, self.recipe.agents)

    def build_tree(self, round: int) -> Tree:
        """Build the round's aggregation tree, whose relays rotate from round to round."""
        options = self.recipe.exchange.rule
        assert isinstance(options, TreeOptions)
        return Tree(self.recipe.agents, options.fan_in, round)

    def restore(self, arrays: Mapping[str, np.ndarray]) -> None:
        """Restore the exchange and the agent's stored contributions from the result of `arrays`."""
        super().restore(arrays)
        self.contributions: dict[int, tuple[str, bytes]] = {}
        if CONTRIBUTIONS_ARRAY in arrays:
            stored = unpack_bundle(arrays[CONTRIBUTIONS_ARRAY].tobytes(), self.rule.seen.window)
            for label, data in stored.items():
                round, _, status = label.partition("/")
                self.contributions[int(round)] = status, data

    def arrays(self) -> dict[str, np.ndarray]:
        """Return the state to persist, including the agent's contribution to each recent round."""
        stored = {f"{round}/{status}": data for round, (status, data) in self.contributions.items()}
        return super().arrays() | {CONTRIBUTIONS_ARRAY: np.frombuffer(pack_bundle(stored), np.uint8)}

    def seal(self, state: State, round: int, rewards: Sequence[RewardReport] = ()) -> Outcome:
        """Sign the round's update as an input to the tree's sum, addressed to no neighbour.

        Earlier updates that no result included first return to the error-feedback residual, and so are sent again.
        """
        for earlier, (status, _) in list(self.contributions.items()):
            if status == SENT:
                self._set_status(earlier, RETURNED)
            if earlier <= round - self.rule.seen.window:
                del self.contributions[earlier]
        offer = self.bounds.kept(self.rule.offer(state.adapter), round)
        indices = self.selection.select(offer.score, round)
        values = offer.values[indices]
        data, decoded = self.format.seal(self.key, round, [self.number], indices, values, rewards)
        adapter = self.rule.record(state.adapter, indices, decoded, round)
        self.contributions[round] = SENT, data
        metrics = self._measure_update(indices, data)
        if self.hostile is not None:
            if (corrupted := self.hostile.corrupt(values, round)) is None:
                return Outcome(adapter, metrics)
            data, _ = self.format.seal(self.key, round, [self.number], indices, corrupted, rewards)
        return Outcome(adapter, metrics, {CONTRIBUTION: data})

    def open_input(self, state: State, data: bytes, max_round: int) -> Sum:
        """Verify and decode an update or a partial sum. Raises Refusal, also if it exceeds its author's subtree.

        `data` is the signed message, and `max_round` the highest round to accept.
        """
        message = self._open(state, data, max_round)
        if message.is_result:
            raise Misdirected("a result cannot be summed again")
        tree = self.build_tree(message.update.round)
        if not all(tree.covers(message.author, agent) for agent in message.contributors):
            raise TooMany(f"agent {message.author} claims contributors outside its subtree")
        return message

    def combine(
        self, state: State, round: int, inputs: Iterable[bytes], *, is_result: bool
    ) -> tuple[bytes | None, dict[str, float]]:
        """Return the signed, clipped mean over the valid inputs' contributors, or None, and the rejection counts.

        Inputs of other rounds or with overlapping contributors are skipped. `is_result` marks the root's final sum.
        """
        counts: Counter[str] = Counter()
        opened: list[Sum] = []
        for data in inputs:
            try:
                opened.append(self.open_input(state, data, round))
            except Refusal as error:
                counts[f"refused/{error.name}"] += 1
        tree = self.build_tree(round)
        accepted = []
        contributors: set[int] = set()
        for message in sorted(opened, key=lambda one: tree.locate(one.author)):
            if message.update.round != round or contributors & message.contributors:
                counts["duplicates"] += 1
                continue
            accepted.append(message)
            contributors |= message.contributors
        if not accepted:
            return None, dict(counts)
        updates = [message.update for message in accepted]
        values = average_values([one.values for one in updates], [len(one.contributors) for one in accepted])
        if self.hostile is not None:  # its own update is among the inputs, so it is corrupted twice
            if (corrupted := self.hostile.corrupt(values, round)) is None:
                return None, dict(counts)
            values = corrupted
        limit = np.float32(self.bounds.largest(round))
        rewards = average_rewards(report for update in updates for report in update.rewards)
        data, _ = self.format.seal(
            self.key,
            round,
            contributors,
            updates[0].indices,
            values.clip(-limit, limit),
            rewards,
            is_result=is_result,
        )
        return data, dict(counts)

    def merge(self, state: State, mail: Mapping[str, bytes], newest: int | None = None) -> Outcome:
        """Verify the roots' final sums and merge them into `state.adapter`. Others are counted as rejections."""
        counts: Counter[str] = Counter(merged=0)
        rewards = []
        for data in mail.values():
            try:
                result = self._open(state, data, self.newest_round(state, newest))
                if not result.is_result:
                    raise Misdirected("a partial sum cannot be merged")
                self._merge_result(state, result, data)
            except Refusal as error:
                counts["duplicates" if isinstance(error, Replayed) else f"refused/{error.name}"] += 1
                continue
            counts["merged"] += len(result.contributors)
            # The rewards are the network's mean already, so all results count as one reporter's.
            rewards.append((self.number, result.update.round, result.update.rewards))
        return Outcome(state.adapter, dict(counts), rewards=rewards)

    def _merge_result(self, state: State, result: Sum, data: bytes) -> None:
        """Merge a round's final sum into `state.adapter`. Raises Replayed if the round already has one.

        `data`, the signed message that `result` was decoded from, is for subclasses that store it.
        """
        if not self.rule.seen.is_new(0, result.update.round):
            raise Replayed(f"round {result.update.round} already has a result")
        self._apply(state, result, sender=0)

    def _apply(self, state: State, result: Sum, sender: int) -> None:
        """Merge a final sum into `state.adapter`, and mark the agent's own update as acknowledged if it is included."""
        update = result.update
        total = update.values * np.float32(len(result.contributors))
        received = Received(sender, 0.0, update.round, update.indices, total)
        state.adapter = self.rule.merge(state.adapter, [received], state.round)
        if self.number in result.contributors:
            self._set_status(update.round, ACKNOWLEDGED)

    def _open(self, state: State, data: bytes, max_round: int) -> Sum:
        """Verify a sum's signature, round and magnitude, and decode it. Raises Refusal."""
        message = self.format.open(data, authors(state), max_round, replaced(state))
        self.bounds.check(message.update)
        return message

    def _set_status(self, round: int, status: str) -> None:
        """Set the status of the agent's update of `round`; it is in the error-feedback residual while `RETURNED`."""
        if round not in self.contributions:
            return
        before, data = self.contributions[round]
        if (before == RETURNED) != (status == RETURNED):
            indices, values = self.format.read_values(data)
            self.rule.add_to_residual(indices, values if status == RETURNED else -values)
        self.contributions[round] = status, data
