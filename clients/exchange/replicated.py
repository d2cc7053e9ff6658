"""The exchange of autonomous runs: a shared state that is a function of a checkpoint and a set of signed updates.

Agents with the same checkpoint and the same set have the same state to the bit, in whatever order the updates arrived.
With a window of W rounds, an agent stores the updates of up to 3 W rounds after its checkpoint, and folds the oldest W
into the checkpoint when the network is 2 W ahead of it. An update can therefore be at least W rounds late.

Two different updates of one author for one round are both stored and forwarded, and neither counts.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

import numpy as np

from clients.exchange.authors import authors, replaced
from clients.exchange.exchange import Exchange, Outcome
from clients.home.state_file import State
from symphony_fl.exchange.fixed_point import UNIT
from symphony_fl.exchange.messages.envelope import open_envelope, read_again, said_by
from symphony_fl.exchange.messages.header import RewardReport
from symphony_fl.exchange.messages.session import Expectation
from symphony_fl.exchange.replication.checkpoint import TOTAL, Checkpoint
from symphony_fl.exchange.replication.packets import BlobId, hash_blob
from symphony_fl.exchange.rules.epidemic import Epidemic
from symphony_fl.exchange.rules.rule import Received
from symphony_fl.identity.signatures import Signers
from symphony_fl.refusals import Equivocation, FromTheFuture, Refusal, TooLarge, TooStale

CHECKPOINT_ARRAY = "checkpoint"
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
        super().restore(arrays)
        data = arrays[CHECKPOINT_ARRAY].tobytes() if CHECKPOINT_ARRAY in arrays else b""
        self.checkpoint = Checkpoint.parse(data, self.layout.size) if data else Checkpoint()

    def arrays(self) -> dict[str, np.ndarray]:
        return super().arrays() | {CHECKPOINT_ARRAY: np.frombuffer(self.checkpoint.data, np.uint8)}

    def newest_round(self, state: State, newest: int | None = None) -> int:
        return min(self.checkpoint.info.round + self.span, self.last_round)

    def seal(self, state: State, round: int, rewards: Sequence[RewardReport] = ()) -> Outcome:
        sealed = super().seal(state, round, rewards)
        for data in sealed.outbox.values():
            store_update(state, BlobId(said_by(data)[1], self.number, hash_blob(data)), data)
        if self.hostile is not None:  # its rule recorded the honest update
            self._rebuild(state)
            return replace(sealed, adapter=state.adapter)
        return sealed

    def merge(self, state: State, mail: Mapping[str, bytes], newest: int | None = None) -> Outcome:
        agent_ids = authors(state)
        expected = Expectation(
            self.session, Signers(agent_ids), max_round=self.newest_round(state), replaced=replaced(state)
        )
        counts: Counter[str] = Counter()
        received, rewards = [], []
        for data in mail.values():
            try:
                update = open_envelope(data, expected)
                self.bounds.check(update)
                if update.round <= self.checkpoint.info.round:
                    raise TooStale(f"round {update.round} is already part of the checkpoint")
                blob = BlobId(update.round, agent_ids[update.sender], hash_blob(data))
                if _format_key(blob) in state.held:
                    counts["duplicates"] += 1
                    continue
                if not store_update(state, blob, data):
                    raise Equivocation(f"agent {blob.author} signed two updates for round {blob.round}")
            except Refusal as error:
                counts[f"refused/{error.name}"] += 1
                continue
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
        """Replace the checkpoint with the network's. Raises Refusal if training cannot have produced it."""
        assert self.topology is not None
        rounds, total = checkpoint.info.round, checkpoint.read_arrays().get(TOTAL, np.zeros(1))
        if rounds > self.last_round:
            raise FromTheFuture(
                f"the checkpoint is for round {rounds}, but the last round is {self.last_round}"
            )
        limit = self.topology.agents * rounds * self.bounds.largest(0)
        if max(-float(total.min()), float(total.max())) * UNIT > 1.01 * limit:
            raise TooLarge(
                f"a parameter of the checkpoint exceeds {limit:.3g}, the limit after {rounds} rounds"
            )
        self.checkpoint = checkpoint
        self._rebuild(state)

    def _rebuild(self, state: State) -> None:
        """Drop the updates outside the span, and recompute the shared state."""
        first, last = self.checkpoint.info.round, self.newest_round(state)
        state.held = {
            _format_key(blob): data
            for blob, data in list_updates(state).items()
            if first < blob.round <= last
        }
        self.rule, _ = self._replay(state, last)
        state.adapter = self.rule.merge(self.initial, [], state.round)

    def _replay(self, state: State, last: int) -> tuple[Epidemic, int]:
        """Return a rule that holds the checkpoint and the updates up to round `last`, and their number."""
        rule = self.new_rule()
        assert isinstance(rule, Epidemic)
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
        """Return the stored updates that count, ordered by round."""
        variants = Counter(blob[:2] for blob in stored)
        return [blob for blob in sorted(stored) if variants[blob[:2]] == 1]

    def _read_update(self, data: bytes) -> tuple[np.ndarray, np.ndarray]:
        return read_again(data, self.session)


def list_updates(state: State) -> dict[BlobId, bytes]:
    """Return the stored updates by identifier."""
    parts = ((name.split("/"), data) for name, data in state.held.items())
    return {
        BlobId(int(round), int(author), bytes.fromhex(digest)): data
        for (round, author, digest), data in parts
    }


def _format_key(blob: BlobId) -> str:
    return f"{blob.round}/{blob.author}/{blob.digest.hex()}"


def store_update(state: State, blob: BlobId, data: bytes) -> bool:
    """Store an update; return False if its author signed another for that round. The two lowest digests stay."""
    state.held[_format_key(blob)] = data
    prefix = f"{blob.round}/{blob.author}/"
    variants = sorted(name for name in state.held if name.startswith(prefix))
    for name in variants[2:]:
        del state.held[name]
    return len(variants) == 1
