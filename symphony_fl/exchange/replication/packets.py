"""Wire formats of the replication protocol. Each is a signed statement (`identity/signatures.py`) bound to a run.

Every function that verifies input raises `Refusal` if it is invalid.
"""

import hashlib
from collections.abc import Iterable, Sequence
from typing import Annotated, Any, Literal, NamedTuple, Protocol

from pydantic import Field, StrictBool, StrictBytes, TypeAdapter, ValidationError

from symphony_fl.identity.canonical import pack
from symphony_fl.identity.signatures import open_statement, seal_statement
from symphony_fl.refusals import Malformed, UnknownSender, WrongRun

VERSION = 1
MAX_ROUND = 1 << 32
MAX_PACKET_BYTES = 1 << 20
MAX_STATUS_BYTES = 2048
MAX_CHUNK_BYTES = 256 << 10
MAX_REQUESTS = 256  # per packet
MAX_STATUSES = 128  # per packet
MAX_CHANGES = 4096  # inventory additions, and removals, per packet
MAX_RECORDS = 512  # joins and revocations of a run
MAX_RECORD_BYTES = 512
CHECKPOINT = -1  # the author of a checkpoint's BlobId

Count = Annotated[int, Field(strict=True, ge=0, lt=1 << 63)]
Digest = Annotated[bytes, Field(strict=True, max_length=20)]
Phase = Literal["training", "paused", "done"]


class Blob(Protocol):
    """Bytes that need not be in memory. `blob[:]` reads all of them."""

    def __len__(self) -> int: ...

    def __getitem__(self, part: slice, /) -> bytes: ...


class BlobId(NamedTuple):
    """The identifier of an update or a checkpoint."""

    round: Count
    author: Annotated[int, Field(strict=True, ge=CHECKPOINT)]
    digest: Digest


class CheckpointInfo(NamedTuple):
    """A checkpoint's last round, its number of updates, its digest and its predecessor's digest."""

    round: Count = 0
    updates: Count = 0
    digest: Digest = b""
    parent: Digest = b""

    @property
    def blob(self) -> BlobId:
        """The identifier under which peers offer and download this checkpoint."""
        return BlobId(self.round, CHECKPOINT, self.digest)


class Status(NamedTuple):
    """An agent's heartbeat, forwarded to all agents. `inventory` is set once the agent is done."""

    counter: Count = 0
    round: Count = 0
    phase: Phase = "training"
    addresses: Annotated[tuple[str, ...], Field(max_length=16)] = ()
    checkpoint: CheckpointInfo = CheckpointInfo()
    inventory: Digest = b""
    cohort: Digest = b""  # with several models: the index of the agent's, and the digest of its start


class Chunk(NamedTuple):
    """A part of a blob of `size` bytes. A size of 0 means that the sender does not have the blob."""

    blob: BlobId
    offset: Count
    size: Count
    data: StrictBytes


class Record(NamedTuple):
    """A signed claim or revocation (`records.py`), and the round from which it counts."""

    kind: Literal["join", "revoke"]
    round: Annotated[int, Field(strict=True, ge=1, le=MAX_ROUND)]
    order: Annotated[bytes, Field(strict=True, max_length=MAX_RECORD_BYTES)]


class Packet(NamedTuple):
    """A message from one agent to another. Packets may be lost, repeated or reordered."""

    recipient: Count
    subscribe: StrictBool  # the sender wants the recipient's announcements
    resend: StrictBool  # the sender lost track of the recipient's inventory
    reset: StrictBool  # `added` starts from an empty inventory
    inventory: Digest  # of the announced blobs, after `added` and `removed`
    added: Annotated[list[BlobId], Field(max_length=MAX_CHANGES)]
    removed: Annotated[list[BlobId], Field(max_length=MAX_CHANGES)]
    statuses: Annotated[list[StrictBytes], Field(max_length=MAX_STATUSES)]
    requests: Annotated[list[tuple[BlobId, Count]], Field(max_length=MAX_REQUESTS)]  # with offsets
    budget: Count  # bytes of chunks wanted in the response
    chunks: Annotated[list[Chunk], Field(max_length=MAX_REQUESTS)]
    stop: StrictBytes
    members: Digest = b""  # of the sender's records
    records: Annotated[tuple[Record, ...], Field(max_length=MAX_RECORDS)] = ()  # if the recipient's differ


_PACKET = TypeAdapter(Packet)
_STATUS = TypeAdapter(Status)
_STOP: TypeAdapter[tuple[()]] = TypeAdapter(tuple[()])


def hash_blob(data: bytes) -> bytes:
    """Return the 160-bit digest that identifies a blob."""
    return hashlib.sha256(data).digest()[:20]


def hash_inventory(blobs: Iterable[BlobId]) -> bytes:
    """Return a short digest of a set of blobs."""
    return hash_blob(pack(sorted(blobs)))[:8]


def seal_packet(key: bytes, run: bytes, packet: Packet) -> bytes:
    """Serialize and sign a packet with the private `key`, for the run with digest `run`."""
    return seal_signed("packet", key, run, packet)


def open_packet(data: bytes, run: bytes) -> tuple[str, Packet]:
    """Verify a `seal_packet` message for the run with digest `run`, and return (signer's did:key, packet)."""
    return open_signed("packet", data, run, MAX_PACKET_BYTES, _PACKET)


def seal_status(key: bytes, run: bytes, status: Status) -> bytes:
    """Serialize and sign a heartbeat with the private `key`, for the run with digest `run`."""
    return seal_signed("status", key, run, status)


def open_status(data: bytes, run: bytes) -> tuple[str, Status]:
    """Verify a `seal_status` message for the run with digest `run`, and return (signer's did:key, status)."""
    return open_signed("status", data, run, MAX_STATUS_BYTES, _STATUS)


def seal_stop(key: bytes, run: bytes) -> bytes:
    """Sign the order to end the run with the 16-byte digest `run`. `key` is the operator's private key."""
    return seal_signed("stop", key, run, ())


def check_stop(data: bytes, run: bytes, operator: str) -> None:
    """Raise Refusal unless `data` is a stop order for this run, signed by the did:key `operator`."""
    if open_signed("stop", data, run, MAX_STATUS_BYTES, _STOP)[0] != operator:
        raise UnknownSender("the stop order was not signed by this run's operator")


def _name_domain(kind: str) -> bytes:
    """Return the signature domain separator of a message kind."""
    return f"symphony-fl/replication/{kind}\0".encode()


def seal_signed(kind: str, key: bytes, run: bytes, fields: Sequence[Any]) -> bytes:
    """Serialize and sign `fields` with the private `key`, bound to a run's digest and a `kind` such as "status"."""
    return seal_statement(_name_domain(kind), key, [VERSION, run, *fields])


def open_signed[T](kind: str, data: bytes, run: bytes, limit: int, schema: TypeAdapter[T]) -> tuple[str, T]:
    """Verify a `seal_signed` message of at most `limit` bytes, and return (signer's did:key, fields as `schema`).

    `kind` and the run's digest `run` must be those that it was signed with.
    Any key may have signed it, so the caller must check the signer. Raises Refusal.
    """
    did, fields = open_statement(_name_domain(kind), data, kind, VERSION, limit)
    if fields[1:2] != [run]:
        raise WrongRun(f"the {kind} message belongs to another run")
    try:
        return did, schema.validate_python(fields[2:])
    except ValidationError as error:
        raise Malformed(f"{kind}: {error.error_count()} invalid fields") from None
