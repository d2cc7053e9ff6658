"""Messages between the strategy and the mod: one record of versioned msgpack next to the app's own records."""

from __future__ import annotations

from functools import cache
from typing import Annotated, Any, Literal, NamedTuple, cast

import msgpack
from flwr.app import Array, ArrayRecord, RecordDict
from pydantic import Field, NonNegativeInt, TypeAdapter

from symphony_fl.flower.arrays import ArraySpec
from symphony_fl.flower.errors import GossipError

KEY = "symphony"
VERSION = 1
MAX_EXAMPLES = 1e18

Reports = tuple[tuple[int, float, float], ...]
"""The round, shared metric and examples of each recent update."""


class Packet(NamedTuple):
    """An update. The envelope's signature also covers the compressed buffers and the example count."""

    public_key: Annotated[bytes, Field(min_length=32, max_length=32)]
    envelope: bytes
    buffers: bytes
    examples: Annotated[float, Field(ge=0, le=MAX_EXAMPLES)]

    @property
    def nbytes(self) -> int:
        """The size of the public key, the envelope and the buffers, without the example count or any framing."""
        return len(self.public_key) + len(self.envelope) + len(self.buffers)


class Delivery(NamedTuple):
    """An update of ``round``, to be merged after round ``due``.

    No packet means the receiver's own. Under ``tree``, that only acknowledges its part in the round's result.
    """

    due: NonNegativeInt
    round: NonNegativeInt
    weight: Annotated[float, Field(gt=0, le=1)]
    packet: Packet | None


class Setup(NamedTuple):
    """The terms of a run. They accompany the model that a new or restarted client starts from."""

    run: Annotated[bytes, Field(min_length=16, max_length=16)]
    settings: str
    arrays: list[ArraySpec]


class Inputs(NamedTuple):
    """The single updates and partial sums that a relay adds up. The root's sum is the round's result."""

    updates: list[Packet]
    sums: list[Packet]
    is_result: bool


class Request(NamedTuple):
    """Merge the deliveries that are due in (``after``, ``through``], then perform ``action``.

    ``epoch`` identifies the bootstrap that the client's state must derive from.
    """

    action: Literal["train", "evaluate", "fetch", "sum"]
    epoch: bytes
    after: NonNegativeInt
    through: NonNegativeInt
    deliveries: list[Delivery]
    setup: Setup | None
    inputs: Inputs | None = None


class Reply(NamedTuple):
    """A client's answer. Status ``lost`` asks for a bootstrap, and ``invalid`` comes with an ``error``."""

    status: Literal["ok", "lost", "invalid"]
    partition: int = 0
    rejected: NonNegativeInt = 0
    packet: Packet | None = None
    model: bytes = b""
    error: Annotated[str, Field(max_length=1000)] = ""


def encode_value(value: tuple[Any, ...]) -> bytes:
    """Serialize a protocol tuple as a version byte and msgpack."""
    return bytes([VERSION]) + bytes(msgpack.packb(value))


def encode_record(value: tuple[Any, ...]) -> ArrayRecord:
    """Wrap a message in a record. Flower transfers arrays in chunks, unlike config values."""
    data = encode_value(value)
    return ArrayRecord({"data": Array(dtype="uint8", shape=(len(data),), stype="opaque", data=data)})


def encode_reports(reports: Reports) -> ArrayRecord:
    """Serialize the shared metric's window for a bootstrap."""
    return ArrayRecord({"reports": encode_record(reports)["data"]} if reports else {})


def decode_reports(records: RecordDict) -> Reports:
    """Return the (round, shared metric, examples) of recent updates that came with an initial model; empty if none."""
    array = records.array_records[KEY].get("reports")
    return () if array is None else decode_record(RecordDict({KEY: ArrayRecord({"data": array})}), Reports)


def decode_record[T](records: RecordDict, kind: type[T], max_bytes: int | None = None) -> T:
    """Parse the gossip record in ``records`` as ``kind``. Raises `GossipError` if it is missing, invalid or too big."""
    record = records.get(KEY)
    if not isinstance(record, ArrayRecord) or "data" not in record:
        raise GossipError(f"the record name {KEY!r} is reserved for gossip; rename your record")
    return decode_value(record["data"].data, kind, max_bytes)


def decode_value[T](data: bytes, kind: type[T], max_bytes: int | None = None) -> T:
    """Parse and validate the result of `encode_value`. Raises `GossipError` for anything else."""
    if data[:1] != bytes([VERSION]):
        raise GossipError(
            "unknown gossip protocol; install the same symphony-fl on the server and the clients"
        )
    if max_bytes is not None and len(data) > max_bytes:
        raise GossipError(f"a message of {len(data)} bytes exceeds the limit of {max_bytes}")
    try:
        # Only requests hold lists; other arrays are a few fields.
        longest = 1 << 20 if max_bytes is None else 8
        fields = msgpack.unpackb(memoryview(data)[1:], max_array_len=longest, max_map_len=0, max_ext_len=0)
        return cast(T, _build_adapter(cast(Any, kind)).validate_python(fields))
    except (ValueError, TypeError, msgpack.UnpackException) as error:
        raise GossipError(f"malformed gossip message ({type(error).__name__})") from error


@cache
def _build_adapter(kind: Any) -> TypeAdapter[Any]:
    """Return a cached pydantic validator for the type `kind`."""
    return TypeAdapter(kind)
