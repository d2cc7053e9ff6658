"""What a person asks for (section 5.3), and how much of it is taken."""

from __future__ import annotations

from dataclasses import dataclass

from symphony_fl.storage.text import half_pair

MAX_TEXT = 4_000  # characters of a request
MAX_DOCUMENT = 100_000  # characters of a document
MAX_CONSTRAINTS = 16
MAX_ANSWERS = 8
MAX_SECONDS = 600.0


class RequestError(ValueError):
    """A request that cannot be taken; the message names the field, its value and what is allowed."""


@dataclass(frozen=True)
class Request:
    """A request in plain words, with structured input where there is some (section 5.2 (3)).

    Attributes
    ----------
    text : what is asked.
    document : data that the request is about. It is never read as an instruction.
    constraints : sentences that an answer has to respect; put before agents as the requester's words.
    answers : candidate answers wanted for every subtask, each of another agent.
    seconds : until an answer is of use.
    consent : the request and its answers may be trained on.

    Raises
    ------
    RequestError
        A field is out of its range.
    """

    text: str
    document: str = ""
    constraints: tuple[str, ...] = ()
    answers: int = 1
    seconds: float = 30.0
    consent: bool = False

    def __post_init__(self) -> None:
        if not self.text.strip() or len(self.text) > MAX_TEXT:
            raise RequestError(
                f"text has {len(self.text)} characters: must have 1 to {MAX_TEXT} and must not be blank"
            )
        if len(self.document) > MAX_DOCUMENT:
            raise RequestError(f"document has {len(self.document)} characters; the limit is {MAX_DOCUMENT}")
        if len(self.constraints) > MAX_CONSTRAINTS or any(len(one) > MAX_TEXT for one in self.constraints):
            raise RequestError(
                f"constraints: must be at most {MAX_CONSTRAINTS}, each of at most {MAX_TEXT} characters"
            )
        for name, text in (
            ("text", self.text),
            ("document", self.document),
            ("constraints", "".join(self.constraints)),
        ):
            if half_pair(text):
                raise RequestError(
                    f"{name}: contains an unpaired surrogate, which cannot be encoded as UTF-8"
                )
        if not 1 <= self.answers <= MAX_ANSWERS:
            raise RequestError(f"answers = {self.answers}: must be 1 to {MAX_ANSWERS}")
        if not 0 < self.seconds <= MAX_SECONDS:  # NaN, too
            raise RequestError(f"seconds = {self.seconds}: must be above 0 and at most {MAX_SECONDS:g}")
