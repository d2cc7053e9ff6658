"""One valid message of every kind, with the parser of a receiver that knows 1,000 keys.

An outsider can modify a message but not sign it, whereas an insider can sign anything. Kinds that are parsed
further after their signature check therefore appear twice: the second specimen is re-signed after mutation.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from symphony_fl.exchange.codecs.codec import build_codec
from symphony_fl.exchange.flat import Layout
from symphony_fl.exchange.messages.bundle import pack_bundle, unpack_bundle
from symphony_fl.exchange.messages.chunks import cut, open_chunk
from symphony_fl.exchange.messages.countersigned import countersign, open_countersigned
from symphony_fl.exchange.messages.direct_message import HEAD_BYTES, pack_direct_message, read_body, read_head
from symphony_fl.exchange.messages.envelope import open_envelope, seal
from symphony_fl.exchange.messages.header import RewardReport
from symphony_fl.exchange.messages.rollouts import Form, Rollouts, open_rollouts, seal_rollouts
from symphony_fl.exchange.messages.sealed_box import SealedBoxes
from symphony_fl.exchange.messages.session import Expectation, Session, Update
from symphony_fl.exchange.messages.start_message import open_start, seal_start
from symphony_fl.exchange.messages.state_message import (
    SharedState,
    open_vouch,
    read_digest,
    read_state,
    seal_vouch,
)
from symphony_fl.exchange.messages.task_message import SharedTask, open_task_message, seal_task_message
from symphony_fl.exchange.selection.selection import build_selection
from symphony_fl.identity.capabilities import Resources, open_capabilities, seal_capabilities
from symphony_fl.identity.did_key import did_from_public_key, load_private_key, public_key_of
from symphony_fl.identity.endorsements import Measurement, open_endorsement, seal_endorsement
from symphony_fl.identity.rotation import follow, read_rotations, seal_rotation
from symphony_fl.identity.signatures import SIGNATURE_BYTES, Signers, signed_message
from symphony_fl.requests.payload import Question, read_question
from symphony_fl.society.beacons.beacon import open_beacon, seal_beacon
from symphony_fl.society.beacons.contract import (
    Terms,
    open_answer,
    open_award,
    open_bid,
    seal_answer,
    seal_award,
    seal_bid,
)
from symphony_fl.society.discovery.lease import open_lease, seal_lease
from symphony_fl.society.discovery.wire import pack_message, read_lookup
from symphony_fl.society.ledger.checkpoints import sign_checkpoint
from symphony_fl.society.ledger.records import RoleRecord, decode, encode
from symphony_fl.society.ledger.wire import Holding, Message, Part, unpack_message
from symphony_fl.society.ledger.wire import pack_message as pack_ledger
from symphony_fl.society.requirements import Requirements

KNOWN = 1000
"""The number of signers that a receiver accepts."""
ENTRIES = 4096
"""P, the number of adapter parameters."""
NOW = 1_800_000_000
_KEY = bytes(range(32))
_OTHER = bytes(range(1, 33))
_STRANGER = bytes(range(2, 34))
_ZEROS = bytes(16)
_THIRD = (2).to_bytes(32, "big")


@dataclass(frozen=True)
class Specimen:
    """One kind of message.

    Attributes
    ----------
    name : the kind's name.
    data : a valid message.
    read : the receiver's parser, which raises on invalid input.
    wrong : given the mutated bytes and the parsed value, returns whether accepting them was an error.
    sign : turns mutated bytes into a message: unchanged for an outsider, re-signed for an insider.
    known : whether the receiver knows the signer, and so accepts the unmodified message.
    """

    name: str
    data: bytes
    read: Callable[[bytes], Any]
    wrong: Callable[[bytes, Any], bool] = lambda data, found: True
    sign: Callable[[bytes], bytes] = lambda data: data
    known: bool = True


def specimens() -> list[Specimen]:
    """Return a valid message of every kind, each with its parser, for a receiver that knows `KNOWN` signers."""
    signers = Signers(did_from_public_key(public_key_of(key)) for key in _list_keys(KNOWN))
    return [*_build_exchange_specimens(signers), *_build_statement_specimens(), *_build_unsigned_specimens()]


def _list_keys(count: int) -> list[bytes]:
    """Return `count` fixed 32-byte private keys, starting with `_KEY` and `_OTHER`."""
    return [_KEY, _OTHER, *(index.to_bytes(32, "big") for index in range(2, count))]


def _build_exchange_specimens(signers: Signers) -> list[Specimen]:
    """Build specimens of the messages that a run's agents exchange."""
    session = _build_session()
    change = np.random.default_rng(0).standard_normal(ENTRIES, dtype=np.float32)
    indices = session.selection.select(change, 1)
    reports = (RewardReport("sort", 0.5, 16),)
    envelope, strange = (
        seal(
            session, key, round=1, indices=indices, values=change[indices], adapter=_ZEROS, rewards=reports
        ).data
        for key in (_KEY, _STRANGER)
    )
    tasks = seal_task_message(_ZEROS, _KEY, 1, [SharedTask("sort", 1, "sort cab", 0.5, 8)])
    form = Form(_ZEROS, vocabulary=64, ends=(1,), longest=8, rows=4)
    sampled = Rollouts(1, 0, 0, _ZEROS, np.array([2]), np.array([5, 1]), np.array([-1, -1], np.float32))
    boxes = SealedBoxes(_ZEROS, _KEY), SealedBoxes(_ZEROS, _OTHER)
    author, reader = (did_from_public_key(public_key_of(key)) for key in (_KEY, _OTHER))
    expectation = Expectation(session, signers, max_round=9)

    def read_envelope(data: bytes) -> Update:
        return open_envelope(data, expectation)

    def read_tasks(data: bytes) -> Any:
        return open_task_message(data, _ZEROS, signers, {}, 9)

    def read_rollouts(data: bytes) -> Any:
        return open_rollouts(data, form, signers)

    return [
        Specimen("envelope", envelope, read_envelope),
        Specimen("envelope, signed", envelope, read_envelope, _is_unmergeable, _make_signer("envelope/1")),
        Specimen(
            "envelope, stranger's",
            strange,
            read_envelope,
            sign=_make_signer("envelope/1", key=_STRANGER),
            known=False,
        ),
        Specimen(
            "envelope, countersigned",
            countersign(countersign(envelope, _ZEROS, _OTHER), _ZEROS, _THIRD),
            lambda data: read_envelope(open_countersigned(data, _ZEROS, signers).envelope),
        ),
        Specimen("tasks", tasks, read_tasks),
        Specimen("tasks, signed", tasks, read_tasks, _is_never_wrong, _make_signer("letter/1")),
        Specimen("rollouts", seal_rollouts(form, _KEY, sampled), read_rollouts),
        Specimen(
            "rollouts, signed",
            seal_rollouts(form, _KEY, sampled),
            read_rollouts,
            _is_never_wrong,
            _make_signer("rollouts/1"),
        ),
        Specimen(
            "chunk", cut(_ZEROS, _KEY, 1, bytes(96), 64)[1], lambda d: open_chunk(d, _ZEROS, author, 64)
        ),
        Specimen(
            "start", seal_start(_ZEROS, _KEY, change[:64]), lambda data: open_start(data, _ZEROS, 64, signers)
        ),
        Specimen("sealed box", boxes[0].seal(reader, 1, [b"mail"]), lambda d: boxes[1].open(d, author, 9)),
    ]


def _build_statement_specimens() -> list[Specimen]:
    """Build fuzzing inputs for a key rotation and for signed statements, such as bids and leases.

    Each statement appears twice: to be mutated, and to be mutated and then signed again.
    """
    did = did_from_public_key(public_key_of(_KEY))
    measured = Measurement("sort", "heldout", 0.5, 10, _ZEROS)
    endorsement = seal_endorsement(_OTHER, did, _ZEROS, NOW, measured)
    machine = Resources("cpu", 4096, _ZEROS, _ZEROS)
    able = seal_capabilities(_KEY, 1, NOW, NOW + 3600, machine, [measured], [endorsement])
    beacon, _ = seal_beacon(_KEY, 1000 * NOW, 1000 * NOW, NOW + 60, 3, Requirements(("sort",)))
    bid = seal_bid(_OTHER, _ZEROS, Terms(0.5, 0.5, 0.0, 1.0, 0.0))
    kinds: Sequence[tuple[str, bytes, Callable[[bytes], Any], bytes]] = (
        ("endorsement", endorsement, open_endorsement, _OTHER),
        ("capabilities", able, lambda data: open_capabilities(data, NOW), _KEY),
        (
            "lease",
            seal_lease(_KEY, NOW, able, ["127.0.0.1:1"], 0.5),
            lambda data: open_lease(data, NOW),
            _KEY,
        ),
        ("beacon", beacon.data, open_beacon, _KEY),
        ("bid", bid, open_bid, _OTHER),
        (
            "vouch",
            seal_vouch(_KEY, _ZEROS, 1, bytes(32)),
            lambda data: open_vouch(data, _ZEROS, 1),
            _KEY,
        ),
        ("award", seal_award(_KEY, open_bid(bid), b"task"), open_award, _KEY),
        ("answer", seal_answer(_OTHER, _ZEROS, b"answer", _ZEROS, done=True), open_answer, _OTHER),
    )
    built = []
    for name, data, read, key in kinds:
        built.append(Specimen(name, data, read))
        built.append(
            Specimen(f"{name}, signed", data, read, _is_never_wrong, _make_signer(f"{name}/1", b"", key))
        )
    rotation = seal_rotation(_KEY, _OTHER, 1)
    built.append(
        Specimen("rotation", rotation, lambda data: follow(did, read_rotations(data)), _has_followers)
    )
    return built


def _build_unsigned_specimens() -> list[Specimen]:
    """Build specimens of unsigned payloads and wrappers. Accepted ones must re-encode to the same bytes."""
    direct_message = pack_direct_message(_ZEROS, 1, [b"one", b"two"])
    question = Question("sort", "sort cab", ("short",), "text").to_bytes()
    did = did_from_public_key(public_key_of(_KEY))
    role = encode(RoleRecord(did, "compute", True))
    part = Part(0, (role,), sign_checkpoint(_KEY, did, 1, bytes(32)))
    ledger = pack_ledger(Message((Holding(bytes(8), 1, _ZEROS, False),), (part,)))
    total = np.arange(ENTRIES, dtype=np.int64) << 20
    state = SharedState(9, ((1, did, 3),), ((2, 8),), total).to_bytes()
    return [
        Specimen(
            "shared state", state, lambda data: read_state(*read_digest(data, ENTRIES)[1:]), _is_never_wrong
        ),
        Specimen(
            "delivery head",
            direct_message[:HEAD_BYTES],
            lambda data: read_head(data, _ZEROS, 9),
            _is_never_wrong,
        ),
        Specimen(
            "delivery body",
            direct_message[HEAD_BYTES:],
            read_body,
            lambda data, parsed: pack_bundle({str(n): chunk for n, chunk in enumerate(parsed)}) != data,
        ),
        Specimen(
            "bundle",
            pack_bundle({"0": b"one", "1": b"two"}),
            lambda data: unpack_bundle(data, 16),
            lambda data, parsed: pack_bundle(parsed) != data,
        ),
        Specimen("question", question, read_question, lambda data, parsed: parsed.to_bytes() != data),
        Specimen(
            "lookup",
            pack_message(1, ["sort"], 100),
            read_lookup,
            lambda data, parsed: pack_message(parsed[0], list(parsed[1]), parsed[2]) != data,
        ),
        Specimen("ledger message", ledger, unpack_message, lambda data, parsed: pack_ledger(parsed) != data),
        Specimen("ledger record", role, decode, lambda data, parsed: encode(parsed) != data),
    ]


def _build_session() -> Session:
    """Build the specimens' exchange session: sign-coded top 5 % of `ENTRIES` parameters, sent as deltas."""
    layout = Layout(("adapter",), ((ENTRIES,),))
    selection = build_selection("topk", layout, 0.05)
    return Session(_ZEROS, _ZEROS, layout.digest, "deltas", selection, build_codec("sign"))


def _make_signer(domain: str, run: bytes = _ZEROS, key: bytes = _KEY) -> Callable[[bytes], bytes]:
    """Return a function that replaces a message's last 64 bytes with `key`'s signature for `domain` and `run`.

    `domain` is the message type's signature context, such as "envelope/1".
    """
    private = load_private_key(key)
    separator = f"symphony-fl/{domain}\0".encode()

    def sign(data: bytes) -> bytes:
        body = data[:-SIGNATURE_BYTES]
        return body + private.sign(signed_message(separator, run, body))

    return sign


def _is_never_wrong(data: bytes, parsed: Any) -> bool:
    """Return False, because an insider may send any well-formed message."""
    return False


def _has_followers(data: bytes, parsed: Any) -> bool:
    """Return whether a mutated rotation led to another key."""
    return bool(parsed)


def _is_unmergeable(data: bytes, update: Update) -> bool:
    """Return whether an update has indices or values that cannot be merged."""
    indices = update.indices
    inside = indices.size and 0 <= indices[0] and indices[-1] < ENTRIES and (np.diff(indices) > 0).all()
    return not (inside and indices.shape == update.values.shape and np.isfinite(update.values).all())
