"""Sums of updates on a shared mask, which stay as sparse as one update and need no indices.

    message = msgpack [version, is_result, bitmap of the contributors, envelope]

The envelope holds the contributors' mean and their mean rewards. Its `adapter` field is a digest of the other fields,
so its signature covers them. Single updates and results use the run's codec. Partial sums get at least four bits,
because rounding to signs at every level would compound the error.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from symphony_fl.exchange.codecs.quantised import Int4
from symphony_fl.exchange.flat import DIGEST_BYTES, Indices, Vector
from symphony_fl.exchange.messages.envelope import open_envelope, read_again, seal
from symphony_fl.exchange.messages.header import MAX_REPORTS, RewardReport
from symphony_fl.exchange.messages.session import Expectation, Session, Update
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.identity.signatures import Signers
from symphony_fl.refusals import BadSignature, Malformed, Oversized

VERSION = 1
MAX_COUNT = 1 << 20  # tasks behind one reward report
_FRAMING_BYTES = 16
_RESULT_PREFIX = pack([VERSION, True, b"", b""])[:3]


class Sum(NamedTuple):
    """A verified message. `update.values` is the mean over the contributors."""

    author: int
    is_result: bool
    contributors: frozenset[int]
    update: Update


def widen_session(session: Session) -> Session:
    """Return the session for partial sums: `session` itself, or a copy with the int4 codec if it uses fewer bits."""
    return session if session.codec.bits >= Int4.bits else replace(session, codec=Int4())


def average_values(values: Sequence[Vector], weights: Sequence[float]) -> Vector:
    """Return the weighted mean of vectors on the same mask."""
    total = np.zeros(values[0].size)
    for vector, weight in zip(values, weights, strict=True):
        total += vector * np.float64(weight)
    return (total / sum(weights)).astype(np.float32)


def average_rewards(reports: Iterable[RewardReport]) -> list[RewardReport]:
    """Merge the reports of each name into one, weighted by task counts, after clipping their means to [0, 1].

    At most `MAX_REPORTS` names are returned, those with the most tasks first. Counts are capped at `MAX_COUNT`.
    """
    totals: defaultdict[str, float] = defaultdict(float)
    counts: defaultdict[str, int] = defaultdict(int)
    for report in reports:
        totals[report.name] += min(max(report.mean, 0.0), 1.0) * report.count
        counts[report.name] += report.count
    names = sorted(filter(counts.get, counts), key=lambda name: (-counts[name], name))[:MAX_REPORTS]
    return [RewardReport(name, totals[name] / counts[name], min(counts[name], MAX_COUNT)) for name in names]


def is_result(data: bytes) -> bool:
    """Return whether an unverified `SumFormat.seal` message claims to be a round's final sum, not a partial one."""
    return data.startswith(_RESULT_PREFIX)


class SumFormat:
    """Seal and open the messages of a run with `agents` agents, whose selection is shared."""

    def __init__(self, session: Session, agents: int) -> None:
        self.agents = agents
        self._narrow = session
        self._wide = widen_session(session)
        self._bitmap_bytes = (agents + 7) // 8
        self.max_bytes = self._wide.max_bytes + self._bitmap_bytes + _FRAMING_BYTES

    def seal(
        self,
        key: bytes,
        round: int,
        contributors: Collection[int],
        indices: Indices,
        values: Vector,
        rewards: Sequence[RewardReport],
        *,
        is_result: bool = False,
    ) -> tuple[bytes, Vector]:
        """Sign `values`, the mean of the contributors' updates, and return (message, values as receivers decode them).

        `key` is the sender's private key. `is_result` marks the root's final sum of the round.
        """
        bitmap = sum(1 << agent for agent in contributors).to_bytes(self._bitmap_bytes, "little")
        sealed = seal(
            self._choose_session(is_result, contributors),
            key,
            round=round,
            indices=indices,
            values=values,
            adapter=_digest_fields(is_result, bitmap),
            rewards=rewards,
        )
        return pack([VERSION, is_result, bitmap, sealed.data]), sealed.update.values

    def open(
        self, data: bytes, authors: Mapping[str, int], max_round: int, replaced: Mapping[str, tuple[str, int]]
    ) -> Sum:
        """Verify and decode a `seal` message by one of `authors`, which maps did:keys to agents. Raises Refusal.

        `max_round` is the highest accepted round, and `replaced` lists rotated keys as in `Expectation`.
        """
        is_result, bitmap, envelope = self._split(data)
        contributors = self._read_bitmap(bitmap)
        session = self._choose_session(is_result, contributors)
        update = open_envelope(
            envelope, Expectation(session, Signers(authors), max_round=max_round, replaced=replaced)
        )
        if update.adapter != _digest_fields(is_result, bitmap):
            raise BadSignature("the contributors of a sum do not match its signature")
        return Sum(authors[update.sender], is_result, contributors, update)

    def read_contributors(self, data: bytes) -> frozenset[int]:
        """Return the contributors of a message that was verified before."""
        return self._read_bitmap(self._split(data)[1])

    def read_values(self, data: bytes) -> tuple[Indices, Vector]:
        """Return the indices and values of a message that was verified before."""
        is_result, bitmap, envelope = self._split(data)
        return read_again(envelope, self._choose_session(is_result, self._read_bitmap(bitmap)))

    def _choose_session(self, is_result: bool, contributors: Collection[int]) -> Session:
        """Return the run's session for a final sum (`is_result`) or a single update, else one of at least 4 bits."""
        return self._narrow if is_result or len(contributors) == 1 else self._wide

    def _split(self, data: bytes) -> tuple[bool, bytes, bytes]:
        """Parse an unverified message into (is_result, contributor bitmap, envelope).

        Raises Oversized, WrongVersion or Malformed.
        """
        if len(data) > self.max_bytes:
            raise Oversized(f"the sum has {len(data)} bytes; the limit is {self.max_bytes}")
        fields = unpack(data, "sum", VERSION)
        if [type(field) for field in fields] != [int, bool, bytes, bytes]:
            raise Malformed("sum: expected a version, a flag, a bitmap and an envelope")
        return fields[1], fields[2], fields[3]

    def _read_bitmap(self, bitmap: bytes) -> frozenset[int]:
        """Return the agents whose bits are set. Raises Malformed for a wrong length, no agent or an unknown one."""
        if len(bitmap) != self._bitmap_bytes or not 0 < int.from_bytes(bitmap, "little") < 1 << self.agents:
            raise Malformed(f"sum: the contributors must be among {self.agents} agents")
        bits = np.unpackbits(np.frombuffer(bitmap, np.uint8), bitorder="little")
        return frozenset(np.flatnonzero(bits).tolist())


def _digest_fields(is_result: bool, bitmap: bytes) -> bytes:
    """Hash the fields outside the envelope. It carries the digest as `adapter`, so its signature covers them.

    `is_result` marks a round's final sum. `bitmap` has one bit per agent, little-endian, set for the contributors.
    """
    return hashlib.sha256(pack([is_result, bitmap])).digest()[:DIGEST_BYTES]
