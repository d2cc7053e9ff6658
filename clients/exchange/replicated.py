"""The exchange of autonomous runs: a shared state that is a function of a checkpoint and a set of signed updates.

Agents with the same checkpoint and the same set have the same state to the bit, in whatever order the updates arrived.
With a window of W rounds, an agent stores the updates of up to 3 W rounds after its checkpoint, and folds the oldest W
into the checkpoint when the network is 2 W ahead of it. An update can therefore be at least W rounds late.

A round's updates are averaged over that round's members, so the state also depends on the membership schedule.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

import numpy as np

from clients.exchange.authors import authors, replaced
from clients.exchange.exchange import Exchange, Outcome
from clients.home.state_file import State
from symphony_fl.exchange.fixed_point import UNIT
from symphony_fl.exchange.messages.envelope import is_foreign, open_envelope, read_again, read_header, said_by
from symphony_fl.exchange.messages.header import RewardReport
from symphony_fl.exchange.messages.session import Expectation
from symphony_fl.exchange.replication.checkpoint import TOTAL, Checkpoint
from symphony_fl.exchange.replication.packets import BlobId, hash_blob
from symphony_fl.exchange.replication.records import Schedule
from symphony_fl.exchange.replication.updates import add_update, format_key, parse_updates, select_unambiguous
from symphony_fl.exchange.rules.epidemic import Epidemic
from symphony_fl.exchange.rules.rule import Received
from symphony_fl.identity.signatures import Signers
from symphony_fl.refusals import Equivocation, FromTheFuture, Refusal, Revoked, TooLarge, TooStale

CHECKPOINT_ARRAY = "checkpoint"
SCHEDULE_ARRAY = "schedule"  # int64 [n, 3]: number, first round, and first round that no longer counts
_PRIVATE = ("anchor", "start", "begun", "residual")  # the rule's arrays that updates do not determine


class ReplicatedExchange(Exchange):
    """An `epidemic` exchange whose updates are stored in `State.held` and spread by a `Replicator`."""

    rule: Epidemic

    @property
    def span(self) -> int:
        """Number of rounds after the checkpoint of which updates are accepted."""
        return self.rule.seen.window

    @property
    def max_update_bytes(self) -> int:
        return self.session.max_bytes

    def restore(self, arrays: Mapping[str, np.ndarray]) -> None:
        """Restore the exchange, its checkpoint and the membership schedule from the result of `arrays`."""
        super().restore(arrays)
        data = arrays[CHECKPOINT_ARRAY].tobytes() if CHECKPOINT_ARRAY in arrays else b""
        self.checkpoint = Checkpoint.parse(data, self.layout.size) if data else Checkpoint()
        tenures = arrays[SCHEDULE_ARRAY].tolist() if SCHEDULE_ARRAY in arrays else []
        self.schedule = Schedule(self.recipe.agents, {member: (first, end) for member, first, end in tenures})
        self._weigh_rounds(self.rule)

    def arrays(self) -> dict[str, np.ndarray]:
        """Return the state to persist, including the checkpoint and the membership schedule."""
        tenures = [(member, *tenure) for member, tenure in self.schedule.tenures.items()]
        return super().arrays() | {
            CHECKPOINT_ARRAY: np.frombuffer(self.checkpoint.data[:], np.uint8),
            SCHEDULE_ARRAY: np.array(tenures, np.int64).reshape(-1, 3),
        }

    def reschedule(self, state: State, schedule: Schedule) -> None:
        """Replace the membership schedule and recompute the adapter. Rounds in the checkpoint stay as they are."""
        self.schedule = schedule
        self._rebuild(state)

    def list_members(self, round: int) -> Sequence[int]:
        return [agent for agent in range(self.recipe.capacity) if self.schedule.counts(agent, round)]

    def list_removed(self) -> Collection[int]:
        return self.schedule.removed

    def newest_round(self, state: State, newest: int | None = None) -> int:
        """Return the highest accepted round: `span` after the checkpoint, at most the last. Ignores its arguments."""
        return min(self.checkpoint.info.round + self.span, self.last_round)

    def seal(self, state: State, round: int, rewards: Sequence[RewardReport] = ()) -> Outcome:
        """Sign the round's update as `Exchange.seal` does, and store it in `state.held` for replication."""
        sealed = super().seal(state, round, rewards)
        for data in sealed.outbox.values():
            store_update(state, BlobId(said_by(data)[1], self.number, hash_blob(data)), data)
        if self.hostile is not None:  # its rule recorded the honest update
            self._rebuild(state)
            return replace(sealed, adapter=state.adapter)
        return sealed

    def merge(self, state: State, mail: Mapping[str, bytes], newest: int | None = None) -> Outcome:
        """Verify and store new updates in any order, and merge them into `state.adapter`. `newest` is ignored.

        Duplicates and rejections are counted in the metrics. Two updates of one author for one round cancel each other.
        """
        agent_ids = authors(state)
        expected = Expectation(
            self.session,
            Signers(agent_ids),
            max_round=self.newest_round(state),
            mixed=self.mixed,
            replaced=replaced(state),
        )
        counts: Counter[str] = Counter()
        received = []
        rewards = []
        for data in mail.values():
            try:
                update = open_envelope(data, expected)
                self.bounds.check(update)
                if update.round <= self.checkpoint.info.round:
                    raise TooStale(f"round {update.round} is already part of the checkpoint")
                blob = BlobId(update.round, agent_ids[update.sender], hash_blob(data))
                self._check_tenure(blob.author, blob.round)
                if format_key(blob) in state.held:
                    counts["duplicates"] += 1
                    continue
                if not store_update(state, blob, data):
                    raise Equivocation(f"agent {blob.author} signed two updates for round {blob.round}")
            except Refusal as error:
                counts[f"refused/{error.name}"] += 1
                continue
            if self.cohort:
                self.cohort.observe(blob.author, is_foreign=update.is_foreign)
            if update.is_foreign:
                counts["unlike"] += 1
            else:
                received.append(Received(blob.author, 0.0, blob.round, update.indices, update.values))
            rewards.append((blob.author, blob.round, update.rewards))
        state.adapter = self.rule.merge(state.adapter, received, state.round)
        if counts[f"refused/{Equivocation.name}"]:
            self._rebuild(state)
        return Outcome(state.adapter, {**counts, "merged": len(received)}, rewards=rewards)

    def fold(self, state: State, rounds: int) -> None:
        """Move the updates of the oldest `rounds` rounds into the checkpoint."""
        last = self.checkpoint.info.round + rounds
        rule, updates = self._replay(state, last)
        rule.close_rounds(last + 1)
        self.checkpoint = self.checkpoint.extend(last, updates, rule.state)
        self._rebuild(state)

    def adopt(self, state: State, checkpoint: Checkpoint) -> None:
        """Replace the checkpoint with the network's, and recompute `state.adapter` from it and the later updates.

        Raises FromTheFuture or TooLarge if training cannot have produced it.
        """
        rounds = checkpoint.info.round
        total = checkpoint.read_arrays().get(TOTAL, np.zeros(1))
        if rounds > self.last_round:
            raise FromTheFuture(
                f"the checkpoint is for round {rounds}, but the last round is {self.last_round}"
            )
        limit = self.recipe.agents * rounds * self.bounds.largest(0)
        if max(-float(total.min()), float(total.max())) * UNIT > 1.01 * limit:
            raise TooLarge(
                f"a parameter of the checkpoint exceeds {limit:.3g}, the limit after {rounds} rounds"
            )
        self.checkpoint = checkpoint
        self._rebuild(state)

    def _rebuild(self, state: State) -> None:
        """Drop the stored updates outside the span or of non-members, and recompute the rule and `state.adapter`."""
        first = self.checkpoint.info.round
        last = self.newest_round(state)
        state.held = {
            format_key(blob): data
            for blob, data in list_updates(state).items()
            if first < blob.round <= last and self.schedule.counts(blob.author, blob.round)
        }
        self.rule, _ = self._replay(state, last)
        state.adapter = self.rule.merge(self.initial, [], state.round)

    def _replay(self, state: State, last: int) -> tuple[Epidemic, int]:
        """Return a new rule with the checkpoint and the stored updates up to round `last`, and the update count."""
        rule = self.new_rule()
        assert isinstance(rule, Epidemic)
        self._weigh_rounds(rule)
        current = self.rule.state
        arrays = self.checkpoint.read_arrays() | {name: current[name] for name in _PRIVATE}
        rule.load_state({name: arrays.get(name, array) for name, array in rule.state.items()})
        stored = list_updates(state)
        counted = [blob for blob in self._select_counted(stored) if blob.round <= last]
        updates = (
            Received(blob.author, 0.0, blob.round, *self._read_update(stored[blob])) for blob in counted
        )
        rule.merge(self.initial, updates, state.round)
        return rule, len(counted)

    def _select_counted(self, stored: Mapping[BlobId, bytes]) -> Iterable[BlobId]:
        """Select the cohort's stored updates that are their author's only one in their round, ordered by round."""
        blobs = select_unambiguous(stored)
        return [
            blob for blob in blobs if not (self.mixed and is_foreign(read_header(stored[blob]), self.session))
        ]

    def _weigh_rounds(self, rule: Epidemic) -> None:
        """Make the rule average each round's updates over that round's number of members."""
        if cohort := self.cohort:
            rule.weigh_rounds(lambda round: cohort.count_planned(self.list_members(round)))
        else:
            rule.weigh_rounds(self.schedule.count_members)

    def _check_tenure(self, author: int, round: int) -> None:
        """Raise Revoked unless `author` is a member of the run in `round`."""
        if not self.schedule.counts(author, round):
            raise Revoked(f"agent {author} is not a member in round {round}")

    def _read_update(self, data: bytes) -> tuple[np.ndarray, np.ndarray]:
        """Decode an already verified update's envelope to (coordinate indices, values)."""
        return read_again(data, self.session)


def list_updates(state: State) -> dict[BlobId, bytes]:
    """Return the stored updates by identifier."""
    return parse_updates(state.held)


def store_update(state: State, blob: BlobId, data: bytes) -> bool:
    """Store the signed update `data` under the id `blob`; return False if its author signed another for that round."""
    return add_update(state.held, blob, data)
