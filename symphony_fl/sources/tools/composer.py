"""Whole dialogues: a program plans them, and the writer words their turns."""

from __future__ import annotations

import random
import re
from collections import defaultdict
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import date
from functools import cache, partial
from itertools import takewhile
from typing import Any

from symphony_fl.sources.tools.chains import Chain, Reference
from symphony_fl.sources.tools.cues import Wording
from symphony_fl.sources.tools.plans import Plan, Planner
from symphony_fl.sources.tools.starter.dialogues import Dialogue, read_corpus
from symphony_fl.sources.tools.words import describe_tools, rank_similar
from symphony_fl.sources.tools.writing import Attempt, Writer
from symphony_fl.tools.messages import DECLINE, Message
from symphony_fl.tools.tool import Signature

MAX_UNRELATED_CHARACTERS = 120
RELATED_SHARE = 0.25  # of the corpus's toolsets, whose requests the tools might serve
_P_DATED = 0.5  # of a dialogue that does not need the date
_P_RESULT = 0.3  # that a dialogue shows the last result, after which no call is due
_P_DECLINE = 0.3  # that the wording of a refusal is taught


@dataclass(frozen=True)
class Composition:
    """A dialogue about `tool`, or about none. `references` are those of the chain at its end."""

    tool: str
    dialogue: Dialogue
    references: Sequence[Reference] = ()
    is_plain: bool = False  # whether a program has worded it


@dataclass
class Composer:
    """Composes dialogues of one day about some `tools`.

    Attributes
    ----------
    passes : the attempts at each turn; with 0, the writer words none.
    attempts : all wordings so far.
    """

    tools: Mapping[str, Signature]
    planner: Planner
    writer: Writer
    passes: int
    result_characters: int
    rng: random.Random
    attempts: list[Attempt] = field(default_factory=list)

    def word_plans(self, plans: Sequence[Plan]) -> list[Composition | None]:
        """Return each plan's dialogue up to its first turn without an accepted wording; None if that is the first."""
        accepted: dict[tuple[int, int], Wording] = {}
        keys = [[(index, turn) for turn in range(len(plan.cues))] for index, plan in enumerate(plans)]
        for _ in range(self.passes):
            pending = [key for own in keys for key in own if key not in accepted]
            cues = [plans[index].cues[turn] for index, turn in pending]
            attempts = self.writer.write_turns(cues, self.tools, self.planner.list_texts, self.rng)
            accepted |= {
                key: one.wording for key, one in zip(pending, attempts, strict=True) if not one.fault
            }
            self.attempts += attempts
        wordings = [[accepted[key] for key in takewhile(accepted.__contains__, own)] for own in keys]
        return [self.compose(plan, own) if own else None for plan, own in zip(plans, wordings, strict=True)]

    def compose(self, plan: Plan, wordings: Sequence[Wording] = ()) -> Composition:
        """Return a plan's dialogue with these wordings of its first turns; by default with a program's."""
        first, *answers = wordings or [cue.format_plainly() for cue in plan.cues]
        respell = partial(_respell, plan.free_texts, " ".join(one.text for one in (first, *answers)))
        chain = replace(plan.chain, calls=respell(plan.chain.calls))
        messages = [Message("user", first.text)]
        pending = {}
        questions = set()
        for turn, answer in enumerate([*answers, Wording("")][: len(plan.cues) - 1]):
            if plan.mistake:
                messages += self._list_calls(plan.mistake)
            else:
                pending[len(messages)] = {
                    "name": chain.calls[0]["name"],
                    "arguments": respell(plan.known[turn]),
                }
            questions.add(len(messages))
            messages.append(Message("assistant", answer.question))
            if answer.text:
                messages.append(Message("user", answer.text))
        tool = chain.calls[-1]["name"]
        if 1 + len(answers) == len(plan.cues):
            messages += self._list_calls(chain)
            if plan.is_real and self.rng.random() < _P_RESULT:
                messages.append(Message("assistant", ""))
        today = self._choose_date(is_needed=plan.needs_date)
        dialogue = Dialogue(today, messages, pending, unlearned=questions, is_choice=plan.is_choice)
        return Composition(tool, dialogue, chain.references, is_plain=not wordings)

    def decline(self, request: str) -> Composition:
        """Return the dialogue of a request that no offered tool serves."""
        reply = Message("assistant", DECLINE if self.rng.random() < _P_DECLINE else "")
        return Composition(
            "", Dialogue(self._choose_date(is_needed=False), [Message("user", request), reply])
        )

    def draw_unrelated(self, offered: Sequence[str]) -> str:
        """Return a request from one of the corpus's toolsets that resemble the offered tools least."""
        toolsets = _describe_corpus()
        own = describe_tools(self.tools[name] for name in offered)
        ranked = rank_similar(own, dict(enumerate(stems for stems, _ in toolsets)))
        _, requests = toolsets[self.rng.choice(ranked[int(RELATED_SHARE * len(ranked)) :])]
        return self.rng.choice(self.rng.choice(requests))

    def _choose_date(self, *, is_needed: bool) -> date | None:
        return self.planner.today if is_needed or self.rng.random() < _P_DATED else None

    def _list_calls(self, chain: Chain) -> list[Message]:
        return [
            Message("assistant", "", [call], [result[: self.result_characters]])
            for call, result in zip(chain.calls, chain.results, strict=True)
        ]


def _respell(texts: Container[str], wording: str, value: Any) -> Any:
    """Return a value whose free `texts` have the wording's case, since no model could guess another."""
    if isinstance(value, Mapping):
        return {
            key: one if key == "name" and "arguments" in value else _respell(texts, wording, one)
            for key, one in value.items()
        }
    if isinstance(value, list):
        return [_respell(texts, wording, one) for one in value]
    if (
        isinstance(value, str)
        and value in texts
        and (match := re.search(re.escape(value), wording, re.IGNORECASE))
    ):
        return value if value in wording else match[0]
    return value


@cache
def _describe_corpus() -> list[tuple[frozenset[str], list[list[str]]]]:
    """Return each toolset's words, and its short requests in two lists: for one of its tools, and for none."""
    toolsets = []
    for toolset in read_corpus():
        requests = defaultdict(list)
        for dialogue in toolset.dialogues:
            request, reply, *_ = (one for one in dialogue.messages if one.role != "system")
            if len(request.text) <= MAX_UNRELATED_CHARACTERS:
                requests[bool(dialogue.pending or reply.calls)].append(request.text)
        toolsets.append((describe_tools(toolset.tools), list(requests.values())))
    return toolsets
