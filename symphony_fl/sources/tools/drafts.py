"""The subjects of requests: a chain of calls, a failed search, a call that lacks a value, or an unserved action."""

from __future__ import annotations

import random
import re
from collections.abc import Container, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from symphony_fl.sources.tools.chains import PLACEHOLDERS, Chain, Link, Origins, draw_chain, fail_search
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.sources.tools.values import Detail
from symphony_fl.sources.tools.words import (
    DIRECTIONS,
    VERB_CONCEPTS,
    find_concepts,
    list_synonyms,
    split_name,
    split_words,
)
from symphony_fl.tools.tool import Signature, ToolkitError, build_validator

UNSERVED = "no tool"
INCOMPLETE = "missing value"
DECLINE = "I'm sorry, but I don't have a tool for that. Can I help with anything else?"
ATTEMPTS = 8
REPLY_DETAILS = 2
MAX_ACTION_CHARACTERS = 160
_P_NAME = 0.3  # that the tool's name describes the action
_P_CONTINUE = 0.75  # that a search for an id is followed by its use, since users rarely want the id
_P_NOT_FOUND = 0.15  # that the search of a chain fails; without such tasks, a model then invents an id
_P_SYNONYM = 0.5
# Model-written. An action is used only if it shares no noun with the tools.
_ERRANDS = (
    "Order a taxi to the airport; Renew my passport; Get the balance of my savings; Cancel my gym membership; "
    "Book a haircut for 3 pm; Add 2 onions to the groceries; Find a dentist nearby; Change my password; "
    "Get the score of the match; Call my sister; Pay the water bill; Track my parcel; Print 20 flyers; "
    "Reserve a table for 6; Get the next train to Leeds; Increase my overdraft by 200; Report a stolen bicycle; "
    "Start the car; Delete my old photos; Get my step count; Remove Paul from the team; Sell 15 shares; "
    "Set my status to away; Get the headlines; Refill my prescription; Turn off roaming; Feed the cat; "
    "Check the traffic on the bridge; Get the opening hours of the museum; Apply for 5 days of leave"
).split("; ")


@dataclass(frozen=True)
class Draft:
    """A request before its wording.

    Attributes
    ----------
    kind : a tool's name, `UNSERVED` or `INCOMPLETE`.
    tool, action : the tool that is asked for, if any, and a sentence about it.
    chain : the right calls; `reply`: the answer after them, if the action must not be taken.
    forbidden : values that the request must not state.
    required : the names of the calls' required parameters.
    """

    kind: str
    tool: str
    action: str
    details: Sequence[Detail] = ()
    chain: Chain = field(default_factory=Chain)
    reply: str = ""
    forbidden: Sequence[Any] = ()
    only_reads: bool = False
    required: Container[str] = ()

    def list_numbers(self) -> list[Detail]:
        """Return the details that are numbers, without truth values."""
        return [one for one in self.details if type(one.value) in (int, float)]

    def format_plainly(self) -> str:
        """Return a program's wording."""
        details = " and ".join(f"{' '.join(split_name(name))} {value}" for name, value, _ in self.details)
        return f"{self.action} with {details}" if details else self.action

    def format_reply(self) -> str:
        """Return a program's wording of the last reply."""
        if self.reply:
            return self.reply
        subject = " ".join(split_name(self.tool)[1:]) or "result"
        values = " and ".join(str(one.value) for one in self.details[:REPLY_DETAILS])
        if values:
            subject += f" for {values}"
        return f"The {subject} is ready." if self.only_reads else f"The {subject} has been updated."


class Drafter:
    """Draws drafts for the offered `tools`."""

    def __init__(self, trials: Trials, origins: Origins, tools: Sequence[str], rng: random.Random) -> None:
        self._trials = trials
        self._origins = origins
        self._rng = rng
        self.signatures = {name: trials.signatures[name] for name in tools}

    def draw(self, kind: str) -> Draft:
        """Return a draft of a kind or, if it has none, for any tool. Raises ToolkitError if no call is valid."""
        links = [(tool, one) for (tool, _), one in self._origins.items() if isinstance(one, Link)]
        users = [tool for tool, link in links if link.tool == kind and tool in self.signatures]
        if users and kind in self._trials.readers and self._rng.random() < _P_CONTINUE:
            kind = self._rng.choice(users)
        others = self._rng.sample(list(self.signatures), len(self.signatures))
        special = {UNSERVED: self._draw_unserved, INCOMPLETE: self._draw_incomplete}
        for name in [kind, *others]:
            draft = special[name]() if name in special else self._draw_call(name)
            if draft and draft.chain.references and self._rng.random() < _P_NOT_FOUND:
                return self._draw_not_found(draft) or draft
            if draft:
                return draft
        raise ToolkitError(
            f"--tools: no sampled call fits {', '.join(others):.200}; add `examples` to the schemas"
        )

    def _draw_call(self, tool: str) -> Draft | None:
        """Return a successful chain, or else one that at least fits the schema."""
        chain = None
        for _ in range(ATTEMPTS):
            tried = draw_chain(self._trials, self._origins, tool, self._rng)
            if tried.has_succeeded:
                chain = tried
                break
            if tried.is_complete and _is_valid(self.signatures[tool], tried.calls[-1]["arguments"]):
                chain = tried
        if chain is None:
            return None
        called = {call["name"] for call in chain.calls}
        schemas = [self.signatures[name]["parameters"] for name in called]
        return Draft(
            tool,
            tool,
            self._describe_action(tool, chain.details),
            chain.details,
            chain,
            forbidden=self._list_values(called),
            only_reads=tool in self._trials.readers,
            required=frozenset(name for schema in schemas for name in schema.get("required", ())),
        )

    def _list_values(self, tools: Container[str]) -> list[Any]:
        """Return the known values of the tools' text parameters."""
        texts: list[Any] = []
        for (tool, _), origin in self._origins.items():
            if tool in tools and not isinstance(origin, Link):
                texts += origin
        return texts

    def _draw_not_found(self, draft: Draft) -> Draft | None:
        """Return the draft with a text that its search does not find. Other tools' values make it plausible."""
        others = self.signatures.keys() - {call["name"] for call in draft.chain.calls}
        texts = self._list_values(others) or list(PLACEHOLDERS)
        for text in self._rng.choices(texts, k=ATTEMPTS):
            if chain := fail_search(self._trials, draft.chain, text):
                reply = f"I'm sorry, but I couldn't find {text}."
                return replace(draft, details=chain.details, chain=chain, reply=reply)
        return None

    def _draw_incomplete(self) -> Draft | None:
        for tool in self._rng.choices(list(self.signatures), k=ATTEMPTS):
            if not (draft := self._draw_call(tool)):
                continue
            # The wording of an action often implies a choice or a truth value.
            free = [one for one in draft.details if not (one.choices or isinstance(one.value, bool))]
            if names := [one.name for one in free if one.name in draft.required]:
                name = self._rng.choice(names)
                details = [one for one in draft.details if one.name != name]
                reply = f"Could you tell me the {' '.join(split_name(name))}?"
                return replace(draft, kind=INCOMPLETE, details=details, chain=Chain(), reply=reply)
        return None

    def _draw_unserved(self) -> Draft | None:
        texts = [tool[key] for tool in self._trials.signatures.values() for key in ("name", "description")]
        nouns = find_concepts(*texts) - VERB_CONCEPTS
        if not (errands := [one for one in _ERRANDS if not find_concepts(one) & nouns]):
            return None
        action = self._rng.choice(errands)
        return Draft(UNSERVED, "", action, reply=DECLINE, only_reads=action.startswith("Get"))

    def _describe_action(self, tool: str, details: Sequence[Detail]) -> str:
        """Return the description's first sentence without the choices not taken, or the name, with a varied verb."""
        action: str = re.split(r"\.(?:\s|$)|\n", self.signatures[tool]["description"])[0][
            :MAX_ACTION_CHARACTERS
        ]
        others = {str(one).casefold() for detail in details for one in detail.choices if one != detail.value}
        chosen = [str(one.value).casefold() for one in details if one.choices]
        action = next((one for one in action.split(", or ") if set(chosen) & set(split_words(one))), action)
        for other in map(re.escape, sorted(others)):
            action = re.sub(rf"(?i)\b{other}(?:,? or|,) |,? or {other}\b", "", action)
        is_named = not others and len(split_name(tool)) > 1 and self._rng.random() < _P_NAME
        if is_named or not action or others & set(split_words(action)):
            action = " ".join(split_name(tool))
        return vary_verb(action, details, self._rng)


def vary_verb(action: str, details: Sequence[Detail], rng: random.Random) -> str:
    """Return an action as a sentence, sometimes with a synonym of its verb or of a chosen direction."""
    chosen = [str(one.value).casefold() for one in details if one.choices]
    verb, space, rest = action.partition(" ")
    synonyms = list_synonyms(next((DIRECTIONS[one] for one in chosen if one in DIRECTIONS), verb.casefold()))
    if synonyms and verb.casefold() not in chosen and rng.random() < _P_SYNONYM:
        verb = rng.choice(synonyms)
    return verb.capitalize() + space + rest


def _is_valid(signature: Signature, arguments: dict[str, Any]) -> bool:
    try:
        build_validator(signature["name"], signature["parameters"])(arguments)
    except ValueError:
        return False
    return True
