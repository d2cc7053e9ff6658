"""The combined updates of all rounds up to one, byte-identical on agents that had the same updates."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

import numpy as np

from symphony_fl.exchange.replication.packets import Blob, CheckpointInfo, hash_blob
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.refusals import Malformed

VERSION = 1
MAX_HEADER_BYTES = 1 << 20

# The state that a combiner retains of closed rounds
TOTAL = "pool/total"
HEARD = "pool/heard"


@dataclass(frozen=True)
class Checkpoint:
    """A serialized checkpoint. The default is the empty one before round 1."""

    info: CheckpointInfo = field(default_factory=CheckpointInfo)
    data: Blob = b""

    @classmethod
    def parse(cls, data: bytes, size: int) -> Checkpoint:
        """Parse a serialized checkpoint for an adapter of `size` parameters. Raises Malformed or WrongVersion."""
        head = data[: -8 * size]  # the total is too large to copy
        marker = mark_bytes(8 * size)
        if not head.endswith(marker):
            raise Malformed(f"checkpoint: must hold {size} parameters")
        fields = unpack(head.removesuffix(marker) + mark_bytes(0), "checkpoint", VERSION)
        if list(map(type, fields)) != [int, int, int, bytes, bytes, bytes]:
            raise Malformed("checkpoint: unexpected fields")
        _, round, updates, parent, senders, total = fields
        if total or len(senders) % 16:
            raise Malformed(f"checkpoint: must hold {size} parameters")
        return cls(CheckpointInfo(round, updates, hash_blob(data), parent), data)

    def extend(self, round: int, updates: int, state: Mapping[str, np.ndarray]) -> Checkpoint:
        """Return this checkpoint's successor, which covers the rounds up to `round` and `updates` further updates.

        `state` is the `Epidemic.state` of a rule that has merged those updates and closed their rounds.
        """
        senders, total = (np.ascontiguousarray(state.get(name, ()), "<i8") for name in (HEARD, TOTAL))
        head = pack([VERSION, round, self.info.updates + updates, self.info.digest, senders.tobytes(), b""])
        data = b"".join([head.removesuffix(mark_bytes(0)), mark_bytes(total.nbytes), total.data])
        return Checkpoint.parse(data, state[TOTAL].size)

    def read_arrays(self) -> dict[str, np.ndarray]:
        """Return the update sum and the recent (round, sender) pairs under their `Epidemic.state` keys; {} if empty."""
        if not self.data:
            return {}
        senders, total = unpack(self.data[:], "checkpoint", VERSION)[-2:]
        return {HEARD: np.frombuffer(senders, "<i8").reshape(-1, 2), TOTAL: np.frombuffer(total, "<i8")}


def mark_bytes(length: int) -> bytes:
    """Return the canonical msgpack prefix of `length` bytes."""
    if length < 1 << 8:
        code = 0xC4
        width = 1
    elif length < 1 << 16:
        code = 0xC5
        width = 2
    else:
        code = 0xC6
        width = 4
    return bytes([code]) + length.to_bytes(width, "big")
