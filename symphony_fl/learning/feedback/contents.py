"""What can be said to an agent: feedback on completions (section 5.5, 2), and experts' material (5.2 (5), 5.4.3).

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

Of the last three, which guide answers, only the highest revision of a name counts.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from symphony_fl.storage.text import half_pair

MAX_TEXT = 200_000  # characters of one field
MAX_ITEMS = 64  # completions of a ranking, errors of an annotation
MAX_REWARD = 1e6
MAX_GUIDE = 2_000  # characters: it stands in prompts
MAX_ELEMENT = 100  # characters of a required element


class FeedbackError(ValueError):
    """Feedback that cannot be read, stored or written; the message says where and what is wrong."""


class RecordError(FeedbackError):
    """A record with a field that is not allowed; the message names the field, its value and what is."""


def check_text(name: str, value: object, *, empty: bool = False, most: int = MAX_TEXT) -> None:
    """Raises RecordError unless this is text of that length that UTF-8 can hold."""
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
    """The same of a few texts, which have that length together."""
    if not isinstance(values, tuple) or len(values) > MAX_ITEMS:
        raise RecordError(f"{name} = {shown(values)}: must be a list of at most {MAX_ITEMS} strings")
    for value in values:
        check_text(name, value, most=most)
    if (length := sum(map(len, values))) > MAX_TEXT:
        raise RecordError(f"{name}: has {length} characters in total; the limit is {MAX_TEXT}")


def content_length(content: Content) -> int:
    """Characters of all its texts."""
    values = [getattr(content, name) for name in content.__match_args__]
    texts = (text for value in values for text in (value if isinstance(value, tuple) else (value,)))
    return sum(len(text) for text in texts if isinstance(text, str))


def shown(value: object) -> str:
    """A value as an error names it."""
    text = repr(value)
    return text if len(text) <= 60 else f"{text[:57]}..."


@dataclass(frozen=True)
class Reward:
    """A scalar reward R(x, y), on a scale of the giver's own."""

    prompt: str
    completion: str
    reward: float
    kind: ClassVar[str] = "reward"

    def __post_init__(self) -> None:
        check_text("prompt", self.prompt)
        check_text("completion", self.completion, empty=True)
        if isinstance(self.reward, bool) or not isinstance(self.reward, int | float):
            raise RecordError(f"reward = {shown(self.reward)}: must be a number")
        if not abs(self.reward) <= MAX_REWARD:  # NaN, too
            raise RecordError(
                f"reward = {shown(self.reward)}: must be from {-MAX_REWARD:g} to {MAX_REWARD:g}"
            )
        object.__setattr__(self, "reward", float(self.reward))  # 1 and 1.0 are the same record


@dataclass(frozen=True)
class Preference:
    """One completion preferred to another, and why."""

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
    """What is wrong with a completion; no errors and no hallucination say that nothing is."""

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
    """A text of an expert's domain, to learn its language from."""

    title: str
    text: str
    kind: ClassVar[str] = "document"

    def __post_init__(self) -> None:
        check_text("title", self.title, empty=True, most=MAX_ELEMENT)
        check_text("text", self.text)


@dataclass(frozen=True)
class Guide:
    """How an expert wants questions of a domain answered. It stands in prompts, so it is short."""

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
    """Words that are to stand before every question."""

    kind: ClassVar[str] = "system_prompt"


@dataclass(frozen=True)
class Scheme(Guide):
    """A structure to fill: the skeleton of a query, a tree of operations, a chain of steps."""

    kind: ClassVar[str] = "scheme"


@dataclass(frozen=True)
class Template(Guide):
    """A scaffold for answers, with elements that every answer must have.

    ``required``: each as a shell pattern, so that ``[A-TV-Z][0-9][0-9]`` is any code of ICD-10.
    """

    required: tuple[str, ...]
    kind: ClassVar[str] = "template"

    def __post_init__(self) -> None:
        super().__post_init__()
        check_texts("required", self.required, most=MAX_ELEMENT)


Judged = Reward | Preference | Ranking | Annotation | Demonstration
"""What says something of answers to a prompt."""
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
"""Kind -> its class."""
