"""Dialogues before their wording: sampled calls, whose values are divided among the user's turns."""

from __future__ import annotations

import random
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import date
from typing import Any

from symphony_fl.sources.tools.chains import Chain, ChainSampler, Parameter, list_records
from symphony_fl.sources.tools.cues import Cue, Fact
from symphony_fl.sources.tools.moments import Moments
from symphony_fl.sources.tools.survey import Survey
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.sources.tools.values import (
    build_text,
    draw_value,
    list_properties,
    list_scalars,
    select_texts,
)
from symphony_fl.tools.schemas import Schema, is_nullable

ATTEMPTS = 8  # at a successful call
BOLD_ATTEMPTS = 2  # of those, with the model's texts even where a made-up one is an error
MAX_TURNS = 3
_P_LATER = 0.6  # of a required value, if the first turn lacks any
_P_OPTIONAL_LATER = 0.25
_P_KNOWN = 0.6  # that a text comes from the tools or the examples, if it can also come from the model
_P_CONTINUE = 0.75  # that a search for an id is followed by its use, since users rarely want the id
_P_STATED_ID = 0.15
_P_MISTAKE = 0.12  # that the user first names something that does not exist


@dataclass(frozen=True)
class Plan:
    """A dialogue whose `chain` follows the last of its `cues`.

    Attributes
    ----------
    known : after each other cue, the first call's arguments so far.
    mistake : the call that fails after the first cue, instead of a question.
    free_texts : the values that the model has written, whose case does not matter.
    is_real : whether the last call was executed.
    needs_date : whether a date is stated in other words than its own.
    is_choice : whether only the choice of the tool is right, since its call has not succeeded.
    """

    cues: Sequence[Cue]
    chain: Chain
    known: Sequence[Mapping[str, Any]] = ()
    mistake: Chain | None = None
    free_texts: Container[str] = ()
    is_real: bool = False
    needs_date: bool = False
    is_choice: bool = False


class Planner:
    """Draws plans for the tools. `written` and `stated` hold the model's texts, and those of the user's examples.

    `incomplete` is the share of plans whose first turn lacks a required value.
    """

    def __init__(
        self,
        trials: Trials,
        survey: Survey,
        written: Mapping[Parameter, Sequence[str]],
        stated: Mapping[Parameter, Sequence[str]],
        today: date | None,
        incomplete: float,
        rng: random.Random,
    ) -> None:
        self.today = today
        self._incomplete = incomplete
        self._trials = trials
        self._signatures = trials.signatures
        self._survey = survey
        self._written = written
        self._free_texts = (
            set().union(*written.values()).difference(*survey.values.values(), *stated.values())
        )
        self._stated = stated
        self._moments = Moments(today, rng)
        self._rng = rng
        self._is_bold = False
        self._sampler = ChainSampler(trials, survey.links, survey.misses, survey.silent, self._draw_text, rng)

    def draw(self, tool: str, offered: Sequence[str]) -> Plan | None:
        """Return a plan for a tool, or for an offered one that needs its result; None if no call succeeds."""
        links = self._survey.links
        users = [user for (user, _), link in links.items() if link.tool == tool and user in offered]
        if users and tool in self._survey.lookups and self._rng.random() < _P_CONTINUE:
            tool = self._rng.choice(users)
        for attempt in range(ATTEMPTS):
            self._is_bold = attempt < BOLD_ATTEMPTS
            self._moments.restart()
            if (chain := self._sampler.draw(tool)).has_succeeded:
                break
        else:
            return None
        if chain.references and self._rng.random() < _P_STATED_ID:
            chain = Chain(chain.calls[-1:], chain.results[-1:])
        recovery = self._plan_recovery(chain) if self._rng.random() < _P_MISTAKE else None
        plan = recovery or self._divide_values(chain)
        return replace(
            plan,
            free_texts=self._free_texts,
            is_real=self._trials.can_run(tool),
            needs_date=self._moments.needs_date,
        )

    def draw_choice(self, tool: str) -> Plan:
        """Return a plan that teaches only the choice of a tool. A model stops calling one that no dialogue needs."""
        self._moments.restart()

        def draw_text(name: str, schema: Schema) -> str | None:
            written = select_texts(self._written.get((tool, name), ()), schema)
            return self._rng.choice(written) if written else self._draw_text(tool, name, schema)

        signature = self._signatures[tool]
        arguments = draw_value(self._rng, tool, signature["parameters"], draw_text)
        chain = Chain([{"name": tool, "arguments": arguments}], [""])
        return Plan([Cue(signature, self._list_chain_facts(chain))], chain, is_choice=True)

    def list_texts(self, tool: str) -> list[str]:
        """Return all known values of a tool's free texts."""
        sources = self._survey.values, self._stated, self._written
        return [
            one for source in sources for (own, _), values in source.items() if own == tool for one in values
        ]

    def _draw_text(self, tool: str, name: str, schema: Schema) -> str | None:
        found = [*self._survey.values.get((tool, name), ()), *self._stated.get((tool, name), ())]
        known = select_texts(found, schema)
        survey = self._survey
        can_verify = self._is_bold and tool not in survey.misses
        is_closed = (tool, name) in survey.fixed or ((tool, name) in survey.closed and not can_verify)
        written = () if is_closed else select_texts(self._written.get((tool, name), ()), schema)
        values = known if known and (not written or self._rng.random() < _P_KNOWN) else written
        value = self._rng.choice(values) if values else None
        return self._moments.draw(schema, value) or value or build_text(self._rng, schema)

    def _list_facts(self, tool: str, name: str, value: Any) -> list[Fact]:
        if (tool, name) in self._survey.fixed:
            return []
        schema = self._signatures[tool]["parameters"]["properties"].get(name, {})
        return [
            Fact(key, item, self._moments.get_words(item), list_choices(item, one))
            for key, item, one in list_scalars(name, value, schema)
        ]

    def _list_chain_facts(self, chain: Chain) -> list[Fact]:
        """Return the values that no result provides, and the labels that select among several records."""
        linked = {(one.step, one.parameter) for one in chain.references}
        facts = [
            fact
            for step, call in enumerate(chain.calls)
            for name, value in call["arguments"].items()
            if (step, name) not in linked
            for fact in self._list_facts(call["name"], name, value)
        ]
        for one in chain.references:
            is_stated = any(fact.value == one.label for fact in facts)
            if not is_stated and len(list_records(chain.results[one.source], one.key)) > 1:
                facts.append(Fact("name", one.label, one.label))
        return facts

    def _divide_values(self, chain: Chain) -> Plan:
        """Return a plan whose last turn states the last required value."""
        rng = self._rng
        call = chain.calls[-1]
        tool = self._signatures[call["name"]]
        facts = {
            name: self._list_facts(tool["name"], name, value) for name, value in call["arguments"].items()
        }
        schemas = list_properties(tool["parameters"])
        required = [
            name
            for name in tool["parameters"].get("required", ())
            if facts.get(name)
            and "default" not in schemas.get(name, {})
            and not is_nullable(tool["parameters"]["properties"].get(name))
        ]
        has_provider = any(
            user == tool["name"] for user, _ in self._survey.links
        )  # nobody is asked for an id
        if has_provider or not required or rng.random() >= self._incomplete:
            return Plan([Cue(tool, self._list_chain_facts(chain))], chain)
        later = [name for name in required if rng.random() < _P_LATER] or [rng.choice(required)]
        rng.shuffle(later)
        answers = rng.randint(1, min(len(later), MAX_TURNS - 1))
        turns = {name: 1 + index % answers for index, name in enumerate(later)}
        for name in facts:
            if name not in required and rng.random() < _P_OPTIONAL_LATER:
                turns[name] = rng.randint(1, answers)
        cues = []
        known = []
        for turn in range(answers + 1):
            own = [fact for name in facts if turns.get(name, 0) == turn for fact in facts[name]]
            missing = [name for name in required if turns.get(name, 0) >= max(1, turn)]
            cues.append(Cue(tool, own, missing, is_answer=turn > 0))
            known.append({name: one for name, one in call["arguments"].items() if turns.get(name, 0) <= turn})
        return Plan(cues, chain, known[:-1])

    def _plan_recovery(self, chain: Chain) -> Plan | None:
        """Return a plan in which the first call fails on a text of the model's, and the user corrects it."""
        tool = chain.calls[0]["name"]
        arguments = chain.calls[0]["arguments"]
        names = [
            name
            for name in arguments
            if (tool, name) in self._survey.closed - self._survey.fixed
            and self._written.get((tool, name))
            and isinstance(arguments[name], str)
        ]
        if not names:
            return None
        name = self._rng.choice(names)
        wrong = self._rng.choice(self._written[tool, name])
        if (mistake := self._sampler.draw(tool, arguments | {name: wrong})).has_succeeded:
            return None
        right = self._list_facts(tool, name, arguments[name])
        facts = [Fact(name, wrong, wrong) if [one] == right else one for one in self._list_chain_facts(chain)]
        request = Cue(self._signatures[chain.calls[-1]["name"]], facts)
        return Plan(
            [request, Cue(self._signatures[tool], right, [name], is_answer=True)], chain, mistake=mistake
        )


def list_choices(value: Any, schema: Schema) -> tuple[Any, ...]:
    """Return all values that a scalar can take, if its schema lists them."""
    return (True, False) if isinstance(value, bool) else tuple(schema.get("enum", ()))
