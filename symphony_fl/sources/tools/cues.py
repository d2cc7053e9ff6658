"""The content of a user's turn, and the prompts with which the writer words it or thinks of values."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from symphony_fl.sources.tools.words import spell_name
from symphony_fl.tools.tool import Signature

MAX_NOTE_CHARACTERS = 160  # of a description
SEPARATOR = " | "  # of values
USER = "\nUser:"


class Fact(NamedTuple):
    """A value that the user states, with the `words` for it. `choices` are all values that it can take, if few."""

    name: str
    value: Any
    words: str
    choices: tuple[Any, ...] = ()


class Wording(NamedTuple):
    """A user's turn, and the assistant's question before it, if any."""

    text: str
    question: str = ""

    def format_completion(self) -> str:
        """Return what the writer adds to its prompt."""
        return f" {self.question}{USER} {self.text}" if self.question else f" {self.text}"


@dataclass(frozen=True)
class Cue:
    """A request for `tool` without the values `missing`, or an answer to the assistant's question about those."""

    tool: Signature
    facts: Sequence[Fact]
    missing: Sequence[str] = ()
    is_answer: bool = False

    def format_prompt(self) -> str:
        """Return the writer's prompt."""
        facts = "; ".join(f"{spell_name(one.name)} = {one.words}" for one in self.facts)
        missing = ", ".join(map(spell_name, self.missing))
        if self.is_answer:
            return f"{_introduce(self.tool)}\nAsk: {missing}\nAnswer: {facts}\nAssistant:"
        omitted = f"\nOmit: {missing}" if missing else ""
        return f"{_introduce(self.tool)}{omitted}\nSay: {facts or 'nothing more'}{USER}"

    def negate(self) -> Cue:
        """Return the cue of a user who wants the tool not to run."""
        name, text = self.tool["name"], self.tool["description"]
        opposite = {"name": f"do_not_{name}", "description": f"Do not {text[:1].lower()}{text[1:]}"}
        return replace(self, tool={**self.tool, **opposite})

    def format_plainly(self) -> Wording:
        """Return a program's wording."""
        facts = ", ".join(f"{spell_name(one.name)} {one.words}" for one in self.facts)
        if self.is_answer:
            return Wording(facts, f"{', '.join(map(spell_name, self.missing)).capitalize()}?")
        return Wording(f"{spell_name(self.tool['name'])} {facts}".strip())


def spell_value(value: object) -> str:
    """Return a scalar as a cue shows it."""
    return str(value).lower() if isinstance(value, bool) else str(value)


def format_value_prompt(tool: Signature, name: str, note: str) -> str:
    """Return the writer's prompt for values of a parameter with the description `note`."""
    note = " ".join(note.split())[:MAX_NOTE_CHARACTERS].rstrip(".")
    return f"{_introduce(tool)}\nValues of {spell_name(name)}{f' ({note})' if note else ''}:"


def _introduce(tool: Signature) -> str:
    sentence = re.split(r"(?<=[.!?])\s", tool["description"], maxsplit=1)[0]
    return f"{spell_name(tool['name'])}: {' '.join(sentence.split())[:MAX_NOTE_CHARACTERS]}"
