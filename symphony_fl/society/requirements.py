"""A task's requirements for the agent that solves it, as a beacon announces them (section 5.4.2)."""

from __future__ import annotations

from dataclasses import dataclass

KINDS = ("request", "evaluation")
"""A person's request, or tasks whose answers measure the agent (section 5.2 (2))."""
URGENCIES = ("low", "normal", "high")
MAX_SKILLS = 8
MAX_NAME = 64  # characters
MAX_VECTOR = 512  # dimensions


@dataclass(frozen=True)
class Requirements:
    """The required skills, given as tags, as an embedding, or both.

    Attributes
    ----------
    skills : tags, 0..8 names of printable ASCII characters without spaces, each at most 64.
    kind : task type, one of `KINDS`.
    urgency : 0 low, only idle agents bid; 1 normal; 2 high, the first beacon goes further.
    encoder : the name of the vector's encoder; vectors of different encoders cannot be compared.
    vector : the embedding of the task's text, int8 [D] as bytes, D at most 512; empty for tags alone.
    agent : did:key of the only agent that may solve the task; empty for any. Beacons do not carry it.

    Raises
    ------
    ValueError
        A field is out of its range; the message names it.
    """

    skills: tuple[str, ...]
    kind: str = "request"
    urgency: int = 1
    encoder: str = ""
    vector: bytes = b""
    agent: str = ""

    def __post_init__(self) -> None:
        if type(self.skills) is not tuple or len(self.skills) > MAX_SKILLS:
            raise ValueError(f"skills: must be at most {MAX_SKILLS} names")
        for skill in self.skills:
            _check_name("skills", skill)
        if len(set(self.skills)) < len(self.skills):
            raise ValueError("skills: a name is repeated")
        if self.kind not in KINDS:
            raise ValueError(f"kind = {str(self.kind)[:40]!r}: must be one of {', '.join(KINDS)}")
        if type(self.urgency) is not int or not 0 <= self.urgency < len(URGENCIES):
            raise ValueError(f"urgency = {str(self.urgency)[:40]}: must be 0 to {len(URGENCIES) - 1}")
        if type(self.vector) is not bytes or len(self.vector) > MAX_VECTOR:
            raise ValueError(f"vector: must be at most {MAX_VECTOR} bytes")
        if type(self.encoder) is not str or bool(self.encoder) != bool(self.vector):
            raise ValueError("encoder: must be set if and only if vector is set")
        if self.encoder:
            _check_name("encoder", self.encoder)
        if self.agent != "":
            _check_name("agent", self.agent)
        if not self.skills and not self.vector:
            raise ValueError("skills: must name at least one skill unless vector is set")


def _check_name(field: str, value: object) -> None:
    """Raise ValueError, naming `field`, unless `value` is 1 to `MAX_NAME` printable ASCII characters without spaces."""
    if type(value) is not str or not 0 < len(value) <= MAX_NAME or not all("!" <= c <= "~" for c in value):
        raise ValueError(f"{field} = {str(value)[:40]!r}: must be 1 to {MAX_NAME} printable ASCII characters")
