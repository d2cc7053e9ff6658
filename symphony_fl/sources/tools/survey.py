"""The values that tools accept, found by calling those that the owner allows.

Readers list candidates. A parameter that rejects a made-up text takes the candidates that it accepts, and any other
those with a related name. An id comes from another tool's result, which makes a chain. The records of
that result may have to be in a state that the description names.
"""

from __future__ import annotations

import logging
import random
from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from symphony_fl.sources.tools.chains import Chain, Link, Parameter, draw_chain
from symphony_fl.sources.tools.results import LABELS, is_failure, is_id, list_fields
from symphony_fl.sources.tools.states import read_states, select_required
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.sources.tools.values import is_free_text, list_properties, list_texts
from symphony_fl.sources.tools.words import VERB_CONCEPTS, find_concepts
from symphony_fl.tools.tool import NOT_EXECUTED

logger = logging.getLogger(__name__)

MAX_CALLS = 4  # of a chain
PASSES = 3  # over the tools, since one may need another's results
ATTEMPTS = 24  # at a successful call, per pass
PROBED_LISTS = 6  # per parameter
PROBED_VALUES = 24  # per list
VARIANTS = 8  # that show whether a result reveals the arguments
SEARCHES = 16  # that show the states of a provider's records
MADE_UP = "Zyxquorv"
_GENERAL = VERB_CONCEPTS | find_concepts(*LABELS, "id", "query")


@dataclass
class Survey:
    """The findings about a toolkit.

    Attributes
    ----------
    origins : the provider or the known values of parameters.
    lookups : the readers that only prepare other calls.
    revealed : the parameters whose tried values each gave a result of their own, repeatably.
    written : further values, by the digest of the model that wrote them.
    """

    origins: dict[Parameter, Link | list[Any]] = field(default_factory=dict)
    lookups: set[str] = field(default_factory=set)
    revealed: set[Parameter] = field(default_factory=set)
    written: dict[bytes, dict[Parameter, list[str]]] = field(default_factory=dict)

    def add_providers(self, tools: set[str]) -> set[str]:
        """Return the tools with all that their chains need."""
        links = [one for (tool, _), one in self.origins.items() if tool in tools and isinstance(one, Link)]
        return tools | self.add_providers({one.tool for one in links}) if links else tools


def survey_tools(trials: Trials) -> Survey:
    """Try all tools, and return the findings. Raises ToolkitError."""
    return _Surveyor(trials).run()


class _Surveyor:
    def __init__(self, trials: Trials) -> None:
        self._trials = trials
        self._rng = random.Random(0)
        self._survey = Survey(lookups=set(trials.list_catalogues()))
        self._lists: dict[tuple[str, str], list[str]] = {}  # by tool and key
        self._solved: dict[str, Chain] = {}

    def run(self) -> Survey:
        trials = self._trials
        for tool in trials.list_catalogues():
            trials.restart()
            self._add_lists(tool, trials.call(tool, {}))
        order = sorted(
            trials.signatures, key=lambda tool: (bool(self._list_ids(tool)), tool not in trials.readers)
        )
        for _ in range(PASSES):
            pending = [tool for tool in order if tool not in self._solved]
            for tool in pending:
                self._study_tool(tool)
            if not self._solved.keys() & pending:
                break
        if failed := [tool for tool in order if tool not in self._solved]:
            logger.warning(
                "no sampled call of %s succeeded; allow a tool that lists valid values, or add `examples` to a schema",
                ", ".join(failed),
            )
        links = {key: one for key, one in self._survey.origins.items() if isinstance(one, Link)}
        states = {link: self._list_states(link) for link in dict.fromkeys(links.values())}
        for (tool, name), link in links.items():
            required = select_required(trials.signatures[tool]["description"], states[link])
            self._survey.origins[tool, name] = link._replace(states=required)
        self._survey.lookups |= {link.tool for link in states} & trials.readers
        return self._survey

    def _add_lists(self, tool: str, result: str) -> None:
        if is_failure(result) or result == NOT_EXECUTED:
            return
        for key, value, _ in list_fields(result):
            if isinstance(value, str) and value not in self._lists.setdefault((tool, key), []):
                self._lists[tool, key].append(value)

    def _list_ids(self, tool: str) -> list[str]:
        return list(filter(is_id, self._trials.signatures[tool]["parameters"].get("required", ())))

    def _study_tool(self, tool: str) -> None:
        """Find a successful call, and then vary one argument at a time."""
        schema = self._trials.signatures[tool]["parameters"]
        origins = self._survey.origins
        lists = {name: self._rank_lists(tool, name, one) for name, one in list_texts(tool, schema)}
        for name, ranked in lists.items():
            origins[tool, name] = [value for is_related, values in ranked if is_related for value in values]
        links = {name: self._rank_links(tool, name) for name in self._list_ids(tool)}
        for attempt in range(ATTEMPTS):
            chosen = {(tool, name): one[attempt % len(one)] for name, one in links.items() if one}
            guesses = {
                (tool, name): self._rng.choice(one)[1] for name, one in lists.items() if one and attempt
            }
            chain = draw_chain(self._trials, {**origins, **guesses, **chosen}, tool, self._rng)
            if chain.has_succeeded and len(chain.calls) <= MAX_CALLS:
                break
        else:
            return
        self._solved[tool] = chain
        origins.update(chosen)
        for name, one in list_properties(schema).items():
            if is_free_text(one) and (tool, name) not in chosen:
                self._probe_texts(tool, name, [values for _, values in lists[name]])
        if tool in self._trials.readers and len(list_fields(chain.results[-1])) > 1:
            self._add_lists(tool, chain.results[-1])
        if len(chain.calls) == 1:
            self._find_revealed(tool)

    def _rank_lists(self, tool: str, name: str, schema: Any) -> list[tuple[bool, list[str]]]:
        """Return the likeliest lists of a parameter's values, each after whether its name is related."""
        subject = find_concepts(name) - _GENERAL or find_concepts(tool) - _GENERAL
        subject |= find_concepts(str(schema.get("description", ""))) - _GENERAL
        server = self._trials.origins.get(tool)

        def rank(source: tuple[str, str]) -> tuple[bool, bool]:
            reader, key = source
            topic = find_concepts(key) - _GENERAL or find_concepts(reader)
            return bool(subject & topic) and is_id(key) == is_id(name), self._trials.origins.get(
                reader
            ) == server

        ranked = [(rank(one)[0], self._lists[one]) for one in sorted(self._lists, key=rank, reverse=True)]
        examples = [one for one in schema.get("examples", ()) if isinstance(one, str)]
        return [one for one in [(True, examples), *ranked] if one[1]][:PROBED_LISTS]

    def _rank_links(self, tool: str, name: str) -> list[Link]:
        """Return the tools of the same server that return a new id of a related kind, the likeliest first."""
        signature = self._trials.signatures[tool]
        note = str(list_properties(signature["parameters"]).get(name, {}).get("description", ""))
        subject = (
            find_concepts(name, note) - _GENERAL or find_concepts(tool, signature["description"]) - _GENERAL
        )
        ranks = {}
        for provider, chain in self._solved.items():
            if self._trials.origins.get(provider) != self._trials.origins.get(tool):
                continue
            given = list(map(str, chain.calls[-1]["arguments"].values()))
            about = find_concepts(provider, self._trials.signatures[provider]["description"])
            for key, value, _ in list_fields(chain.results[-1]):
                if (
                    is_id(key)
                    and str(value) not in given
                    and subject & (find_concepts(key) - _GENERAL or about)
                ):
                    ranks[Link(provider, key)] = (
                        provider not in self._trials.readers,
                        len(chain.calls),
                        not given,
                    )
        return sorted(ranks, key=ranks.__getitem__)

    def _list_states(self, link: Link) -> list[str]:
        """Return the states that tell a provider's records apart."""
        observed: list[set[str]] = []
        for _ in range(SEARCHES):
            chain = draw_chain(self._trials, self._survey.origins, link.tool, self._rng)
            if chain.has_succeeded:
                observed += read_states(chain.results[-1], link.key).values()
        counts = Counter(state for own in observed for state in own)
        return [state for state, count in counts.items() if count < len(observed)]

    def _vary(self, tool: str, name: str, value: Any) -> Chain:
        """Try the tool's successful call with one other argument."""
        arguments = self._solved[tool].calls[-1]["arguments"] | {name: value}
        return draw_chain(self._trials, self._survey.origins, tool, self._rng, arguments)

    def _probe_texts(self, tool: str, name: str, lists: list[list[str]]) -> None:
        """Record the accepted values of a parameter, unless it accepts any."""
        if self._vary(tool, name, MADE_UP).has_succeeded:
            return
        accepted = []
        for values in lists:
            tried = self._rng.sample(values, min(len(values), PROBED_VALUES))
            valid = [one for one in tried if self._vary(tool, name, one).has_succeeded]
            accepted += values if valid == tried else valid
        self._survey.origins[tool, name] = list(dict.fromkeys(accepted))

    def _find_revealed(self, tool: str) -> None:
        """Record the parameters that the tool's result tells apart."""
        drawn = [draw_chain(self._trials, self._survey.origins, tool, self._rng) for _ in range(VARIANTS)]
        for name in self._trials.signatures[tool]["parameters"]["properties"]:
            calls = [one.calls[0]["arguments"] for one in drawn if name in one.calls[0]["arguments"]]
            values = list({repr(one[name]): one[name] for one in calls}.values())
            if len(values) < 2:
                continue
            *results, repeated = (self._vary(tool, name, one).results[0] for one in [*values, values[0]])
            if (
                len(set(results)) == len(results)
                and repeated == results[0]
                and not any(map(is_failure, results))
            ):
                self._survey.revealed.add((tool, name))
