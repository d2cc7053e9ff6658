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

from symphony_fl.sources.tools.drafts import Draft, vary_verb
from symphony_fl.sources.tools.values import Detail, Schema, list_properties
from symphony_fl.sources.tools.words import (
    DIRECTIONS,
    READING,
    VERB_CONCEPTS,
    find_concepts,
    find_direction,
    list_synonyms,
    split_name,
)
from symphony_fl.tools.tool import Signature

MAX_DECOYS = 6  # each lengthens the prompt
_P_DISGUISE = 0.5  # that a real tool is described like its decoy
_DIRECTION = "direction"
_MOVING_VERBS = ("change", "adjust")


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
        schemas = list_properties(self.signature["parameters"])
        dropped = last["arguments"].keys() - schemas.keys()
        arguments = {key: value for key, value in last["arguments"].items() if key not in dropped}
        details = [one for one in draft.details if one.name not in dropped]
        action = " ".join(split_name(name))
        if schemas.keys() - list_properties(self.twin["parameters"]).keys():
            arguments[_DIRECTION] = rng.choice(list(DIRECTIONS))
            details.append(Detail(_DIRECTION, arguments[_DIRECTION], tuple(DIRECTIONS)))
            action += f" {arguments[_DIRECTION]} by an amount"
        chain = replace(
            draft.chain, calls=[*earlier, {"name": name, "arguments": arguments}], details=details
        )
        return replace(draft, tool=name, action=vary_verb(action, details, rng), details=details, chain=chain)


def draw_decoys(tools: Mapping[str, Signature], names: Iterable[str], rng: random.Random) -> list[Decoy]:
    """Return decoys for some of the other `names`, preferring other actions on the tools' objects."""
    candidates = []
    for name in sorted(set(names) - tools.keys()):
        decoys = [decoy for twin in tools.values() if (decoy := _imitate_tool(twin, name))]
        if decoys:
            decoy = max(decoys, key=lambda one: (_compare_names(name, one.twin["name"]), rng.random()))
            candidates.append((_compare_names(name, decoy.twin["name"]) * rng.uniform(0.25, 1), decoy))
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


def _imitate_tool(twin: Signature, name: str) -> Decoy | None:
    """Return a decoy whose name differs from the twin's in one word, if a request can tell the two apart."""
    old_words = split_name(twin["name"])
    new_words = split_name(name)
    if len(old_words) != len(new_words) or len(old_words) < 2:
        return None
    changes = [(old, new) for old, new in zip(old_words, new_words, strict=True) if old != new]
    if len(changes) != 1 or READING & find_concepts(name) != READING & find_concepts(twin["name"]):
        return None
    ((old, new),) = changes
    verb = next(filter(list_synonyms, old_words), old_words[0])
    schemas = list_properties(twin["parameters"])
    if old != verb and any(_is_number(one) or old in split_name(key) for key, one in schemas.items()):
        return None  # such a value belongs to the twin's object
    schema = _adapt_schema(twin["parameters"], old, new) if old == verb else twin["parameters"]
    if find_concepts(old) == find_concepts(new) and schema == twin["parameters"]:
        return None
    return Decoy(_rename_tool({**twin, "parameters": schema}, name), twin)


def _adapt_schema(schema: Schema, old_verb: str, new_verb: str) -> Schema:
    """Return a tool's parameters for another verb. Beside `set_price`, `change_price` is taken to move up or down."""
    schemas = list_properties(schema)
    directions = [key for key, one in schemas.items() if any(map(find_direction, one.get("enum") or ()))]
    properties = {key: schema["properties"][key] for key in schemas if key not in directions}
    required = [key for key in schema.get("required", ()) if key not in directions]
    if directions:
        return {**schema, "properties": properties, "required": required}
    is_level = old_verb == "set" and sum(map(_is_number, schemas.values())) == 1
    if is_level and new_verb in _MOVING_VERBS and _DIRECTION not in properties:
        properties[_DIRECTION] = {"type": "string", "enum": list(DIRECTIONS)}
        return {**schema, "properties": properties, "required": [*required, _DIRECTION]}
    return schema


def _is_number(schema: Schema) -> bool:
    return schema["type"] in ("integer", "number")


def _rename_tool(tool: Signature, name: str) -> Signature:
    """Return a tool whose description only repeats its name."""
    return {**tool, "name": name, "description": f"{' '.join(split_name(name)).capitalize()}."}
