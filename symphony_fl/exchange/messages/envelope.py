"""Envelopes: the signed wire format of the update that an agent sends after a round.

    envelope = length of the header (2 bytes, big-endian) | header (msgpack) | indices | values | signature (64 bytes)

A shared selection sends no indices. Values are compressed by zstandard where that is shorter. The Ed25519 signature
covers a domain separator, the full digest of the run, and every byte before it: an envelope of another run cannot be
passed off here even where the header's short hints collide.
`open_envelope` runs its checks in the order of `REFUSALS`; nothing is decompressed before the signature
is verified, and nothing is allocated from a length that a peer chose.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
import zstandard

from symphony_fl import refusals
from symphony_fl.exchange.codecs.codec import Codec
from symphony_fl.exchange.codecs.floats import CodingError, NotFiniteError
from symphony_fl.exchange.codecs.indices import IndicesError, decode_indices, encode_indices
from symphony_fl.exchange.flat import DIGEST_BYTES
from symphony_fl.exchange.messages.header import (
    CODING_CODES,
    HEADER_LIMIT,
    HINT_BYTES,
    KINDS,
    ROUND_LIMIT,
    SELECTION_CODES,
    Header,
    RewardReport,
    check_reports,
    code_of,
    unpack_header,
)
from symphony_fl.exchange.messages.session import LENGTH_BYTES, Expectation, Session, Update
from symphony_fl.exchange.selection.selection import Selection, SelectionError
from symphony_fl.identity.did_key import (
    did_from_public_key,
    load_private_key,
    public_key_of,
)
from symphony_fl.identity.signatures import SIGNATURE_BYTES, known_signer, sender_hint, signed_message

_DOMAIN = b"symphony-fl/envelope/1\0"
_ZSTD_LEVEL = 3
_FORMAT = zstandard.FORMAT_ZSTD1_MAGICLESS
_EMPTY_UPDATE = np.zeros(0, np.int64), np.zeros(0, np.float32)


class Sealed(NamedTuple):
    """An envelope, and the update exactly as receivers decode it, for `Rule.record`."""

    data: bytes
    update: Update


def seal(
    session: Session,
    private_key: bytes,
    *,
    round: int,
    indices: np.ndarray,
    values: np.ndarray,
    adapter: bytes,
    rewards: Sequence[RewardReport] = (),
    heard: int = 0,
    rng: np.random.Generator | None = None,
) -> Sealed:
    """Encode, compress and sign an update.

    Parameters
    ----------
    session : the run's wire settings.
    private_key : 32 raw bytes.
    round : the sender's round, 0 .. 2^31 - 1.
    indices : int64 [k] chosen by the session's selection for this round.
    values : float32 [k], finite.
    adapter : 16-byte digest of the adapter the values come from.
    rewards : at most 64 reports.
    heard : see `Update`.
    rng : for stochastic rounding; None rounds to the nearest.

    Raises
    ------
    CodingError, IndicesError
        Values or indices cannot be encoded.
    ValueError
        Lengths do not match, or the round or a report is out of range.
    """
    if indices.shape != values.shape or not 0 <= round < ROUND_LIMIT or len(adapter) != DIGEST_BYTES:
        raise ValueError(f"invalid update: indices {indices.shape}, values {values.shape}, round {round}")
    shared = session.selection.shared
    index_code = b"" if shared else encode_indices(indices, session.selection.size)
    plain = session.codec.encode(values, rng)
    packed = compress(plain)
    compressed = len(packed) < len(plain)
    public_key = public_key_of(private_key)
    reports = check_reports(rewards)
    header = Header(
        run=session.run[:HINT_BYTES],
        sender=sender_hint(public_key),
        round=int(round),
        base=session.base[:HINT_BYTES],
        layout=session.layout[:HINT_BYTES],
        kind=KINDS[session.kind],
        selection=code_of(session.selection.name, SELECTION_CODES),
        coding=code_of(session.codec.name, CODING_CODES),
        count=int(indices.size),
        index_bytes=len(index_code),
        compressed=int(compressed),
        adapter=adapter,
        rewards=reports,
        heard=heard,
    ).pack()
    body = b"".join(
        [len(header).to_bytes(LENGTH_BYTES, "big"), header, index_code, packed if compressed else plain]
    )
    signature = load_private_key(private_key).sign(_signed(session, body))
    update = Update(
        sender=did_from_public_key(public_key),
        round=int(round),
        kind=session.kind,
        indices=indices,
        values=session.codec.decode(plain, indices.size),
        adapter=adapter,
        rewards=reports,
        heard=heard,
    )
    return Sealed(body + signature, update)


def open_envelope(data: bytes, expectation: Expectation) -> Update:
    """Verify an envelope's run, signature, round and format against `expectation`, and decode its update.

    With `expectation.mixed`, an update for another base model or layout is returned without indices and values.
    The round is not recorded: to detect replays, the caller must update `expectation.newest`.

    Raises
    ------
    Refusal
        The subclass names the failed check. No input raises anything else.
    """
    session = expectation.session
    header, payload = _split_envelope(data, session.max_bytes)
    if header.run != session.run[:HINT_BYTES]:
        raise refusals.WrongRun("the message belongs to another run")
    sender = _verify_sender(data, header, expectation)
    _check_round(header.round, sender, expectation)
    if expectation.mixed and is_foreign(header, session):
        return Update(
            sender,
            header.round,
            session.kind,
            *_EMPTY_UPDATE,
            header.adapter,
            header.rewards,
            header.heard,
            is_foreign=True,
        )
    if header.base != session.base[:HINT_BYTES]:
        raise refusals.WrongBase("the update is for another base model")
    if header.layout != session.layout[:HINT_BYTES]:
        raise refusals.WrongLayout("the update is for another parameter layout")
    _check_session(header, session)
    indices = _read_indices(header, payload[: header.index_bytes], session.selection)
    values = _read_values(header, payload[header.index_bytes :], session.codec)
    return Update(
        sender, header.round, session.kind, indices, values, header.adapter, header.rewards, header.heard
    )


def read_again(data: bytes, session: Session) -> tuple[np.ndarray, np.ndarray]:
    """Decode a verified envelope to indices, int64 [k], and values, float32 [k]. Empty for another model or layout."""
    header, payload = _split_envelope(data, session.max_bytes)
    if is_foreign(header, session):
        return _EMPTY_UPDATE
    indices = _read_indices(header, payload[: header.index_bytes], session.selection)
    return indices, _read_values(header, payload[header.index_bytes :], session.codec)


def is_foreign(header: Header, session: Session) -> bool:
    """Return whether an envelope is for another base model, initial adapter or layout than the session's."""
    return (header.base, header.layout) != (session.base[:HINT_BYTES], session.layout[:HINT_BYTES])


def read_header(data: bytes) -> Header:
    """Return the header of an envelope that was verified before."""
    return _split_envelope(data, len(data))[0]


def said_by(data: bytes) -> tuple[bytes, int]:
    """Return the signer's key hint and the round of an envelope that was verified before."""
    header = read_header(data)
    return header.sender, header.round


def _split_envelope(data: bytes, max_bytes: int) -> tuple[Header, memoryview]:
    """Return an unverified envelope's header and its payload of indices and values.

    Raises Oversized, Truncated, or the errors of `unpack_header`.
    """
    if len(data) > max_bytes:
        raise refusals.Oversized(f"the message has {len(data)} bytes; the limit is {max_bytes}")
    if len(data) < LENGTH_BYTES + SIGNATURE_BYTES:
        raise refusals.Truncated(f"the message is too short ({len(data)} bytes)")
    length = int.from_bytes(data[:LENGTH_BYTES], "big")
    if length > HEADER_LIMIT:
        raise refusals.Oversized(f"the header is too large ({length} bytes)")
    start = LENGTH_BYTES + length
    end = len(data) - SIGNATURE_BYTES
    if start > end:
        raise refusals.Truncated("the message is truncated inside its header")
    header = unpack_header(data[LENGTH_BYTES:start])
    if header.index_bytes > end - start:
        raise refusals.Truncated("the message is truncated inside its indices")
    return header, memoryview(data)[start:end]


def _verify_sender(data: bytes, header: Header, expectation: Expectation) -> str:
    """Verify the signature and return the sender's current did:key, also if a rotated key signed it.

    Raises BadSignature, or UnknownSender for an unknown key or one that was replaced before the envelope's round.
    """
    message = _signed(expectation.session, data[:-SIGNATURE_BYTES])
    signer = known_signer(expectation.senders, header.sender, data[-SIGNATURE_BYTES:], message)
    sender, newest = expectation.replaced.get(signer, (signer, header.round))
    if header.round > newest:
        raise refusals.UnknownSender(
            f"signed for round {header.round} by a key replaced after round {newest}"
        )
    return sender


def _check_round(round: int, sender: str, expectation: Expectation) -> None:
    """Raise FromTheFuture beyond `max_round`, or Replayed if the round is neither new nor missing for this sender."""
    if round > expectation.max_round:
        raise refusals.FromTheFuture(
            f"round {round} is in the future; expected at most {expectation.max_round}"
        )
    if round <= expectation.newest.get(sender, -1) and round not in expectation.missing.get(sender, ()):
        raise refusals.Replayed(f"round {round} from {sender} is a duplicate or outdated")


def _check_session(header: Header, session: Session) -> None:
    """Raise WrongKind, WrongSelection or WrongCoding unless the header's format and value count match the session."""
    if header.kind != KINDS[session.kind]:
        raise refusals.WrongKind(f"kind {header.kind}, expected {session.kind}")
    selection = session.selection
    if header.selection != code_of(selection.name, SELECTION_CODES):
        raise refusals.WrongSelection(f"selection {header.selection}, expected {selection.name}")
    expected = selection.count(header.round)
    if not 1 <= header.count <= selection.size or (expected is not None and header.count != expected):
        raise refusals.WrongSelection(
            f"the update has {header.count} parameters, expected {expected or selection.size}"
        )
    if header.coding != code_of(session.codec.name, CODING_CODES):
        raise refusals.WrongCoding(f"coding {header.coding}, expected {session.codec.name}")


def _read_indices(header: Header, data: memoryview, selection: Selection) -> np.ndarray:
    """Decode the update's indices, or derive them for a shared selection. Raises BadIndices or WrongSelection."""
    if not selection.shared:
        try:
            return decode_indices(bytes(data), header.count, selection.size)
        except IndicesError as error:
            raise refusals.BadIndices(str(error)) from None
    if len(data):
        raise refusals.BadIndices("the update must not carry indices when the selection is shared")
    try:
        return selection.indices(header.round, header.count)
    except SelectionError as error:
        raise refusals.WrongSelection(str(error)) from None


def _read_values(header: Header, data: memoryview, codec: Codec) -> np.ndarray:
    """Decompress and decode the update's values, float32 [k]. Raises Bomb, Malformed or NotFinite."""
    expected = codec.nbytes(header.count)
    plain = decompress(data, expected) if header.compressed else bytes(data)
    if len(plain) != expected:
        raise refusals.Malformed(f"{len(plain)} bytes of values, expected {expected}")
    try:
        values = codec.decode(plain, header.count)
    except NotFiniteError as error:
        raise refusals.NotFinite(str(error)) from None
    except CodingError as error:
        raise refusals.Malformed(str(error)) from None
    if not np.isfinite(values).all():
        raise refusals.NotFinite("a value is not finite")
    return values


def compress(plain: bytes) -> bytes:
    """Compress bytes into a zstandard frame for `decompress`."""
    return zstandard.ZstdCompressor(compression_params=_zstd_parameters()).compress(plain)


def decompress(data: memoryview, expected: int) -> bytes:
    """Decompress to exactly `expected` bytes, rejecting any other announced size before allocating.

    Raises
    ------
    Bomb
        The frame announces another size.
    Malformed
        The frame is invalid.
    """
    try:
        announced = zstandard.get_frame_parameters(data, format=_FORMAT).content_size
        if announced != expected:
            raise refusals.Bomb(f"the values have {announced} bytes, expected {expected}")
        decompressor = zstandard.ZstdDecompressor(format=_FORMAT)
        return decompressor.decompress(data, max_output_size=expected, allow_extra_data=False)
    except zstandard.ZstdError as error:
        raise refusals.Malformed(f"zstandard: {str(error)[:80]}") from None


def _zstd_parameters() -> zstandard.ZstdCompressionParameters:
    """Return the compression settings of the wire format: content size included, no checksum or dictionary id."""
    return zstandard.ZstdCompressionParameters.from_level(
        _ZSTD_LEVEL, format=_FORMAT, write_content_size=True, write_checksum=False, write_dict_id=False
    )


def _signed(session: Session, body: bytes) -> bytes:
    """Return the bytes to sign, which include the run's full digest.

    `body` is the envelope without its signature.
    The base model and layout are bound only through the header's hints, so a mismatch is reported as such rather than
    as a bad signature.
    """
    return signed_message(_DOMAIN, session.run, body)
