"""Bundles: several labelled messages packed into one byte string, each field prefixed with its length.

A separate array costs a Flower message about 300 bytes. Bundling the small updates for one neighbour reduces that to
2 to 4 bytes each. Envelopes are not modified, so their signatures stay valid.
"""

from __future__ import annotations

from collections.abc import Mapping

from symphony_fl.refusals import Malformed, Oversized, Truncated

_CONTINUED = 0x80
_MAX_LENGTH_BYTES = 5
_MAX_LABEL_BYTES = 1024


def pack_bundle(envelopes: Mapping[str, bytes]) -> bytes:
    """Pack alternating labels and envelopes, each prefixed with its length as a little-endian base-128 varint."""
    parts: list[bytes] = []
    for label, data in envelopes.items():
        label_bytes = label.encode()
        parts += [_encode_length(len(label_bytes)), label_bytes, _encode_length(len(data)), data]
    return b"".join(parts)


def unpack_bundle(data: bytes, most: int) -> dict[str, bytes]:
    """Return a bundle's unverified envelopes by label, in order.

    Parameters
    ----------
    data : the packed bundle.
    most : the maximum number of envelopes.

    Raises
    ------
    Oversized
        More than `most`, or a label too long.
    Truncated
        Shorter than announced.
    Malformed
        A length is not in its shortest form, or a label is invalid UTF-8 or repeated.
    """
    envelopes: dict[str, bytes] = {}
    start = 0
    while start < len(data):
        if len(envelopes) == most:
            raise Oversized(f"more than {most} envelopes in a bundle")
        label_bytes, start = _read_field(data, start)
        if len(label_bytes) > _MAX_LABEL_BYTES:
            raise Oversized(f"a label in the bundle is too long ({len(label_bytes)} bytes)")
        envelope, start = _read_field(data, start)
        try:
            label = label_bytes.decode()
        except UnicodeDecodeError:
            raise Malformed("a bundle's label is not valid text") from None
        if label in envelopes:
            raise Malformed("a bundle has the same label twice")
        envelopes[label] = envelope
    return envelopes


def _read_field(data: bytes, start: int) -> tuple[bytes, int]:
    """Return the length-prefixed field at `start` and the offset after it. Raises Truncated or Malformed."""
    size, start = _read_length(data, start)
    if size > len(data) - start:
        raise Truncated("the bundle is truncated")
    return data[start : start + size], start + size


def _encode_length(size: int) -> bytes:
    """Encode a length as a little-endian base-128 varint."""
    digits = bytearray()
    while True:
        digit = size & 0x7F
        size >>= 7
        digits.append(digit | (_CONTINUED if size else 0))
        if not size:
            return bytes(digits)


def _read_length(data: bytes, start: int) -> tuple[int, int]:
    """Return the varint at `start` and the offset after it. Raises Truncated, or Malformed unless it is canonical."""
    size = 0
    for index in range(_MAX_LENGTH_BYTES):
        if start + index >= len(data):
            raise Truncated("the bundle is truncated inside a length field")
        digit = data[start + index]
        size |= (digit & 0x7F) << (7 * index)
        if not digit & _CONTINUED:
            if digit == 0 and index:
                raise Malformed("a bundle's length is not in its shortest form")
            return size, start + index + 1
    raise Malformed("a bundle's length is too long")
