"""Stand-ins for the tools of other members, of which an agent knows only the names.

An agent with `open_ticket` but without `close_ticket` solves every request about tickets without reading its verb. A
decoy makes it learn the difference, which the shared model needs when it is offered both. A decoy that is never right
would teach the model to avoid that name, so each gets about as many requests as its twin.
"""

from __future__ import annotations

import random
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from symphony_fl.learning.environments.tools import Signature
from symphony_fl.sources.tools.drafts import Draft, vary_verb
from symphony_fl.sources.tools.values import list_properties
from symphony_fl.sources.tools.words import (
    READING,
    VERB_CONCEPTS,
    find_concepts,
    find_direction,
    split_name,
)

MAX_DECOYS = 3  # each lengthens the prompt
_P_DISGUISE = 0.5  # that a real tool is described like its decoy


class Decoy(NamedTuple):
    """Another member's tool, with the parameters of its `twin`, the agent's most similar tool."""

    signature: Signature
    twin: Signature

    @property
    def name(self) -> str:
        """The name of the other member's tool."""
        return str(self.signature["name"])

    def redirect(self, draft: Draft, rng: random.Random) -> Draft:
        """Return a draft of the twin as one of the decoy, with the same values. The call is never run."""
        name = self.name
        *earlier, last = draft.chain.calls
        dropped = last["arguments"].keys() - self.signature["parameters"]["properties"].keys()
        arguments = {key: value for key, value in last["arguments"].items() if key not in dropped}
        details = [one for one in draft.details if one.name not in dropped]
        chain = replace(
            draft.chain, calls=[*earlier, {"name": name, "arguments": arguments}], details=details
        )
        action = vary_verb(" ".join(split_name(name)), details, rng)
        return replace(draft, tool=name, action=action, details=details, chain=chain)


def draw_decoys(tools: Mapping[str, Signature], names: Iterable[str], rng: random.Random) -> list[Decoy]:
    """Return decoys for those of the other `names` that are most similar to the tools."""
    candidates = []
    for name in sorted(set(names) - tools.keys()):
        twins = [twin for twin in tools.values() if _can_imitate(twin, name)]
        if twins:
            twin = max(twins, key=lambda one: (_compare_names(name, one["name"]), rng.random()))
            weight = _compare_names(name, twin["name"]) * rng.uniform(0.25, 1)
            candidates.append((weight, Decoy(_imitate_tool(twin, name), twin)))
    candidates.sort(key=lambda pair: -pair[0])
    return [decoy for _, decoy in candidates[:MAX_DECOYS]]


def redirect_drafts(drafts: Sequence[Draft], decoys: Sequence[Decoy], rng: random.Random) -> list[Draft]:
    """Return a draft for a decoy for each successful draft of a twin."""
    redirected = []
    for draft in drafts:
        fitting = [one for one in decoys if one.twin["name"] == draft.tool]
        if fitting and not draft.reply:
            redirected.append(rng.choice(fitting).redirect(draft, rng))
    return redirected


def list_rivals(
    draft: Draft, tools: Mapping[str, Signature], decoys: Sequence[Decoy]
) -> dict[str, Signature]:
    """Return the tools among which a draft's request must be clear. Of the decoys, only its own counts."""
    return {**tools, **{one.name: one.signature for one in decoys if one.name == draft.tool}}


def offer_tools(
    tools: Mapping[str, Signature], decoys: Sequence[Decoy], rng: random.Random
) -> list[Signature]:
    """Return the tools and the decoys in random order."""
    offered = dict(tools)
    for signature, twin in decoys:
        offered[signature["name"]] = signature
        if rng.random() < _P_DISGUISE:
            offered[twin["name"]] = _rename_tool(twin, twin["name"])
    return rng.sample(list(offered.values()), len(offered))


def _compare_names(first: str, second: str) -> int:
    """Return the number of shared concepts. A noun counts twice."""
    shared = find_concepts(first) & find_concepts(second)
    return len(shared) + len(shared - VERB_CONCEPTS)


def _can_imitate(twin: Signature, name: str) -> bool:
    """Return whether a name resembles the twin's, and says enough for a request that tells the two apart."""
    concepts = find_concepts(name)
    twin_concepts = find_concepts(twin["name"])
    if not concepts & twin_concepts or concepts & READING != twin_concepts & READING:
        return False
    if nouns := twin_concepts - concepts - VERB_CONCEPTS - find_concepts(*split_name(twin["name"])[:1]):
        for key, schema in list_properties(twin["parameters"]).items():
            if schema["type"] in ("integer", "number") or nouns & find_concepts(key):
                return False  # such a value belongs to the twin's object
    return bool(concepts - twin_concepts) or _imitate_tool(twin, name)["parameters"] != twin["parameters"]


def _imitate_tool(twin: Signature, name: str) -> Signature:
    """Return the twin under another name. A choice between up and down belongs to the twin's verb."""
    schema = twin["parameters"]
    if split_name(name)[:1] != split_name(twin["name"])[:1]:
        choices = {key: one.get("enum") or () for key, one in list_properties(schema).items()}
        kept = [key for key, values in choices.items() if not any(map(find_direction, values))]
        if len(kept) < len(choices):
            required = [key for key in schema.get("required", ()) if key in kept]
            schema = schema | {
                "properties": {key: schema["properties"][key] for key in kept},
                "required": required,
            }
    return _rename_tool({**twin, "parameters": schema}, name)


def _rename_tool(tool: Signature, name: str) -> Signature:
    """Return a tool whose description only repeats its name."""
    return {**tool, "name": name, "description": f"{' '.join(split_name(name)).capitalize()}."}
