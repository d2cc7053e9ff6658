"""The header of an envelope: a positional msgpack array in canonical form, about 65 bytes.

Header size matters in a 5 kB envelope, so the run, base model, layout and sender are sent as digest prefixes (hints),
which suffice to diagnose a mismatch. The signature covers the run's full digest (`envelope.py`).
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from symphony_fl.exchange.flat import DIGEST_BYTES
from symphony_fl.identity.canonical import pack
from symphony_fl.identity.signatures import SENDER_HINT_BYTES
from symphony_fl.refusals import Malformed, NotFinite
from symphony_fl.stored.envelopes import unpack_header_fields

VERSION = 2
HINT_BYTES = 4
HEADER_LIMIT = 4096
"""The maximum header size in bytes, enough for `MAX_REPORTS` reports."""
MAX_REPORTS = 64
MAX_REPORT_NAME = 32
ROUND_LIMIT = 1 << 31

KINDS = {"values": 0, "deltas": 1, "difference": 2}
"""Payload types: the adapter's values, its change, or its difference from a public copy."""
SELECTION_CODES = {"dense": 0, "random": 1, "cyclic": 2, "topk": 3, "threshold": 4}
CODING_CODES = {
    "float32": 0,
    "bfloat16": 1,
    "float16": 2,
    "int8": 3,
    "int4": 4,
    "int2": 5,
    "sign": 6,
}

_FIRST_PLUGIN_CODE = 128


def code_of(name: str, codes: Mapping[str, int]) -> int:
    """Return the wire code of a selection or codec.

    A plug-in's code is a byte of its name's hash. Both ends know the run's choice, so the code only detects a mismatch.
    """
    if name in codes:
        return codes[name]
    return _FIRST_PLUGIN_CODE + hashlib.sha256(name.encode()).digest()[0] % _FIRST_PLUGIN_CODE


@dataclass(frozen=True)
class RewardReport:
    """A sender's self-reported reward: `mean` over `count` tasks, under a name such as a skill's."""

    name: str
    mean: float
    count: int


@dataclass(frozen=True)
class Header:
    """The fields of an envelope's header, in the order of the wire after the version."""

    run: bytes
    sender: bytes
    round: int
    base: bytes
    layout: bytes
    kind: int
    selection: int
    coding: int
    count: int
    index_bytes: int
    compressed: int
    adapter: bytes
    rewards: tuple[RewardReport, ...]
    heard: int = 0

    def pack(self) -> bytes:
        """Serialize to canonical bytes."""
        reports = [[report.name, report.mean, report.count] for report in self.rewards]
        return pack([VERSION, *(vars(self) | {"rewards": reports}).values()])


def unpack_header(data: bytes) -> Header:
    """Parse and validate a header.

    Raises
    ------
    WrongVersion
        It announces another version.
    Malformed
        The bytes are not canonical output of `pack`.
    NotFinite
        A reported reward is NaN or infinite.
    """
    fields = unpack_header_fields(data, VERSION)
    header = _parse_fields(fields)
    if not all(math.isfinite(report.mean) for report in header.rewards):
        raise NotFinite("a reported reward is not finite")
    return header


def _parse_fields(fields: list[Any]) -> Header:
    """Build a header from its 15 unpacked fields. Raises Malformed for a wrong count, type or range."""
    if len(fields) != 15:
        raise Malformed(f"header: {len(fields)} fields, expected 15")
    header = Header(*fields[1:])
    for value, length in (
        (header.run, HINT_BYTES),
        (header.sender, SENDER_HINT_BYTES),
        (header.base, HINT_BYTES),
        (header.layout, HINT_BYTES),
        (header.adapter, DIGEST_BYTES),
    ):
        if not isinstance(value, bytes) or len(value) != length:
            raise Malformed(f"header: a digest is not {length} bytes")
    for number, limit in (
        (header.round, ROUND_LIMIT),
        (header.kind, 256),
        (header.selection, 256),
        (header.coding, 256),
        (header.count, 1 << 31),
        (header.index_bytes, 1 << 40),
        (header.compressed, 2),
        (header.heard, 1 << 32),
    ):
        if type(number) is not int or not 0 <= number < limit:
            raise Malformed("header: a number is out of range")
    return replace(header, rewards=_parse_reports(header.rewards))


def _parse_reports(rewards: Any) -> tuple[RewardReport, ...]:
    """Parse at most `MAX_REPORTS` [name, mean, count] rows. Raises Malformed, but allows non-finite means."""
    if not isinstance(rewards, list) or len(rewards) > MAX_REPORTS:
        raise Malformed(f"header: the reports must be a list of at most {MAX_REPORTS}")
    reports = []
    for entry in rewards:
        if not isinstance(entry, list) or [type(part) for part in entry] != [str, float, int]:
            raise Malformed("header: a report is not (name, mean, count)")
        if len(entry[0]) > MAX_REPORT_NAME or not 0 <= entry[2] < 1 << 31:
            raise Malformed("header: a report's name or count is out of range")
        reports.append(RewardReport(*entry))
    return tuple(reports)


def check_reports(rewards: Sequence[RewardReport]) -> tuple[RewardReport, ...]:
    """Return the reports with Python float means and int counts.

    Raises ValueError for more than `MAX_REPORTS`, a name that is too long, or a non-finite mean.
    """
    if len(rewards) > MAX_REPORTS:
        raise ValueError(f"{len(rewards)} reward reports, at most {MAX_REPORTS} fit an envelope")
    for report in rewards:
        if len(report.name) > MAX_REPORT_NAME or not math.isfinite(report.mean):
            raise ValueError(f"reward report {report.name[:40]!r}: name too long, or mean not finite")
    return tuple(RewardReport(report.name, float(report.mean), int(report.count)) for report in rewards)
