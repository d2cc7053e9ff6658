"""Signed chunks, which carry a large envelope through untrusted workers.

The design follows SHARDCAST (Prime Intellect, "INTELLECT-2", arXiv 2505.07291, section 2.2).

    chunk = mark (4 bytes) | body (msgpack) | signature (64 bytes)
    body  = [format, run hint, version of the weights, number, count, payload]

The trainer signs every chunk, so that a worker can check it before forwarding it and no forged chunk corrupts a
partly received envelope. An envelope that fits one chunk is sent unchanged, because it has its own signature.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np

from symphony_fl import refusals
from symphony_fl.exchange.messages.header import HINT_BYTES, ROUND_LIMIT
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.identity.did_key import load_private_key, public_key_from_did
from symphony_fl.identity.signatures import SIGNATURE_BYTES, known_signer, sender_hint, signed_message

FORMAT = 1
MARK = b"SFTC"
"""The magic bytes of a chunk. Read as an envelope's header length, they are out of range."""
MAX_COUNT = 1 << 16
AROUND = len(MARK) + SIGNATURE_BYTES + 48  # maximum overhead of a chunk in bytes
INCOMPLETE = 4  # maximum number of partial envelopes; the oldest is evicted

_DOMAIN = b"symphony-fl/chunk/1\0"


@dataclass(frozen=True)
class Chunk:
    """One of `count` parts of an envelope; `version` is the envelope's round."""

    version: int
    number: int
    count: int
    piece: bytes


def is_chunk(data: bytes) -> bool:
    """Return whether unverified bytes are marked as a chunk rather than an envelope."""
    return data.startswith(MARK)


def cut(run: bytes, private_key: bytes, version: int, data: bytes, size: int) -> list[bytes]:
    """Split the envelope `data` into signed chunks with `size` bytes of payload, or return `[data]` if it fits in one.

    `run` is the run's digest, and `version` that of the weights in the envelope.

    Raises
    ------
    ValueError
        The envelope needs more than `MAX_COUNT` chunks.
    """
    if len(data) <= size:
        return [data]
    count = -(-len(data) // size)
    if count > MAX_COUNT:
        raise ValueError(
            f"an envelope of {len(data)} bytes in chunks of {size} bytes exceeds the limit of {MAX_COUNT} chunks"
        )
    key = load_private_key(private_key)
    chunks = []
    for index in range(count):
        payload = data[index * size : (index + 1) * size]
        body = MARK + pack([FORMAT, run[:HINT_BYTES], version, index, count, payload])
        chunks.append(body + key.sign(signed_message(_DOMAIN, run, body)))
    return chunks


def open_chunk(data: bytes, run: bytes, sender: str, size: int) -> Chunk:
    """Verify and parse a chunk.

    Parameters
    ----------
    run : 16-byte digest of the run.
    sender : the trainer's did:key.
    size : the payload size of a full chunk, in bytes.

    Raises
    ------
    Refusal
        One of `CHUNK_REFUSALS`, checked in that order. No input raises anything else.
    """
    if len(data) > size + AROUND:
        raise refusals.Oversized(f"the message has {len(data)} bytes; the limit is {size + AROUND}")
    if len(data) <= len(MARK) + SIGNATURE_BYTES:
        raise refusals.Truncated(f"the message is too short ({len(data)} bytes)")
    if not is_chunk(data):
        raise refusals.Malformed("not a chunk: wrong magic bytes")
    hint, chunk = _parse_body(data[len(MARK) : -SIGNATURE_BYTES], size)
    if hint != run[:HINT_BYTES]:
        raise refusals.WrongRun("the message belongs to another run")
    message = signed_message(_DOMAIN, run, data[:-SIGNATURE_BYTES])
    known_signer([sender], sender_hint(public_key_from_did(sender)), data[-SIGNATURE_BYTES:], message)
    return chunk


class Assembly:
    """Partially received envelopes by version. Chunks are already verified, so only the envelope count is bounded."""

    def __init__(self) -> None:
        self._chunks: dict[int, dict[int, Chunk]] = {}

    def add(self, chunk: Chunk) -> bytes | None:
        """Add a chunk, and return the envelope if it is now complete, else None.

        Beyond `INCOMPLETE` partial envelopes, the one with the lowest version is discarded.

        Raises
        ------
        Replayed
            This chunk was already received.
        """
        chunks = self._chunks.setdefault(chunk.version, {})
        if chunk.number in chunks:
            raise refusals.Replayed(
                f"chunk {chunk.number} of version {chunk.version} is a duplicate or outdated"
            )
        chunks[chunk.number] = chunk
        if len(chunks) == chunk.count:
            del self._chunks[chunk.version]
            return b"".join(chunks[index].piece for index in sorted(chunks))
        while len(self._chunks) > INCOMPLETE:
            del self._chunks[min(self._chunks)]
        return None

    def forget(self, up_to: int) -> None:
        """Discard the partial envelopes of versions up to `up_to`."""
        for version in [version for version in self._chunks if version <= up_to]:
            del self._chunks[version]

    def arrays(self) -> dict[str, np.ndarray]:
        """Return the state as named arrays: "<version>/<count>/<number>" -> uint8 payload."""
        return {
            f"{chunk.version}/{chunk.count}/{chunk.number}": np.frombuffer(chunk.piece, np.uint8)
            for chunks in self._chunks.values()
            for chunk in chunks.values()
        }

    def load(self, arrays: Mapping[str, np.ndarray]) -> None:
        """Restore the state returned by `arrays`."""
        for name, payload in arrays.items():
            version, count, index = map(int, name.split("/"))
            self._chunks.setdefault(version, {})[index] = Chunk(version, index, count, payload.tobytes())


def _parse_body(body: bytes, size: int) -> tuple[bytes, Chunk]:
    """Parse a canonical body into (run hint, chunk)."""
    fields = unpack(body, "chunk", FORMAT)
    if [type(field) for field in fields[1:]] != [bytes, int, int, int, bytes]:
        raise refusals.Malformed("chunk: not (format, run, version, number, count, payload)")
    _, run, version, index, count, payload = fields
    if len(run) != HINT_BYTES or not 0 <= version < ROUND_LIMIT or not 0 <= index < count <= MAX_COUNT:
        raise refusals.Malformed(f"chunk: version {version}, number {index} or count {count} is out of range")
    if len(payload) != size and (not payload or index + 1 < count):
        raise refusals.Malformed(f"chunk: the payload has {len(payload)} bytes, expected {size}")
    return run, Chunk(version, index, count, payload)
