"""Content types: feedback on completions (section 5.5, 2) and experts' material (5.2 (5), 5.4.3).

    kind            fields                                     the paper's words
    reward          prompt, completion, reward                 explicit scalar rewards R(x, y)
    preference      prompt, chosen, rejected, rationale        ranked pairs, y_1 preferred to y_2
    ranking         prompt, completions (best first)           comparative rankings (5.2 (3))
    annotation      prompt, completion, errors, hallucination  annotated errors or hallucination flags
    demonstration   prompt, completion                         an expert's ideal answer

    document        title, text                                domain-specific corpus
    system_prompt   name, revision, text                       suggested system prompts
    scheme          name, revision, text                       structured schemes, such as the skeleton of a query
    template        name, revision, text, required             reusable scaffolds ("always cite ICD-10")

The last three are guides. Only the highest revision of each name applies.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from symphony_fl.storage.text import half_pair

MAX_TEXT = 200_000  # characters of one field
MAX_ITEMS = 64  # completions of a ranking, errors of an annotation
MAX_REWARD = 1e6
MAX_GUIDE = 2_000  # characters; guides are inserted into prompts
MAX_ELEMENT = 100  # characters of a required element


class FeedbackError(ValueError):
    """Feedback cannot be read, stored or written. The message gives the location and the cause."""


class RecordError(FeedbackError):
    """A record has an invalid field. The message names the field, its value and the allowed values."""


def check_text(name: str, value: object, *, empty: bool = False, most: int = MAX_TEXT) -> None:
    """Raise `RecordError` unless the value is a UTF-8 encodable string of at most ``most`` characters.

    ``name`` is the field named in the error. The empty string is valid only with ``empty``.
    """
    if not isinstance(value, str) or (not value and not empty):
        raise RecordError(f"{name} = {shown(value)}: must be text{'' if empty else ', and not empty'}")
    if len(value) > most:
        raise RecordError(f"{name}: has {len(value)} characters; the limit is {most}")
    if half_pair(value):
        raise RecordError(
            f"{name} = {shown(value)}: contains an unpaired surrogate, which cannot be encoded as UTF-8; "
            "save the file as UTF-8"
        )


def check_texts(name: str, values: object, *, most: int = MAX_TEXT) -> None:
    """Validate a tuple of strings with `check_text`, and limit their number and total length."""
    if not isinstance(values, tuple) or len(values) > MAX_ITEMS:
        raise RecordError(f"{name} = {shown(values)}: must be a list of at most {MAX_ITEMS} strings")
    for value in values:
        check_text(name, value, most=most)
    if (length := sum(map(len, values))) > MAX_TEXT:
        raise RecordError(f"{name}: has {length} characters in total; the limit is {MAX_TEXT}")


def content_length(content: Content) -> int:
    """Return the total number of characters in a content's text fields."""
    values = [getattr(content, name) for name in content.__match_args__]
    texts = (text for value in values for text in (value if isinstance(value, tuple) else (value,)))
    return sum(len(text) for text in texts if isinstance(text, str))


def shown(value: object) -> str:
    """Format a value for an error message, truncated to 60 characters."""
    text = repr(value)
    return text if len(text) <= 60 else f"{text[:57]}..."


@dataclass(frozen=True)
class Reward:
    """A scalar reward R(x, y), on a scale chosen by its author."""

    prompt: str
    completion: str
    reward: float
    kind: ClassVar[str] = "reward"

    def __post_init__(self) -> None:
        check_text("prompt", self.prompt)
        check_text("completion", self.completion, empty=True)
        if isinstance(self.reward, bool) or not isinstance(self.reward, int | float):
            raise RecordError(f"reward = {shown(self.reward)}: must be a number")
        if not abs(self.reward) <= MAX_REWARD:  # also rejects NaN
            raise RecordError(
                f"reward = {shown(self.reward)}: must be from {-MAX_REWARD:g} to {MAX_REWARD:g}"
            )
        object.__setattr__(self, "reward", float(self.reward))  # 1 and 1.0 are the same record


@dataclass(frozen=True)
class Preference:
    """One completion preferred to another, with an optional rationale."""

    prompt: str
    chosen: str
    rejected: str
    rationale: str = ""
    kind: ClassVar[str] = "preference"

    def __post_init__(self) -> None:
        check_text("prompt", self.prompt)
        check_text("chosen", self.chosen, empty=True)
        check_text("rejected", self.rejected, empty=True)
        check_text("rationale", self.rationale, empty=True)
        if self.chosen == self.rejected:
            raise RecordError(f"rejected = {shown(self.rejected)}: must differ from chosen")


@dataclass(frozen=True)
class Ranking:
    """Completions of one prompt, the best first."""

    prompt: str
    completions: tuple[str, ...]
    kind: ClassVar[str] = "ranking"

    def __post_init__(self) -> None:
        check_text("prompt", self.prompt)
        check_texts("completions", self.completions)
        if len(set(self.completions)) != len(self.completions) or len(self.completions) < 2:
            raise RecordError(f"completions = {shown(self.completions)}: must be two or more different texts")


@dataclass(frozen=True)
class Annotation:
    """The errors in a completion. Without errors or a hallucination flag, it marks the completion as correct."""

    prompt: str
    completion: str
    errors: tuple[str, ...] = ()
    hallucination: bool = False
    kind: ClassVar[str] = "annotation"

    def __post_init__(self) -> None:
        check_text("prompt", self.prompt)
        check_text("completion", self.completion, empty=True)
        check_texts("errors", self.errors)
        if not isinstance(self.hallucination, bool):
            raise RecordError(f"hallucination = {shown(self.hallucination)}: must be true or false")


@dataclass(frozen=True)
class Demonstration:
    """An expert's ideal answer: a supervised target."""

    prompt: str
    completion: str
    kind: ClassVar[str] = "demonstration"

    def __post_init__(self) -> None:
        check_text("prompt", self.prompt)
        check_text("completion", self.completion)


@dataclass(frozen=True)
class Document:
    """A text from an expert's domain, for continued pretraining."""

    title: str
    text: str
    kind: ClassVar[str] = "document"

    def __post_init__(self) -> None:
        check_text("title", self.title, empty=True, most=MAX_ELEMENT)
        check_text("text", self.text)


@dataclass(frozen=True)
class Guide:
    """An expert's instructions for answering questions of a domain. It must be short, because prompts include
    it.
    """

    name: str
    revision: int
    text: str

    def __post_init__(self) -> None:
        check_text("name", self.name, most=MAX_ELEMENT)
        if type(self.revision) is not int or not 1 <= self.revision < 2**31:
            raise RecordError(f"revision = {shown(self.revision)}: must be a positive integer")
        check_text("text", self.text, most=MAX_GUIDE)


@dataclass(frozen=True)
class SystemPrompt(Guide):
    """Text to prepend to every question."""

    kind: ClassVar[str] = "system_prompt"


@dataclass(frozen=True)
class Scheme(Guide):
    """A structure to fill: the skeleton of a query, a tree of operations, a chain of steps."""

    kind: ClassVar[str] = "scheme"


@dataclass(frozen=True)
class Template(Guide):
    """A scaffold for answers, with elements that every answer must have.

    ``required`` holds shell patterns. For example, ``[A-TV-Z][0-9][0-9]`` matches any ICD-10 code.
    """

    required: tuple[str, ...]
    kind: ClassVar[str] = "template"

    def __post_init__(self) -> None:
        super().__post_init__()
        check_texts("required", self.required, most=MAX_ELEMENT)


Judged = Reward | Preference | Ranking | Annotation | Demonstration
"""The content types that give feedback on answers to a prompt."""
Content = Judged | Document | SystemPrompt | Scheme | Template
CONTENTS: dict[str, type[Content]] = {
    content.kind: content
    for content in (
        Reward,
        Preference,
        Ranking,
        Annotation,
        Demonstration,
        Document,
        SystemPrompt,
        Scheme,
        Template,
    )
}
"""Content classes by kind."""
