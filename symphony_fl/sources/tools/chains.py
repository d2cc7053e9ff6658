"""A sampled call, after the calls whose results provide its ids."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from symphony_fl.sources.tools.results import Field, is_failure, list_fields
from symphony_fl.sources.tools.states import read_states
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.sources.tools.values import Detail, draw_value, is_free_text, list_details, list_properties

Parameter = tuple[str, str]
"""The names of a tool and of one of its parameters."""

PLACEHOLDERS = (
    "Amber",
    "Cedar Point",
    "falcon",
    "Juniper",
    "north ridge",
    "Quill",
)  # texts without another source


class Link(NamedTuple):
    """The tool whose result holds an id under `key`. If there are `states`, its record must have one of them."""

    tool: str
    key: str
    states: frozenset[str] = frozenset()


class Reference(NamedTuple):
    """The argument `parameter` of call `step` is the `key` of the record `label` in the result of call `source`."""

    step: int
    parameter: str
    source: int
    key: str
    label: str


Origins = Mapping[Parameter, Link | Sequence[Any]]
"""The provider or the values of parameters."""


@dataclass
class Chain:
    """Calls with their results, and the details that a request for them must state."""

    calls: list[dict[str, Any]] = field(default_factory=list)
    results: list[str] = field(default_factory=list)
    references: list[Reference] = field(default_factory=list)
    details: list[Detail] = field(default_factory=list)
    is_complete: bool = True

    @property
    def has_succeeded(self) -> bool:
        """Whether all calls were made, and none failed."""
        return self.is_complete and not any(map(is_failure, self.results))


def draw_chain(
    trials: Trials, origins: Origins, tool: str, rng: random.Random, given: Mapping[str, Any] | None = None
) -> Chain:
    """Sample and try a call of `tool` from the initial state. `given` replaces its sampled arguments."""
    trials.restart()
    chain = Chain()
    _add_call(chain, trials, origins, tool, rng, given)
    return chain


def fail_search(trials: Trials, chain: Chain, text: str) -> Chain | None:
    """Return a chain that ends at its first call, which searches for `text` in vain; None if it has no such search."""
    tool = chain.calls[0]["name"]
    arguments = chain.calls[0]["arguments"]
    schemas = list_properties(trials.signatures[tool]["parameters"])
    searched = next((name for name in arguments if is_free_text(schemas[name])), None)
    if searched is None or tool not in trials.readers:
        return None
    failed = draw_chain(trials, {}, tool, random.Random(0), arguments | {searched: text})
    if failed.has_succeeded:
        return None
    replaced = Detail(searched, arguments[searched])
    failed.details = [Detail(searched, text) if one == replaced else one for one in chain.details]
    return failed


def _add_call(
    chain: Chain,
    trials: Trials,
    origins: Origins,
    tool: str,
    rng: random.Random,
    given: Mapping[str, Any] | None,
) -> None:
    def draw_text(name: str) -> Any:
        values = origins.get((tool, name))
        return "" if isinstance(values, Link) else rng.choice(values or PLACEHOLDERS)

    schema = trials.signatures[tool]["parameters"]
    arguments = draw_value(rng, tool, schema, draw_text) if given is None else dict(given)
    linked = {}
    for name, one in list_properties(schema).items():
        if not isinstance(link := origins.get((tool, name)), Link):
            continue
        _add_call(chain, trials, origins, link.tool, rng, None)
        record = _choose_record(chain, link, rng) if chain.has_succeeded else None
        if record is None:
            chain.is_complete = False
            return
        text = str(record.value)
        arguments[name] = int(text) if one["type"] != "string" and text.isdecimal() else text
        linked[name] = (len(chain.calls) - 1, link.key, record.label)
    stated = {name: value for name, value in arguments.items() if name not in linked}
    chain.details += list_details(tool, stated, schema)
    chain.references += [Reference(len(chain.calls), name, *source) for name, source in linked.items()]
    chain.calls.append({"name": tool, "arguments": arguments})
    chain.results.append(trials.call(tool, arguments))


def _choose_record(chain: Chain, link: Link, rng: random.Random) -> Field | None:
    """Return an id of the last result. If the details do not single it out, its record's name becomes one."""
    result = chain.results[-1]
    states = read_states(result, link.key) if link.states else {}

    def has_state(record: Field) -> bool:
        return not link.states or bool(link.states.intersection(states.get(record, ())))

    records = [one for one in list_fields(result) if one.key == link.key]
    stated = [detail.value for detail in chain.details]
    named = [one for one in records if one.label in stated] or records
    if len(named) == 1:
        return named[0] if has_state(named[0]) else None
    labels = [one.label for one in records]
    distinct = [one for one in records if one.label and labels.count(one.label) == 1]
    if not (eligible := list(filter(has_state, distinct))):
        return None
    record = rng.choice(eligible)
    chain.details.append(Detail("name", record.label))
    return record
