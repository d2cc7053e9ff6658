"""The values that tools accept, found by calling those that the owner allows. No result is read for its meaning.

Candidates come from tools without arguments, from quotations in descriptions, and from a server's folders. A tool's
result for made-up values is a miss if a candidate changes it. A parameter on which that depends takes only the
candidates that it accepts, and any other also those with a related name. An id comes from another tool's result, which
makes a chain.
"""

from __future__ import annotations

import random
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from symphony_fl.sources.tools.chains import Chain, ChainSampler, Link, Parameter, list_records
from symphony_fl.sources.tools.results import is_data, is_error, list_fields, mask_arguments
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.sources.tools.values import (
    build_text,
    find_bounds,
    is_free_text,
    list_free_texts,
    list_properties,
)
from symphony_fl.sources.tools.words import list_stems, split_name
from symphony_fl.tools.schemas import Schema, simplify_schema

MAX_CALLS = 4  # of a chain
PASSES = 3  # over the tools, since one may need another's results
ATTEMPTS = 24  # at a successful call, per pass
PROBED_LISTS = 8  # per parameter
PROBED_VALUES = 24  # per list
VARIANTS = 8  # that show whether a result reveals the arguments
SHORT_HASH = 6  # characters
MADE_UP = "Zyxquorv"
_P_OTHER_LIST = 0.7  # than the likeliest, so that several parameters can be right at once
_QUOTATION = re.compile(r"""(?<!\w)(['"`])(\S[^'"`]{0,78}?)\1(?!\w)""")

type Ranked[T] = list[tuple[bool, T]]
"""Sources of a parameter's values, the likeliest first, each after whether its name fits."""


@dataclass
class Survey:
    """The findings about a toolkit.

    Attributes
    ----------
    values : known values of free texts.
    closed : the parameters that reject a made-up text.
    fixed : those of them that accept only the folder in their server's settings, which no user states.
    links : the providers of ids.
    misses : as in `chains.Misses`.
    silent : the tools whose successful calls return data or change files, so that a mere message is a failure.
    lookups : the tools that only prepare other calls.
    revealed : the parameters whose tried values each gave a result of their own, repeatably.
    """

    values: dict[Parameter, list[str]] = field(default_factory=dict)
    closed: set[Parameter] = field(default_factory=set)
    fixed: set[Parameter] = field(default_factory=set)
    links: dict[Parameter, Link] = field(default_factory=dict)
    misses: dict[str, str] = field(default_factory=dict)
    silent: set[str] = field(default_factory=set)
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
        sampler = ChainSampler(self._trials, others | own, survey.misses, survey.silent, draw_text, self._rng)
        return sampler.draw(tool, given)

    def _study_tool(self, tool: str) -> None:
        """Record a tool's values and providers: by their names, and then by its results."""
        survey = self._survey
        schema = self._trials.signatures[tool]["parameters"]
        lists = {name: self._rank_lists(tool, name, one) for name, one in list_free_texts(tool, schema)}
        for name, ranked in lists.items():
            related = (value for is_related, values in ranked if is_related for value in values)
            survey.values[tool, name] = list(dict.fromkeys(related))
            if any(own == name and self._is_neighbour(other, tool) for other, own in survey.fixed):
                survey.fixed.add((tool, name))
        links = {name: own for name in _list_open(schema) if (own := self._rank_links(tool, name))}
        named = {name: ranked[0][1] for name, ranked in links.items() if ranked[0][0]}
        survey.links |= {(tool, name): link for name, link in named.items()}
        if not self._trials.can_run(tool):
            return
        baselines = [self._try_tool(tool, {}, {})]
        if not baselines[0].has_effect:  # which costs a new process
            baselines += [self._try_tool(tool, {}, {}) for _ in range(VARIANTS - 1)]
        usual = {_mask_result(one) for one in baselines if one.has_succeeded}
        is_open = len(usual) > 1 or any(one.has_effect for one in baselines if one.has_succeeded)
        if lists and any(one.has_succeeded and is_data(one.results[-1]) for one in baselines):
            survey.silent.add(tool)
        found = None if is_open else self._search_call(tool, links, named, lists, usual)
        if found and is_data(found[0].results[-1]):
            survey.silent.add(tool)
        elif (
            usual
            and lists
            and not found
            and all(one.is_idle and one.has_effect is False for one in baselines)
        ):
            survey.silent.add(tool)
            return
        if found:
            self._solved[tool], chosen = found
            if usual:
                survey.misses[tool] = min(usual)
            self._probe_parameters(tool, chosen, named, lists)
            if not any(own == tool for own, _ in (*survey.closed, *survey.links)):
                survey.misses.pop(tool, None)  # another argument has changed the result
        elif is_open or (usual and not _list_open(schema)):
            self._solved[tool] = next(one for one in baselines if one.has_succeeded)
        else:
            return
        if tool in self._trials.readers and len(list_fields(self._solved[tool].results[-1])) > 1:
            self._add_lists(tool, self._solved[tool].results[-1])
        if len(self._solved[tool].calls) == 1 and not self._solved[tool].has_effect:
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
            texts = {
                name: rng.choice(one if attempt and rng.random() < _P_OTHER_LIST else one[:1])[1]
                for name, one in lists.items()
                if one
            }
            chain = self._try_tool(tool, chosen, texts)
            if chain.has_succeeded and len(chain.calls) <= MAX_CALLS:
                arguments = chain.calls[-1]["arguments"]
                if _mask_result(chain) not in {mask_arguments(one, arguments) for one in usual}:
                    return chain, chosen
        return None

    def _is_neighbour(self, tool: str, other: str) -> bool:
        """Return whether two tools belong to the same server, or both to none."""
        return self._trials.origins.get(tool) == self._trials.origins.get(other)

    def _rank_lists(self, tool: str, name: str, schema: Schema) -> Ranked[list[str]]:
        """Return the likeliest lists of a parameter's values. Only the names that fit best count as fitting."""
        description = str(schema.get("description", ""))

        def rank(source: tuple[str, str]) -> tuple[bool, int]:
            reader, key = source
            fits = (
                list_stems(name, description) & list_stems(key) or list_stems(name) & list_stems(reader),
                list_stems(*split_name(name)[-1:]) == list_stems(*split_name(key)[-1:]),
                list_stems(name) == list_stems(key),
            )
            return self._is_neighbour(reader, tool), sum(map(bool, fits))

        sources = sorted(self._lists, key=rank, reverse=True)
        fitting = [one for one in sources if rank(one) == rank(sources[0]) and all(rank(one))]
        examples = [one for one in schema.get("examples", ()) if isinstance(one, str)]
        accepted = [
            value
            for other, own in sorted(self._survey.closed)
            if self._is_neighbour(other, tool) and split_name(own)[-1:] == split_name(name)[-1:]
            for value in self._survey.values[other, own]
        ]
        ranked = [(True, examples), (True, list(dict.fromkeys(accepted)))]
        ranked += [(True, self._lists[one]) for one in fitting]
        quotations = [text for _, text in _QUOTATION.findall(description)]
        ranked += [(False, one) for one in (quotations, *self._trials.list_paths(tool))]
        ranked += [(False, self._lists[one]) for one in sources if one not in fitting]
        return [one for one in ranked if one[1]][:PROBED_LISTS]

    def _rank_links(self, tool: str, name: str) -> Ranked[Link]:
        """Return the tools of the same server that return a new id."""
        signatures = self._trials.signatures
        words = split_name(name)
        subject = list_stems(tool, signatures[tool]["description"])
        ranks = {}
        for provider, chain in self._solved.items():
            if not self._is_neighbour(provider, tool):
                continue
            given = tuple(map(str, chain.calls[-1]["arguments"].values()))
            about = list_stems(provider, signatures[provider]["description"])
            for key in dict.fromkeys(one.key for one in list_fields(chain.results[-1]) if one.is_id):
                ids = [str(one.value) for one in list_records(chain.results[-1], key)]
                if any(not any(_abbreviates(one, text) for text in given) for one in ids):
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

    def _accepts(self, tool: str, name: str, value: Any, *, is_list: bool) -> bool:
        return self._vary(tool, name, [value] if is_list else value).has_succeeded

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
        required = self._trials.signatures[tool]["parameters"].get("required", ())
        for name, schema in list_properties(self._trials.signatures[tool]["parameters"]).items():
            is_list = schema["type"] == "array" and is_free_text(simplify_schema(schema.get("items")))
            is_text = is_list or is_free_text(schema)
            if name not in chosen and (name in named or not is_text or name not in lists):
                continue
            accepts = partial(self._accepts, tool, name, is_list=is_list)
            if accepts(MADE_UP if is_text else 1):
                if name not in named:
                    survey.links.pop((tool, name), None)
            elif name not in chosen:
                accepted = []
                for _, values in lists[name]:
                    tried = self._rng.sample(values, min(len(values), PROBED_VALUES))
                    valid = list(filter(accepts, tried))
                    accepted += values if valid == tried else valid
                survey.values[tool, name] = list(dict.fromkeys(accepted))
                survey.closed.add((tool, name))
                roots, _ = self._trials.list_paths(tool)
                if len(roots) == 1 and survey.values[tool, name] == roots and name in required:
                    survey.fixed.add((tool, name))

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


def _abbreviates(code: str, text: str) -> bool:
    """Return whether a code is a text, or the start of it, as a short hash is."""
    return code == text or (len(code) >= SHORT_HASH and text.startswith(code))


def _mask_result(chain: Chain) -> str:
    return mask_arguments(chain.results[-1], chain.calls[-1]["arguments"])
