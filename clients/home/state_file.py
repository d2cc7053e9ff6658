"""An agent's state as one compact, checksummed safetensors file.

- Identical arrays are stored once. A round's starting point equals the adapter unless updates arrived since.
- Integer arrays use only as many bytes per element as their largest needs. On the grid of `exchange/fixed_point.py`
  that is five or six of eight, since the grid's range is far beyond any adapter.

Both are lossless. The arrays of a loaded state do not share memory.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
from safetensors import SafetensorError, safe_open
from safetensors.numpy import save

from clients.home.founding import HomeError
from symphony_fl.storage.checkpoints import compute_checksum, hash_array
from symphony_fl.storage.versions import STATE_VERSION
from symphony_fl.stored.states import is_convertible, upgrade_state

FORMAT = f"symphony-home-{STATE_VERSION}"
OLDER = ("symphony-home-1", "symphony-home-2", "symphony-home-3")  # never released; had other checksums


ENVELOPES = ("relay", "held", "evidence")
"""Fields of `State` that hold envelopes under labels."""


class DamagedError(HomeError):
    """A state file is corrupt."""


@dataclass
class State:
    """An agent's persistent state after a complete round.

    Attributes
    ----------
    adapter : float32 [P], the flat adapter
    arrays : named arrays of the learner (optimizer/...) and of the exchange rule (rule/...)
    outbox : round -> label -> envelope sent in it (labels: `clients/protocol/addressing.py`); the last rounds only
    relay : label -> envelopes of others, forwarded unchanged with the next round's
    round : rounds of local improvement finished
    last_seen : did:key -> newest round merged from that sender
    heard : did:key -> this agent's round when it last merged that sender's (agents without a round barrier)
    roster : agent number -> did:key, pinned when first received
    tasks : JSON objects of the neighbours' tasks accepted for the next round (`clients/agents/task_sharing.py`)
    letters : did:key -> newest round of which a task message was opened
    debts : did:key -> [this agent's round, seconds]: executor time its tasks used
    held : "round/agent" -> the envelope, of the last rounds (`clients/exchange/forwarding.py`)
    excluded : did:key -> [agent number, the first round whose updates do not count]
    earlier : did:key that was rotated -> [agent number, the last round in which it is valid], oldest first
    evidence : "did:key/0" and "/1" -> two envelopes that contradict each other
    reports : round -> its reply, resent if that round is requested again; the last rounds only
    """

    adapter: np.ndarray
    arrays: dict[str, np.ndarray] = field(default_factory=dict)
    outbox: dict[int, dict[str, bytes]] = field(default_factory=dict)
    relay: dict[str, bytes] = field(default_factory=dict)
    round: int = 0
    last_seen: dict[str, int] = field(default_factory=dict)
    roster: dict[str, str] = field(default_factory=dict)
    reports: dict[int, dict[str, Any]] = field(default_factory=dict)
    tasks: list[dict[str, Any]] = field(default_factory=list)
    letters: dict[str, int] = field(default_factory=dict)
    heard: dict[str, int] = field(default_factory=dict)
    debts: dict[str, list[float]] = field(default_factory=dict)
    held: dict[str, bytes] = field(default_factory=dict)
    excluded: dict[str, list[Any]] = field(default_factory=dict)
    evidence: dict[str, bytes] = field(default_factory=dict)
    earlier: dict[str, list[int]] = field(default_factory=dict)


def packed(state: State) -> tuple[bytes, str]:
    """Serialize an agent's whole state to (safetensors content, checksum), which `read_state` reads back."""
    tensors: dict[str, np.ndarray] = {
        "adapter": np.ascontiguousarray(state.adapter, np.float32),
        **state.arrays,
    }
    for round, envelopes in state.outbox.items():
        tensors |= _wrap_envelopes(f"outbox/{round}/", envelopes)
    for name in ENVELOPES:
        tensors |= _wrap_envelopes(f"{name}/", getattr(state, name))
    meta: dict[str, Any] = {
        "outbox": {str(round): list(envelopes) for round, envelopes in state.outbox.items()},
        **{name: list(getattr(state, name)) for name in ENVELOPES},
        "round": state.round,
        "last_seen": state.last_seen,
        "roster": state.roster,
        "reports": {str(round): report for round, report in state.reports.items()},
        "tasks": state.tasks,
        "letters": state.letters,
        "heard": state.heard,
        "debts": state.debts,
        "excluded": state.excluded,
        "earlier": state.earlier,
    }
    return _serialize(meta, tensors)


def read_state(path: Path) -> tuple[State, str]:
    """Read a file written by `packed`, and return (state, checksum).

    Raises
    ------
    DamagedError
        The file is missing, does not parse, or fails its checksum.
    HomeError
        The file has another format version.
    """
    meta, arrays, checksum = _read_file(path)
    adapter = arrays.pop("adapter")
    outbox = {
        int(round): {label: arrays.pop(f"outbox/{round}/{label}").tobytes() for label in labels}
        for round, labels in meta["outbox"].items()
    }
    relay, stored_envelopes, evidence = (
        {label: arrays.pop(f"{name}/{label}").tobytes() for label in meta[name]} for name in ENVELOPES
    )
    reports = {int(round): report for round, report in meta["reports"].items()}
    names = ("round", "last_seen", "roster", "tasks", "letters", "heard", "debts", "excluded", "earlier")
    fields = {name: meta[name] for name in names}
    state = State(
        adapter, arrays, outbox, relay, reports=reports, held=stored_envelopes, evidence=evidence, **fields
    )
    return state, checksum


@dataclass(frozen=True)
class KeptMail:
    """A journal of received envelopes, by label.

    Attributes
    ----------
    newest : the highest acceptable round on arrival; for None see `Exchange.merge`
    """

    mail: dict[str, bytes]
    newest: int | None

    @property
    def size(self) -> int:
        """The total size of the envelopes in bytes."""
        return sum(map(len, self.mail.values()))


def packed_mail(kept: KeptMail, after: str) -> bytes:
    """Serialize the journal that follows the commit with checksum `after`."""
    meta = {"after": after, "mail": list(kept.mail), "newest": kept.newest}
    return _serialize(meta, _wrap_envelopes("mail/", kept.mail))[0]


def read_mail(path: Path) -> tuple[KeptMail, str]:
    """Read a journal, and return it with the checksum of the preceding commit. Raises as `read_state` does."""
    meta, arrays, _ = _read_file(path)
    mail = {label: arrays[f"mail/{label}"].tobytes() for label in meta["mail"]}
    return KeptMail(mail, meta["newest"]), str(meta["after"])


def _wrap_envelopes(prefix: str, texts: Mapping[str, bytes]) -> dict[str, np.ndarray]:
    """Return labelled messages as uint8 arrays named `prefix` + label, which safetensors can store."""
    return {prefix + label: np.frombuffer(text, np.uint8) for label, text in texts.items()}


def _serialize(meta: Mapping[str, Any], tensors: Mapping[str, np.ndarray]) -> tuple[bytes, str]:
    """Serialize metadata and named arrays to (safetensors content, checksum).

    Identical arrays are stored once, and int64 arrays in as few bytes as they need.
    """
    stored: dict[str, np.ndarray] = {}
    digests: dict[str, bytes] = {}
    first: dict[bytes, str] = {}  # digest -> name
    same: dict[str, str] = {}
    integer_names = [name for name, tensor in tensors.items() if tensor.dtype == np.int64 and tensor.ndim]
    for name, tensor in tensors.items():
        narrow = _narrow_integers(tensor) if name in integer_names else tensor
        digest = hash_array(narrow)
        if digest in first and (name in integer_names) == (first[digest] in integer_names):
            same[name] = first[digest]
            continue
        stored[name] = narrow
        digests[name] = digest
        first.setdefault(digest, name)
    text = json.dumps({"format": FORMAT, "same": same, "whole": integer_names, **meta})
    checksum = compute_checksum(text, digests)
    return save(stored, {"state": text, "sha256": checksum}), checksum


def _read_file(path: Path) -> tuple[dict[str, Any], dict[str, np.ndarray], str]:
    """Read and verify a file written by `_serialize`, and return (metadata, arrays, checksum).

    An older format is upgraded in memory. Raises DamagedError if the file is missing or corrupt, and HomeError
    for another format version.
    """
    if os.path.lexists(path) and not path.is_file():
        raise DamagedError(f"{path}: corrupt (not a regular file)")
    try:
        with safe_open(path, framework="numpy") as file:
            text = file.metadata()["state"]
            checksum = file.metadata()["sha256"]
            arrays = {name: file.get_tensor(name) for name in file.keys()}
        meta: dict[str, Any] = dict(json.loads(text))
    except (SafetensorError, KeyError, TypeError, ValueError, OSError) as error:
        raise DamagedError(f"{path}: corrupt ({error})") from None
    if is_convertible(text, arrays, checksum):
        return *upgrade_state(meta, arrays), checksum
    intact = compute_checksum(text, {name: hash_array(array) for name, array in arrays.items()}) == checksum
    if meta.get("format") != FORMAT and (intact or str(meta.get("format")) in OLDER):
        raise HomeError(
            f"{path}: format {meta['format']!r}, this version reads {FORMAT!r}; use the release that wrote it"
        )
    if not intact:
        raise DamagedError(f"{path}: corrupt (checksum mismatch)")
    arrays |= {name: arrays[other].copy() for name, other in meta["same"].items()}
    return meta, arrays | {name: _widen_integers(arrays[name]) for name in meta["whole"]}, checksum


def _narrow_integers(numbers: np.ndarray) -> np.ndarray:
    """Truncate int64 [...] to as few bytes as the largest needs: uint8 [..., bytes], little-endian."""
    low = int(numbers.min(initial=0))
    high = int(numbers.max(initial=0))
    width = 1 + max(high.bit_length(), (~low).bit_length()) // 8
    return np.ascontiguousarray(_view_bytes(np.ascontiguousarray(numbers, "<i8"))[..., :width])


def _widen_integers(octets: np.ndarray) -> np.ndarray:
    """Invert `_narrow_integers`."""
    width = octets.shape[-1]
    numbers = np.zeros(octets.shape[:-1], "<i8")
    _view_bytes(numbers)[..., :width] = octets
    numbers <<= 64 - 8 * width
    numbers >>= 64 - 8 * width  # sign extension
    return numbers.astype(np.int64, copy=False)


def _view_bytes(numbers: np.ndarray) -> np.ndarray:
    """View int64 [...] as uint8 [..., 8]."""
    return numbers.view(np.uint8).reshape(*numbers.shape, 8)
