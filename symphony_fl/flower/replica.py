"""A peer's copy of the shared model: a function of a checkpoint and a set of signed updates.

    weights = initial weights + step size * sum over rounds of the example-weighted mean of the round's updates

Each term is rounded to the grid of `fixed_point.py`, so peers with the same set hold the same bits, in whatever order
the updates arrived. A late update changes its round's mean. Buffers are the weighted mean of the newest round.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import NamedTuple

import numpy as np
from flwr.app import ArrayRecord

from symphony_fl.exchange.fixed_point import UNIT, to_grid
from symphony_fl.exchange.messages.envelope import decompress, read_again, read_header
from symphony_fl.exchange.messages.session import Update
from symphony_fl.exchange.replication.checkpoint import TOTAL, Checkpoint
from symphony_fl.exchange.replication.packets import Blob, BlobId, hash_blob
from symphony_fl.exchange.replication.records import Schedule
from symphony_fl.exchange.replication.updates import add_update, format_key, parse_updates, select_unambiguous
from symphony_fl.flower.arrays import ModelFormat
from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.peer import GossipClient, PeerState
from symphony_fl.flower.protocol import Packet, Setup, decode_value, encode_value
from symphony_fl.flower.scratch import Scratch, read_vector
from symphony_fl.flower.terms import RunTerms
from symphony_fl.identity.did_key import did_from_public_key
from symphony_fl.mesh.pace import FAILED, UNSAMPLED
from symphony_fl.refusals import Malformed, Refusal, Revoked, TooStale, UnknownSender

MIN_WINDOW = 5  # rounds by which an update may be late; a peer stores up to three times as many
_CHUNK = 1 << 15  # weights per step, so that intermediate arrays stay in the CPU cache

Signed = tuple[int, Packet]
"""An update as it is stored and replicated: its round, which the envelope confirms, and its packet."""


Rounds = dict[int, list[Blob]]
"""Stored updates by round."""


class _Sum(NamedTuple):
    """The checkpoint plus `rounds`. `data` ends with that fixed-point total, int64 [P], or is empty for zeros."""

    rounds: Rounds
    data: Blob


class Replica:
    """The stored updates of one peer, and the model that they lead to.

    Attributes
    ----------
    initial : the initial weights as little-endian float32, followed by the buffers
    stored : the updates after the checkpoint, by `format_key`
    keys : the members' did:keys by number
    """

    def __init__(self, terms: RunTerms, run: bytes, key: bytes, initial: bytes, scratch: Scratch) -> None:
        self.terms = terms
        self.format = ModelFormat(terms.arrays)
        self._scratch = scratch
        self.initial, self._initial_buffers = scratch.store(initial), self.format.read_bytes(initial).buffers
        self.window = max(MIN_WINDOW, terms.settings.window)
        self.stored: dict[str, Blob] = {}
        self._weightless: set[BlobId] = set()  # the stored updates without examples
        self._sums: dict[int, _Sum] = {}  # by last round: the newest, and those that will be checkpoints
        self.keys: dict[int, str] = {}
        self.schedule = Schedule(1)
        self._state = PeerState(Setup(run, terms.settings.model_dump_json(), terms.arrays), b"", key, 0, b"")
        self._reader = GossipClient(self._state, {"weights": np.zeros(0, np.float32)})
        self._session = terms.settings.build_session(run, self.format.layout)
        self.load_checkpoint(Checkpoint())

    @property
    def max_update_bytes(self) -> int:
        """The size limit of one serialized update, in bytes."""
        return self._reader.max_packet_bytes

    def merge(self, messages: Iterable[bytes], *, is_own: bool = False) -> Counter[str]:
        """Verify serialized updates and add them to `stored`. Return the counts of rejections as metrics, by reason.

        `is_own` skips the decoding of an update that this peer has just signed.
        """
        rejections: Counter[str] = Counter()
        numbers = {did: agent_id for agent_id, did in self.keys.items()}
        for data in messages:
            try:
                round, packet = self._decode(data)
                if encode_value((round, packet)) != data:  # or a relay could pass one update off as two
                    raise Malformed("the update is not in canonical form")
                author = numbers.get(did_from_public_key(packet.public_key))
                if author is None:
                    raise UnknownSender("the update is not signed by a member")
                if not self.schedule.counts(author, round):
                    raise Revoked(f"its author is not a member in round {round}")
                if not self._is_in_span(round):
                    raise TooStale(f"round {round} is outside the stored rounds")
                if format_key(blob := BlobId(round, author, hash_blob(data))) in self.stored:
                    continue
                if not is_own:
                    self._open(round, packet)
                add_update(self.stored, blob, self._scratch.store(data))
                if not packet.examples:
                    self._weightless.add(blob)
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
        return not self._compute_total(self.terms.num_rounds).any()

    def build_client(self, round: int) -> GossipClient:
        """Return a client with the shared model of the rounds before `round`, ready to sign an update for `round`."""
        rounds = self._group_rounds(round - 1)
        total = self._compute_total(round - 1)
        weights = read_vector(self.initial, "<f4", total.size)
        step = UNIT * (self.terms.settings.step_size or 1.0)
        for start in range(0, total.size, _CHUNK):
            weights[start : start + _CHUNK] += total[start : start + _CHUNK] * step  # added in float64
        del total
        recent = [earlier for earlier in rounds if earlier >= round - self.terms.settings.window]
        reports = [
            (earlier, report.mean, packet.examples)
            for earlier in (recent if self.terms.settings.shared_metric else ())
            for _, packet in map(self._decode, rounds[earlier])
            for report in read_header(packet.envelope).rewards[:1]
        ]
        state = self._state._replace(
            merged=round - 1, buffers=self._average_buffers(rounds), reports=tuple(reports)
        )
        return GossipClient(state, {"weights": weights})

    def build_arrays(self, round: int) -> ArrayRecord:
        """Return the model after `round` in the app's format."""
        return self.format.build_record(self.build_client(round + 1).model)

    def fold(self, rounds: int) -> None:
        """Move the updates of the oldest `rounds` rounds into the checkpoint."""
        last = self.checkpoint.info.round + rounds
        folded = self._group_rounds(last)
        checkpoint = self.checkpoint.extend(
            last, sum(map(len, folded.values())), {TOTAL: self._compute_total(last)}
        )
        later = {
            through: _Sum({round: one for round, one in cached.rounds.items() if round > last}, cached.data)
            for through, cached in self._sums.items()
            if through > last
            and {round: one for round, one in cached.rounds.items() if round <= last} == folded
        }
        self.load_checkpoint(checkpoint)
        self._sums = later

    def load_checkpoint(self, checkpoint: Checkpoint) -> None:
        """Replace the checkpoint, and drop the stored updates outside the span of rounds that follows it."""
        self.checkpoint = Checkpoint(checkpoint.info, self._scratch.store(checkpoint.data[:]))
        self._sums = {}
        self.reschedule(self.schedule)

    def reschedule(self, schedule: Schedule) -> None:
        """Replace the membership schedule, and drop stored updates of non-members or outside the span of rounds."""
        self.schedule = schedule
        self.stored = {
            format_key(blob): data
            for blob, data in parse_updates(self.stored).items()
            if self._is_in_span(blob.round) and schedule.counts(blob.author, blob.round)
        }
        self._weightless &= parse_updates(self.stored).keys()

    def _is_in_span(self, round: int) -> bool:
        """Return whether a round is among the `3 * window` after the checkpoint, and within the run."""
        first = self.checkpoint.info.round
        return first < round <= min(first + 3 * self.window, self.terms.num_rounds)

    def _group_rounds(self, last: int) -> Rounds:
        """Return the updates up to round `last`, sorted by author, without those that conflict or have no examples."""
        blobs = parse_updates(self.stored)
        rounds = defaultdict(list)
        for blob in select_unambiguous(blobs):
            if blob.round <= last and blob not in self._weightless:
                rounds[blob.round].append(blobs[blob])
        return dict(rounds)

    def _compute_total(self, last: int) -> np.ndarray:
        """Return the fixed-point sum of the rounds up to `last`, int64 [P], starting from the closest cached sum."""
        rounds = self._group_rounds(last)
        size = self.format.layout.size

        def list_changed(cached: _Sum) -> list[int]:
            return [
                round for round in rounds | cached.rounds if rounds.get(round) != cached.rounds.get(round)
            ]

        base = min(
            [_Sum({}, self.checkpoint.data), *self._sums.values()], key=lambda one: len(list_changed(one))
        )
        total = (
            read_vector(base.data, "<i8", size, len(base.data) - 8 * size)
            if base.data
            else np.zeros(size, "<i8")
        )
        if changed := list_changed(base):
            for round in changed:
                self._add_round(total, base.rounds.get(round, []), -1)
                self._add_round(total, rounds.get(round, []), 1)
            self._sums = {n: one for n, one in self._sums.items() if n > last or n % self.window == 0}
            self._sums[last] = _Sum(rounds, self._scratch.store(total.data))
        return total

    def _add_round(self, total: np.ndarray, updates: list[Blob], sign: int) -> None:
        """Add `sign` times the example-weighted mean of a round's updates to the fixed-point `total`, in place."""
        examples = sum(packet.examples for _, packet in map(self._decode, updates))
        for _, packet in map(self._decode, updates):
            indices, values = read_again(packet.envelope, self._session)
            weight = np.float32(sign * packet.examples / examples)
            for start in range(0, values.size, _CHUNK):
                part = slice(start, start + _CHUNK)
                total[part if values.size == total.size else indices[part]] += to_grid(values[part] * weight)
            del indices, values

    def _average_buffers(self, rounds: Rounds) -> bytes:
        """Return the example-weighted mean of the newest round's buffers; the initial buffers without any round."""
        if not (rounds and self.format.buffer_bytes):
            return self._initial_buffers
        newest = [packet._replace(envelope=b"") for _, packet in map(self._decode, rounds[max(rounds)])]
        buffers = [decompress(memoryview(packet.buffers), self.format.buffer_bytes) for packet in newest]
        return self.format.average_buffers(buffers, [packet.examples for packet in newest])

    def _decode(self, data: Blob) -> Signed:
        """Parse the output of `encode_value((round, packet))` without verifying its signature. Raises Malformed."""
        try:
            return decode_value(data[:], tuple[int, Packet], self.max_update_bytes)
        except GossipError as error:
            raise Malformed(str(error)) from None

    def _open(self, round: int, packet: Packet) -> tuple[Update, bytes]:
        """Verify a packet of `round`, and return its update and buffer bytes. Raises `Refusal` if it is invalid."""
        try:
            return self._reader.open_update(packet, round)
        except GossipError as error:
            raise Malformed(str(error)) from None
