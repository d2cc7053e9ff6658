"""The messages between a node and the server, as Flower records. Only this module knows their keys.

    hello     server -> node: protocol, run, recipe    node -> server: agent number, did:key, rotations, addresses,
                                                                       round, outbox
    train     server -> node: run, round, roster, mail  node -> server: metrics, details, outbox (or arrays)
    evaluate  server -> node: the same                  node -> server: metrics, details
    sum       server -> node: the same                  node -> server: details, outbox
    state     server -> node: the same                  node -> server: outbox, or the digest of an adapter

Key rotations and addresses come with the roster where there are any; a train reply has the agent's own
addresses as of now.

Envelopes travel as one opaque array, which Flower chunks without inspecting it, under labels
(`addressing.py`).
"""

from __future__ import annotations

import json
import math
from collections.abc import Mapping
from typing import Any

import numpy as np
from flwr.app import Array, ArrayRecord, ConfigRecord, MetricRecord, RecordDict

from clients.flower_patches.portable import encode_content
from symphony_fl.config.options import Recipe
from symphony_fl.errors import PublicError
from symphony_fl.exchange.codecs.floats import BFloat16
from symphony_fl.exchange.messages.bundle import pack_bundle, unpack_bundle
from symphony_fl.mesh.addresses import AddressError, read_address_book, read_addresses
from symphony_fl.refusals import Refusal

# The protocol version. Increase it when nodes and servers of two releases would misread each other.
PROTOCOL = 2
CONFIG = "config"
MAIL = "mail"
OUTBOX = "outbox"
ARRAYS = "arrays"
METRICS = "metrics"
DETAILS = "details"
NUM_PARTITIONS = "num-partitions"
ROUND = "server-round"  # the key Flower's own strategies use
NEWEST = "newest-round"  # without a round barrier: the highest round that any agent has begun
BUNDLE = "bundle"  # the one array of a record of envelopes
ROTATIONS = "rotations"  # key rotations in a config record; absent where there are none
WHOLE = "whole"  # whether a late joiner requests the shared state itself or only a signature of it
VOUCH = "vouch"
CHUNK = "chunk"  # label of a part of a large shared state, described by these config keys:
OFFSET = "offset"
LENGTH = "length"
SIZE = "size"
CHECKSUM = "checksum"
NONCE = "nonce"  # of a handshake
PROOF = "proof"  # of its reply (`identity/proof_of_possession.py`)
ADDRESSES = "addresses"  # addresses of endpoints, JSON in a config record; absent where there are none
SUM = "sum"  # the query to a relay
IS_RESULT = "is-result"  # whether that relay is the root
ADAPTER = "adapter"  # the one array of a FedAvg message
MAX_DETAILS = 1 << 20  # characters of JSON the server reads from one reply
MAX_ENVELOPES = 4096  # envelopes in one message


class MessageError(PublicError, ValueError):
    """A malformed message. The error names the record and the key."""


def pack_greeting(run: str, recipe: Recipe) -> ConfigRecord:
    """Pack the handshake that every node receives before a run. The roster adds a nonce."""
    return ConfigRecord(
        {"protocol": PROTOCOL, "run": run, "digest": recipe.digest, "recipe": recipe.to_portable_json()}
    )


def check_protocol(content: RecordDict) -> None:
    """Raise MessageError if the server's handshake has another protocol version."""
    version = config_value(content, "protocol", int)
    if version != PROTOCOL:
        raise MessageError(
            f"{CONFIG}.protocol = {version}: must be {PROTOCOL}; "
            "install the same symphony-fl release on the server and the devices"
        )


def pack_envelopes(envelopes: Mapping[str, bytes]) -> ArrayRecord:
    """Pack labelled bytes into one opaque array. Only the sender and the receiver interpret the labels."""
    data = pack_bundle(envelopes)
    return ArrayRecord({BUNDLE: Array(dtype="uint8", shape=(len(data),), stype="opaque", data=data)})


def unpack_envelopes(content: RecordDict, key: str) -> dict[str, bytes]:
    """Return the labelled bytes under `key`; empty if the message has no such record.

    Raises
    ------
    MessageError
        The bundle is missing, corrupt, or holds more than MAX_ENVELOPES.
    """
    record = content.array_records.get(key)
    if record is None:
        return {}
    if BUNDLE not in record:
        raise MessageError(f"{key}: {BUNDLE!r} is missing")
    try:
        return unpack_bundle(record[BUNDLE].data, MAX_ENVELOPES)
    except Refusal as error:
        raise MessageError(f"{key}: {error}") from None


def pack_adapter(vector: np.ndarray, dtype: str = "float32") -> ArrayRecord:
    """Pack the flat adapter [P] for Flower's own strategies. NumPy has no bfloat16, so that travels as bytes."""
    values = np.ascontiguousarray(vector, np.float32)
    if dtype == "bfloat16":
        return ArrayRecord({ADAPTER: Array(np.frombuffer(BFloat16().encode(values), np.uint8))})
    return ArrayRecord({ADAPTER: Array(values)})


def read_adapter_dtype(record: ArrayRecord) -> str:
    """Return the `dtype` with which `pack_adapter` wrote the record."""
    return "bfloat16" if record[ADAPTER].dtype == "uint8" else "float32"


def unpack_adapter(record: ArrayRecord) -> np.ndarray:
    """Unpack the flat adapter as float32 [P]. FedAvg's weighted average arrives as float64."""
    values = record[ADAPTER].numpy()
    if read_adapter_dtype(record) == "bfloat16":
        return BFloat16().decode(values.tobytes(), values.size // 2)
    return np.asarray(values, np.float32)


def array_bytes(record: ArrayRecord) -> int:
    """Return the size of the serialized arrays, in bytes."""
    return sum(len(array.data) for array in record.values())


def content_bytes(content: RecordDict) -> int:
    """Return the wire size of a message's content, in bytes."""
    return int(encode_content(content).ByteSize())


def pack_report(metrics: Mapping[str, float], details: Mapping[str, Any]) -> dict[str, Any]:
    """Return a reply's records: `metrics`, which Flower's strategies average, and `details` as JSON."""
    return {
        METRICS: MetricRecord({name: float(value) for name, value in metrics.items()}),
        DETAILS: ConfigRecord({"json": json.dumps(dict(details))}),
    }


def unpack_details(content: RecordDict) -> dict[str, Any]:
    """Unpack an agent's details of a round. They are self-reported, so their size and numbers are checked.

    Raises
    ------
    MessageError
        The record is missing, too long, not a JSON object, or holds a number that is not finite.
    """
    record = content.config_records.get(DETAILS)
    text = None if record is None else record.get("json")
    if not isinstance(text, str) or len(text) > MAX_DETAILS:
        raise MessageError(f"{DETAILS}.json: missing or over {MAX_DETAILS} characters")
    try:
        values = json.loads(text)
    except (json.JSONDecodeError, RecursionError) as error:
        raise MessageError(f"{DETAILS}.json: {error}") from None
    if not isinstance(values, dict):
        raise MessageError(f"{DETAILS}.json: must be an object")
    for name, value in values.items():
        if isinstance(value, float) and not math.isfinite(value):
            raise MessageError(f"{DETAILS}.json: {name} = {value}: must be finite")
    return values


def config_value(content: RecordDict, key: str, kind: type) -> Any:
    """Return `config[key]`, checking that it has the type `kind`.

    Raises
    ------
    MessageError
        It is missing or of another type.
    """
    record = content.config_records.get(CONFIG)
    value = None if record is None else record.get(key)
    if not isinstance(value, kind):
        raise MessageError(f"{CONFIG}.{key} = {value!r}: must be {kind.__name__}")
    return value


def unpack_rotations(content: RecordDict) -> bytes:
    """Return the unverified key rotations of a roster or a handshake reply (`identity/rotation.py`).

    Raises
    ------
    MessageError
        They are not bytes.
    """
    record = content.config_records.get(CONFIG)
    return (
        b"" if record is None or ROTATIONS not in record else bytes(config_value(content, ROTATIONS, bytes))
    )


def unpack_addresses(content: RecordDict) -> tuple[str, ...]:
    """Return the replying agent's direct addresses (`symphony_fl/mesh/addresses.py`). Raises MessageError."""
    try:
        return read_addresses(_get_config_text(content, ADDRESSES, "[]"))
    except AddressError as error:
        raise MessageError(f"{CONFIG}.{error}") from None


def unpack_address_book(content: RecordDict) -> dict[int, tuple[str, ...]]:
    """Return the direct addresses of a roster's agents. Raises MessageError."""
    try:
        return read_address_book(_get_config_text(content, ADDRESSES, "{}"))
    except AddressError as error:
        raise MessageError(f"{CONFIG}.{error}") from None


def _get_config_text(content: RecordDict, key: str, default: str) -> str:
    """Return a string from a message's config, or `default` if it is absent. Raises MessageError for another type."""
    record = content.config_records.get(CONFIG)
    return default if record is None or key not in record else str(config_value(content, key, str))


def unpack_roster(content: RecordDict) -> dict[int, str]:
    """Return the server's mapping from agent number to did:key.

    Raises
    ------
    MessageError
        The roster is not a JSON object from numbers to strings.
    """
    text = config_value(content, "roster", str)
    try:
        return {int(agent_id): str(did) for agent_id, did in json.loads(text).items()}
    except (ValueError, AttributeError, RecursionError) as error:
        raise MessageError(f"{CONFIG}.roster: {error}") from None
