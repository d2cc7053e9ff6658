"""Serialization of a message's content, Flower's RecordDict, as protobuf."""

from __future__ import annotations

from flwr.app import RecordDict

from clients.flower_patches.portable import decode_content, encode_content


def to_bytes(content: RecordDict) -> bytes:
    """Serialize a message's content as protobuf."""
    return bytes(encode_content(content).SerializeToString(deterministic=True))


def from_bytes(data: bytes) -> RecordDict:
    """Deserialize a message's content from the output of `to_bytes`.

    Raises
    ------
    google.protobuf.message.DecodeError
        The bytes are not a valid RecordDict.
    """
    return decode_content(data)
