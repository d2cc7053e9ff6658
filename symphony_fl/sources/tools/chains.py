"""A sampled call, after the calls whose results provide its ids."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

from symphony_fl.sources.tools.results import Field, is_data, is_error, list_fields, mask_arguments
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.sources.tools.values import draw_value, list_properties
from symphony_fl.tools.schemas import Schema
from symphony_fl.tools.short_calls import Call

Parameter = tuple[str, str]
"""The names of a tool and of one of its parameters."""

DrawText = Callable[[str, str, Schema], Any]
"""Returns a value for a tool's name, and the name and the schema of a free text."""

Misses = Mapping[str, str]
"""By tool, the result that means that it has found nothing, without the arguments."""


class Link(NamedTuple):
    """The tool whose result holds an id under `key`."""

    tool: str
    key: str


class Reference(NamedTuple):
    """The argument `parameter` of call `step` is the `key` of the record `label` in the result of call `source`."""

    step: int
    parameter: str
    source: int
    key: str
    label: str


@dataclass
class Chain:
    """Calls with their results. Only a successful one is complete. `has_effect` is the last call's, as in `Trials`."""

    calls: list[Call] = field(default_factory=list)
    results: list[str] = field(default_factory=list)
    references: list[Reference] = field(default_factory=list)
    has_succeeded: bool = True
    has_effect: bool | None = None

    @property
    def is_idle(self) -> bool:
        """Whether the last call has returned a message, and is not known to have changed anything."""
        return not self.has_effect and not is_data(self.results[-1])


def is_failure(call: Call, result: str, misses: Misses) -> bool:
    """Return whether a result is an error, or the one that its tool gives for a value that does not exist."""
    miss = misses.get(call["name"])
    mask = partial(mask_arguments, arguments=call["arguments"])
    return is_error(result) or (miss is not None and mask(result) == mask(miss))


@dataclass(frozen=True)
class ChainSampler:
    """Samples calls, and tries them from the tools' initial state. An idle call of a `silent` tool has failed."""

    trials: Trials
    links: Mapping[Parameter, Link]
    misses: Misses
    silent: Container[str]
    draw_text: DrawText
    rng: random.Random

    def draw(self, tool: str, given: Mapping[str, Any] | None = None) -> Chain:
        """Return a chain that ends in a call of `tool`. `given` replaces its sampled arguments."""
        self.trials.restart()
        chain = Chain()
        self._add_call(chain, tool, given)
        return chain

    def _add_call(self, chain: Chain, tool: str, given: Mapping[str, Any] | None) -> None:
        schema = self.trials.signatures[tool]["parameters"]
        draw_text = partial(self.draw_text, tool)
        arguments = draw_value(self.rng, tool, schema, draw_text) if given is None else dict(given)
        linked = {}
        schemas = list_properties(schema)
        for name, one in schemas.items():
            if (link := self.links.get((tool, name))) is None:
                continue
            self._add_call(chain, link.tool, None)
            records = list_records(chain.results[-1], link.key) if chain.has_succeeded else ()
            if not records:
                chain.has_succeeded = False
                return
            record = self.rng.choice(records)
            text = str(record.value)
            arguments[name] = int(text) if one["type"] != "string" and text.isdecimal() else text
            linked[name] = (len(chain.calls) - 1, link.key, record.label)
        chain.references += [Reference(len(chain.calls), name, *source) for name, source in linked.items()]
        in_order = {name: arguments[name] for name in schemas if name in arguments}
        chain.calls.append({"name": tool, "arguments": in_order | arguments})
        chain.results.append(self.trials.call(tool, arguments))
        chain.has_effect = self.trials.has_effect
        chain.has_succeeded = not (
            is_failure(chain.calls[-1], chain.results[-1], self.misses)
            or (tool in self.silent and chain.is_idle)
        )


def list_records(result: str, key: str) -> Sequence[Field]:
    """Return the ids under a key that a request can single out: the only one, or those with a label of their own."""
    records = [one for one in list_fields(result) if one.key == key and one.is_id]
    labels = Counter(one.label for one in records)
    return records if len(records) == 1 else [one for one in records if one.label and labels[one.label] == 1]
