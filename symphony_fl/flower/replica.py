"""A peer's copy of the shared model: a function of a checkpoint and a set of signed updates.

    weights = initial weights + step size * sum over rounds of the example-weighted mean of the round's updates

Each term is rounded to the grid of `fixed_point.py`, so peers with the same set hold the same bits, in whatever order
the updates arrived. A late update changes its round's mean. Buffers are the weighted mean of the newest round.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping

import numpy as np
from flwr.app import ArrayRecord

from symphony_fl.exchange.fixed_point import UNIT, to_grid
from symphony_fl.exchange.messages.envelope import read_header
from symphony_fl.exchange.messages.session import Update
from symphony_fl.exchange.replication.checkpoint import TOTAL, Checkpoint
from symphony_fl.exchange.replication.packets import BlobId, hash_blob
from symphony_fl.exchange.replication.records import Schedule
from symphony_fl.exchange.replication.updates import add_update, format_key, parse_updates, select_unambiguous
from symphony_fl.flower.arrays import Model, ModelFormat
from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.peer import GossipClient, PeerState
from symphony_fl.flower.protocol import Packet, Setup, decode_value, encode_value
from symphony_fl.flower.terms import RunTerms
from symphony_fl.identity.did_key import did_from_public_key
from symphony_fl.mesh.pace import FAILED, UNSAMPLED
from symphony_fl.refusals import Malformed, Refusal, Revoked, TooStale, UnknownSender

MIN_WINDOW = 5  # rounds by which an update may be late; a peer stores up to three times as many

Signed = tuple[int, Packet]
"""An update as it is stored and replicated: its round, which the envelope confirms, and its packet."""


class Replica:
    """The stored updates of one peer, and the model that they lead to.

    Attributes
    ----------
    stored : the updates after the checkpoint, by `format_key`
    keys : the members' did:keys by number
    """

    def __init__(self, terms: RunTerms, run: bytes, key: bytes, initial: Model) -> None:
        self.terms, self.initial, self.format = terms, initial, ModelFormat(terms.arrays)
        self.window = max(MIN_WINDOW, terms.settings.window)
        self.stored: dict[str, bytes] = {}
        self.keys: dict[int, str] = {}
        self.schedule = Schedule(1)
        self._state = PeerState(Setup(run, terms.settings.model_dump_json(), terms.arrays), b"", key, 0, b"")
        self._reader = GossipClient(self._state, {"weights": initial.weights})
        self.load_checkpoint(Checkpoint())

    @property
    def max_update_bytes(self) -> int:
        """The size limit of one serialized update, in bytes."""
        return self._reader.max_packet_bytes

    def merge(self, messages: Iterable[bytes]) -> Counter[str]:
        """Verify serialized updates and add them to `stored`. Return the counts of rejections as metrics, by reason."""
        rejections: Counter[str] = Counter()
        numbers = {did: agent_id for agent_id, did in self.keys.items()}
        for data in messages:
            try:
                round, packet = self._decode(data)
                author = numbers.get(did_from_public_key(packet.public_key))
                if author is None:
                    raise UnknownSender("the update is not signed by a member")
                if not self.schedule.counts(author, round):
                    raise Revoked(f"its author is not a member in round {round}")
                if not self._is_in_span(round):
                    raise TooStale(f"round {round} is outside the stored rounds")
                self._open(round, packet)
                add_update(self.stored, BlobId(round, author, hash_blob(data)), data)
            except Refusal as error:
                rejections[f"refused/{error.name}"] += 1
        return rejections

    def read_stamp(self, data: bytes) -> int:
        """Return a stored update's stamp (`mesh/pace.py`). One without examples does not count as trained."""
        packet = self._decode(data)[1]
        stamp = read_header(packet.envelope).heard
        return stamp if packet.examples or stamp == FAILED else UNSAMPLED

    def is_unchanged(self) -> bool:
        """Return whether all updates together leave the initial weights as they are."""
        self._update_total(self._group_rounds())
        return not self._total.any()

    def build_client(self, round: int, residual: np.ndarray | None = None) -> GossipClient:
        """Return a client with the shared model of the rounds before `round`, ready to sign an update for `round`.

        `residual` is this peer's error feedback from its previous round.
        """
        rounds = {earlier: updates for earlier, updates in self._group_rounds().items() if earlier < round}
        self._update_total(rounds)
        change = self._total * (UNIT * (self.terms.settings.step_size or 1.0))
        arrays = {"weights": (self.initial.weights + change).astype(np.float32)}
        if residual is not None:
            arrays["residual"] = residual
        recent = [earlier for earlier in rounds if earlier >= round - self.terms.settings.window]
        reports = [
            (earlier, report.mean, packet.examples)
            for earlier in (recent if self.terms.settings.shared_metric else ())
            for _, packet in rounds[earlier]
            for report in self._open(earlier, packet)[0].rewards[:1]
        ]
        state = self._state._replace(
            merged=round - 1, buffers=self._average_buffers(rounds), reports=tuple(reports)
        )
        return GossipClient(state, arrays)

    def build_arrays(self, round: int) -> ArrayRecord:
        """Return the model after `round` in the app's format."""
        return self.format.build_record(self.build_client(round + 1).model)

    def fold(self, rounds: int) -> None:
        """Move the updates of the oldest `rounds` rounds into the checkpoint."""
        last, total, count = self.checkpoint.info.round + rounds, self._read_checkpoint_total(), 0
        for round, updates in self._group_rounds().items():
            if round <= last:
                self._add_round(total, updates, 1)
                count += len(updates)
        self.load_checkpoint(self.checkpoint.extend(last, count, {TOTAL: total}))

    def load_checkpoint(self, checkpoint: Checkpoint) -> None:
        """Replace the checkpoint, and drop the stored updates outside the span of rounds that follows it."""
        self.checkpoint = checkpoint
        self._total = self._read_checkpoint_total()
        self._summed: dict[int, list[Signed]] = {}  # the updates that are in the total, by round
        self.reschedule(self.schedule)

    def reschedule(self, schedule: Schedule) -> None:
        """Replace the membership schedule, and drop stored updates of non-members or outside the span of rounds."""
        self.schedule = schedule
        self.stored = {
            format_key(blob): data
            for blob, data in parse_updates(self.stored).items()
            if self._is_in_span(blob.round) and schedule.counts(blob.author, blob.round)
        }

    def _is_in_span(self, round: int) -> bool:
        """Return whether a round is among the `3 * window` after the checkpoint, and within the run."""
        first = self.checkpoint.info.round
        return first < round <= min(first + 3 * self.window, self.terms.num_rounds)

    def _read_checkpoint_total(self) -> np.ndarray:
        """Return a copy of the checkpoint's fixed-point sum of updates, int64 [P]; zeros for an empty checkpoint."""
        return np.array(self.checkpoint.read_arrays().get(TOTAL, np.zeros(self.format.layout.size)), np.int64)

    def _group_rounds(self) -> dict[int, list[Signed]]:
        """Return the stored updates by round, sorted by author, without those that conflict or have no examples."""
        blobs, rounds = parse_updates(self.stored), defaultdict(list)
        for blob in select_unambiguous(blobs):
            if (update := self._decode(blobs[blob]))[1].examples:
                rounds[blob.round].append(update)
        return dict(rounds)

    def _update_total(self, rounds: Mapping[int, list[Signed]]) -> None:
        """Make the running sum cover exactly these updates, recomputing only the rounds that have changed."""
        for round in rounds.keys() | self._summed.keys():
            before, after = self._summed.get(round, []), rounds.get(round, [])
            if before != after:
                self._add_round(self._total, before, -1)
                self._add_round(self._total, after, 1)
        self._summed = dict(rounds)

    def _add_round(self, total: np.ndarray, updates: list[Signed], sign: int) -> None:
        """Add `sign` times the example-weighted mean of a round's updates to the fixed-point `total`, in place."""
        examples = sum(packet.examples for _, packet in updates)
        for round, packet in updates:
            update, _ = self._open(round, packet)
            total[update.indices] += sign * to_grid(update.values * np.float32(packet.examples / examples))

    def _average_buffers(self, rounds: Mapping[int, list[Signed]]) -> bytes:
        """Return the example-weighted mean of the newest round's buffers; the initial buffers without any round."""
        if not (rounds and self.format.buffer_bytes):
            return self.initial.buffers
        newest = rounds[max(rounds)]
        buffers = [self._open(*update)[1] for update in newest]
        return self.format.average_buffers(buffers, [packet.examples for _, packet in newest])

    def _decode(self, data: bytes) -> Signed:
        """Parse a stored update without verifying its signature. Raises Malformed unless it is in canonical form.

        `data` is the output of `encode_value((round, packet))`.
        """
        try:
            round, packet = decode_value(data, tuple[int, Packet], self.max_update_bytes)
        except GossipError as error:
            raise Malformed(str(error)) from None
        if encode_value((round, packet)) != data:  # or a relay could pass one update off as two
            raise Malformed("the update is not in canonical form")
        return round, packet

    def _open(self, round: int, packet: Packet) -> tuple[Update, bytes]:
        """Verify a packet of `round`, and return its update and buffer bytes. Raises `Refusal` if it is invalid."""
        try:
            return self._reader.open_update(packet, round)
        except GossipError as error:
            raise Malformed(str(error)) from None
