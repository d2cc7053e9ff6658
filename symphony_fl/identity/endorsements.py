"""Measurements of an agent's skill, and endorsements: measurements signed by another agent.

A measurement is a mean outcome and a sample count. Its confidence interval is derived from these, so a statement
cannot claim more certainty than its evidence (Wilson, "Probable inference", JASA 1927). An endorsement also names the
endorser, the subject and the weights that were measured.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Any

from symphony_fl import refusals
from symphony_fl.identity.did_key import did_from_public_key, public_key_from_did
from symphony_fl.identity.signatures import open_statement, seal_statement

DIGEST_BYTES = 16
TIME_LIMIT = 1 << 40  # seconds since 1970
MAX_NAME = 64  # characters
MAX_COUNT = (1 << 31) - 1
KINDS = ("heldout", "requests", "challenges")
"""The kinds of outcome: answers to held-out tasks, judged answers to requests, or resource challenges."""

ENDORSEMENT_LIMIT = 512  # bytes
_VERSION = 1
_DOMAIN = b"symphony-fl/endorsement/1\0"
_Z = 1.959964  # the normal quantile for a 95 % interval


@dataclass(frozen=True)
class Measurement:
    """An agent's score on one skill.

    Attributes
    ----------
    skill : its name: printable characters without spaces, at most 64.
    kind : the kind of outcome, one of `KINDS`.
    score : mean outcome in [0, 1]; single precision once it was sealed.
    count : the number of outcomes, 1 .. 2^31 - 1.
    digest : 16-byte digest of the outcomes, for comparison with the measuring agent's records.

    Raises
    ------
    ValueError
        A field is out of its range; the message names it.
    """

    skill: str
    kind: str
    score: float
    count: int
    digest: bytes

    def __post_init__(self) -> None:
        check_name("skill", self.skill)
        if self.kind not in KINDS:
            raise ValueError(f"kind = {str(self.kind)[:40]!r}: must be one of {', '.join(KINDS)}")
        if type(self.score) is not float or not 0 <= self.score <= 1:
            raise ValueError(f"score = {str(self.score)[:40]}: must be a float from 0 to 1")
        check_number("count", self.count, 1, MAX_COUNT)
        check_digest("digest", self.digest)

    @property
    def interval(self) -> tuple[float, float]:
        """The 95 % interval for the true mean."""
        return wilson_interval(self.score, self.count)

    def fields(self) -> list[object]:
        """Return the fields in wire order."""
        return [self.skill, self.kind, self.score, self.count, self.digest]


@dataclass(frozen=True)
class Endorsement:
    """One agent's measurement of another.

    Attributes
    ----------
    endorser, subject : did:keys.
    weights : digest of the measured weights, 16 bytes: the subject's adapter, or for its resources the base model.
    issued : seconds since 1970.
    measured : the result.
    """

    endorser: str
    subject: str
    weights: bytes
    issued: int
    measured: Measurement


def wilson_interval(mean: float, count: float) -> tuple[float, float]:
    """Return the 95 % Wilson interval for the mean of `count` > 0 outcomes in [0, 1].

    For graded outcomes it is conservative.
    """
    z2 = _Z * _Z / count
    middle = (mean + z2 / 2) / (1 + z2)
    half = math.sqrt(z2 * (mean * (1 - mean) + z2 / 4)) / (1 + z2)
    return max(0.0, middle - half), min(1.0, middle + half)


def seal_endorsement(
    private_key: bytes, subject: str, weights: bytes, issued: int, measured: Measurement
) -> bytes:
    """Sign a measurement of the agent with did:key `subject`. Raises ValueError if a field is out of range.

    `weights` is the 16-byte digest of the measured weights, and `issued` is Unix time.
    """
    check_digest("weights", weights)
    check_number("issued", issued, 0, TIME_LIMIT)
    fields = [_VERSION, public_key_from_did(subject), weights, issued, measured.fields()]
    return seal_statement(_DOMAIN, private_key, fields)


def open_endorsement(data: bytes) -> Endorsement:
    """Verify and parse an endorsement. Raises one of `CAPABILITY_REFUSALS`."""
    endorser, fields = open_statement(_DOMAIN, data, "endorsement", _VERSION, ENDORSEMENT_LIMIT)
    try:
        _, subject, weights, issued, row = fields
        check_digest("weights", weights)
        check_number("issued", issued, 0, TIME_LIMIT)
        return Endorsement(endorser, did_from_public_key(subject), weights, issued, read_measurement(row))
    except (TypeError, ValueError) as error:
        raise refusals.Malformed(f"endorsement: {error}") from None


def read_measurement(row: Any) -> Measurement:
    """Parse a measurement from its five fields. Raises ValueError if they are invalid."""
    if not isinstance(row, list) or len(row) != 5:
        raise ValueError("a measurement is not (skill, kind, score, count, digest)")
    return Measurement(*row)


def check_name(what: str, value: Any) -> None:
    """Raise ValueError unless `value` is 1 to 64 printable characters without spaces."""
    if type(value) is not str or not 0 < len(value) <= MAX_NAME or not value.isprintable() or " " in value:
        raise ValueError(f"{what} = {str(value)[:40]!r}: must be 1 to {MAX_NAME} characters without spaces")


def check_number(what: str, value: Any, least: int, most: int) -> None:
    """Raise ValueError unless `value` is an integer from `least` to `most`."""
    if type(value) is not int or not least <= value <= most:
        raise ValueError(f"{what} = {str(value)[:40]}: must be an integer from {least} to {most}")


def check_digest(what: str, value: Any) -> None:
    """Raise ValueError unless `value` is 16 bytes."""
    if type(value) is not bytes or len(value) != DIGEST_BYTES:
        raise ValueError(f"{what}: must be {DIGEST_BYTES} bytes")
