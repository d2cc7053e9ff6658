"""The values that tools accept, found by calling those that the owner allows. No result is read for its meaning.

Tools without arguments list candidates. A tool's result for made-up values is a miss if a candidate changes it. A
parameter on which that depends takes only the candidates that it accepts, and any other also those with a related
name. An id comes from another tool's result, which makes a chain.
"""

from __future__ import annotations

import random
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from symphony_fl.sources.tools.chains import Chain, ChainSampler, Link, Parameter, list_records
from symphony_fl.sources.tools.results import is_error, list_fields, mask_arguments
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.sources.tools.values import (
    build_text,
    find_bounds,
    is_free_text,
    list_free_texts,
    list_properties,
)
from symphony_fl.sources.tools.words import list_stems, split_name
from symphony_fl.tools.schemas import Schema

MAX_CALLS = 4  # of a chain
PASSES = 3  # over the tools, since one may need another's results
ATTEMPTS = 24  # at a successful call, per pass
PROBED_LISTS = 6  # per parameter
PROBED_VALUES = 24  # per list
VARIANTS = 8  # that show whether a result reveals the arguments
MADE_UP = "Zyxquorv"

type Ranked[T] = list[tuple[bool, T]]
"""Sources of a parameter's values, the likeliest first, each after whether its name fits."""


@dataclass
class Survey:
    """The findings about a toolkit.

    Attributes
    ----------
    values : known values of free texts.
    closed : the parameters that reject a made-up text.
    links : the providers of ids.
    misses : as in `chains.Misses`.
    lookups : the tools that only prepare other calls.
    revealed : the parameters whose tried values each gave a result of their own, repeatably.
    """

    values: dict[Parameter, list[str]] = field(default_factory=dict)
    closed: set[Parameter] = field(default_factory=set)
    links: dict[Parameter, Link] = field(default_factory=dict)
    misses: dict[str, str] = field(default_factory=dict)
    lookups: set[str] = field(default_factory=set)
    revealed: set[Parameter] = field(default_factory=set)

    def add_providers(self, tools: set[str]) -> set[str]:
        """Return the tools with all that their chains need."""
        providers = {link.tool for (tool, _), link in self.links.items() if tool in tools}
        return tools | self.add_providers(providers) if providers else tools


def survey_tools(trials: Trials) -> Survey:
    """Try all tools, and return the findings. Raises ToolkitError."""
    return _Surveyor(trials).run()


class _Surveyor:
    def __init__(self, trials: Trials) -> None:
        self._trials = trials
        self._rng = random.Random(0)
        self._survey = Survey()
        self._lists: dict[tuple[str, str], list[str]] = {}  # by tool and key
        self._solved: dict[str, Chain] = {}

    def run(self) -> Survey:
        trials = self._trials
        survey = self._survey
        for tool in trials.list_catalogues():
            trials.restart()
            result = trials.call(tool, {})
            if tool in trials.readers or (len(list_fields(result)) > 1 and trials.call(tool, {}) == result):
                survey.lookups.add(tool)
                self._add_lists(tool, result)
        order = sorted(
            trials.signatures, key=lambda tool: (tool not in survey.lookups, tool not in trials.readers)
        )
        for _ in range(PASSES):
            pending = [tool for tool in order if tool not in self._solved]
            for tool in pending:
                self._study_tool(tool)
            if not self._solved.keys() & pending:
                break
        providers = {link.tool for link in survey.links.values()}
        survey.lookups |= providers & {*trials.readers, *survey.misses}
        return survey

    def _add_lists(self, tool: str, result: str) -> None:
        for key, value, *_ in () if is_error(result) else list_fields(result):
            if isinstance(value, str) and value not in self._lists.setdefault((tool, key), []):
                self._lists[tool, key].append(value)

    def _try_tool(
        self,
        tool: str,
        links: Mapping[str, Link],
        texts: Mapping[str, list[str]],
        given: Mapping[str, Any] | None = None,
    ) -> Chain:
        """Try a call with these providers and candidates of its parameters."""
        survey = self._survey

        def draw_text(called: str, name: str, schema: Schema) -> str:
            values = texts.get(name) if called == tool else survey.values.get((called, name))
            return self._rng.choice(values or [build_text(self._rng, schema) or MADE_UP])

        others = {parameter: link for parameter, link in survey.links.items() if parameter[0] != tool}
        own = {(tool, name): link for name, link in links.items()}
        return ChainSampler(self._trials, others | own, survey.misses, draw_text, self._rng).draw(tool, given)

    def _study_tool(self, tool: str) -> None:
        """Record a tool's values and providers: by their names, and then by its results."""
        survey = self._survey
        schema = self._trials.signatures[tool]["parameters"]
        lists = {name: self._rank_lists(tool, name, one) for name, one in list_free_texts(tool, schema)}
        for name, ranked in lists.items():
            survey.values[tool, name] = [
                value for is_related, values in ranked if is_related for value in values
            ]
        links = {name: own for name in _list_open(schema) if (own := self._rank_links(tool, name))}
        named = {name: ranked[0][1] for name, ranked in links.items() if ranked[0][0]}
        survey.links |= {(tool, name): link for name, link in named.items()}
        if not self._trials.can_run(tool):
            return
        baselines = [self._try_tool(tool, {}, {}) for _ in range(VARIANTS)]
        usual = {_mask_result(one) for one in baselines if one.has_succeeded}
        found = self._search_call(tool, links, named, lists, usual) if len(usual) < 2 else None
        if found:
            self._solved[tool], chosen = found
            if usual:
                survey.misses[tool] = min(usual)
            self._probe_parameters(tool, chosen, named, lists)
            if not any(own == tool for own, _ in (*survey.closed, *survey.links)):
                survey.misses.pop(tool, None)  # another argument has changed the result
        elif len(usual) > 1 or (usual and not _list_open(schema)):
            self._solved[tool] = next(one for one in baselines if one.has_succeeded)
        else:
            return
        if tool in self._trials.readers and len(list_fields(self._solved[tool].results[-1])) > 1:
            self._add_lists(tool, self._solved[tool].results[-1])
        if len(self._solved[tool].calls) == 1:
            self._find_revealed(tool)

    def _search_call(
        self,
        tool: str,
        links: Mapping[str, Ranked[Link]],
        named: dict[str, Link],
        lists: Mapping[str, Ranked[list[str]]],
        usual: set[str],
    ) -> tuple[Chain, dict[str, Link]] | None:
        """Return a call whose candidates give another result than the `usual` ones, and its providers."""
        rng = self._rng
        for attempt in range(ATTEMPTS if links or any(lists.values()) else 0):
            drawn = {name: rng.choice(one)[1] for name, one in links.items() if rng.random() < 0.5}
            chosen = drawn if attempt else named
            texts = {name: rng.choice(one if attempt else one[:1])[1] for name, one in lists.items() if one}
            chain = self._try_tool(tool, chosen, texts)
            if chain.has_succeeded and len(chain.calls) <= MAX_CALLS:
                arguments = chain.calls[-1]["arguments"]
                if _mask_result(chain) not in {mask_arguments(one, arguments) for one in usual}:
                    return chain, chosen
        return None

    def _rank_lists(self, tool: str, name: str, schema: Schema) -> Ranked[list[str]]:
        """Return the likeliest lists of a parameter's values."""
        subject = list_stems(name, str(schema.get("description", "")))
        origins = self._trials.origins

        def rank(source: tuple[str, str]) -> tuple[bool, bool]:
            reader, key = source
            is_related = subject & list_stems(key) or list_stems(name) & list_stems(reader)
            return origins.get(reader) == origins.get(tool), bool(is_related)

        ranked = [(all(rank(one)), self._lists[one]) for one in sorted(self._lists, key=rank, reverse=True)]
        examples = [one for one in schema.get("examples", ()) if isinstance(one, str)]
        return [one for one in [(True, examples), *ranked] if one[1]][:PROBED_LISTS]

    def _rank_links(self, tool: str, name: str) -> Ranked[Link]:
        """Return the tools of the same server that return a new id."""
        signatures = self._trials.signatures
        words = split_name(name)
        subject = list_stems(tool, signatures[tool]["description"])
        ranks = {}
        for provider, chain in self._solved.items():
            if self._trials.origins.get(provider) != self._trials.origins.get(tool):
                continue
            given = list(map(str, chain.calls[-1]["arguments"].values()))
            about = list_stems(provider, signatures[provider]["description"])
            for key in dict.fromkeys(one.key for one in list_fields(chain.results[-1]) if one.is_id):
                if any(str(one.value) not in given for one in list_records(chain.results[-1], key)):
                    ending = split_name(key)
                    rest = list_stems(*words[: -len(ending)])
                    is_named = words[-len(ending) :] == ending and rest <= about
                    is_reader = provider in self._trials.readers
                    ranks[Link(provider, key)] = is_named, is_reader, len(subject & about), bool(given)
        return [(ranks[link][0], link) for link in sorted(ranks, key=ranks.__getitem__, reverse=True)]

    def _vary(self, tool: str, name: str, value: Any) -> Chain:
        """Try the tool's successful call with one other argument."""
        links = {key: link for (own, key), link in self._survey.links.items() if own == tool and key != name}
        return self._try_tool(tool, links, {}, self._solved[tool].calls[-1]["arguments"] | {name: value})

    def _probe_parameters(
        self,
        tool: str,
        chosen: Mapping[str, Link],
        named: Mapping[str, Link],
        lists: Mapping[str, Ranked[list[str]]],
    ) -> None:
        """Keep the providers and the values on which the tool's successful call depends."""
        survey = self._survey
        survey.links |= {(tool, name): link for name, link in chosen.items()}
        for name, schema in list_properties(self._trials.signatures[tool]["parameters"]).items():
            if name not in chosen and (name in named or not is_free_text(schema)):
                continue
            if self._vary(tool, name, MADE_UP if is_free_text(schema) else 1).has_succeeded:
                if name not in named:
                    survey.links.pop((tool, name), None)
            elif name not in chosen:
                accepted = []
                for _, values in lists[name]:
                    tried = self._rng.sample(values, min(len(values), PROBED_VALUES))
                    valid = [one for one in tried if self._vary(tool, name, one).has_succeeded]
                    accepted += values if valid == tried else valid
                survey.values[tool, name] = list(dict.fromkeys(accepted))
                survey.closed.add((tool, name))

    def _find_revealed(self, tool: str) -> None:
        """Record the parameters that the tool's result tells apart."""
        texts = {name: values for (own, name), values in self._survey.values.items() if own == tool}
        calls = [self._try_tool(tool, {}, texts).calls[0]["arguments"] for _ in range(VARIANTS)]
        for name in self._trials.signatures[tool]["parameters"]["properties"]:
            values = list({repr(one[name]): one[name] for one in calls if name in one}.values())
            if len(values) < 2:
                continue
            *chains, repeated = (self._vary(tool, name, one) for one in [*values, values[0]])
            is_distinct = len({one.results[-1] for one in chains if one.has_succeeded}) == len(chains)
            if is_distinct and repeated.results == chains[0].results:
                self._survey.revealed.add((tool, name))


def _list_open(schema: Schema) -> list[str]:
    """Return the required parameters that could take an id: free texts, and integers without an upper bound."""
    return [
        name
        for name, one in list_properties(schema).items()
        if name in schema.get("required", ())
        and (
            is_free_text(one)
            or (one["type"] == "integer" and "enum" not in one and find_bounds(one)[1] > 1e6)
        )
    ]


def _mask_result(chain: Chain) -> str:
    return mask_arguments(chain.results[-1], chain.calls[-1]["arguments"])
