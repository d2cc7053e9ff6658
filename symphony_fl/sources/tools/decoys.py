"""Stand-ins for the tools of other members, of which an agent knows only the names.

An agent with `open_ticket` but without `close_ticket` solves every request about tickets without reading its verb. A
decoy makes it learn the difference, which the shared model needs when it is offered both.
"""

from __future__ import annotations

import random
from collections.abc import Iterable, Sequence

from symphony_fl.learning.environments.tools import Signature
from symphony_fl.sources.tools.words import VERB_CONCEPTS, find_concepts, split_name

MAX_DECOYS = 3  # each lengthens the prompt
_P_DISGUISE = 0.5  # that a real tool is described like its decoy


def add_decoys(tools: Sequence[Signature], names: Iterable[str], rng: random.Random) -> list[Signature]:
    """Return the tools in random order, with decoys for the most similar of the other `names`."""
    offered = {tool["name"]: tool for tool in tools}
    candidates = []
    for name in sorted(set(names) - offered.keys()):
        similarity, _, twin = max((_compare_names(name, own), rng.random(), own) for own in offered)
        if similarity:
            candidates.append((similarity * rng.uniform(0.25, 1), name, twin))
    for _, name, twin in sorted(candidates, reverse=True)[:MAX_DECOYS]:
        offered[name] = _rename_tool(offered[twin], name)
        if rng.random() < _P_DISGUISE:
            offered[twin] = _rename_tool(offered[twin], twin)
    return rng.sample(list(offered.values()), len(offered))


def _compare_names(first: str, second: str) -> int:
    """Return the number of shared concepts. A noun counts twice."""
    shared = find_concepts(first) & find_concepts(second)
    return len(shared) + len(shared - VERB_CONCEPTS)


def _rename_tool(tool: Signature, name: str) -> Signature:
    """Return a tool whose description only repeats its name."""
    return {**tool, "name": name, "description": f"{' '.join(split_name(name)).capitalize()}."}
