"""The tools in a training prompt: all that are shown in use, in the same order.

A step that lacks one of two similar tools, or lists them in another order, mostly teaches a preference for one of
them, which the next step reverses. So only a large catalogue is divided, anew in each epoch, and its similar tools
stay together.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Mapping
from itertools import chain, count, islice

from symphony_fl.sources.tools.words import list_similar
from symphony_fl.tools.retrieval import MAX_SHOWN
from symphony_fl.tools.tool import Signature

OFFERED = 6  # tools, besides those that their chains need
NEIGHBOURS = 3  # of a tool, among which its partners are drawn


def list_offers(
    tools: Mapping[str, Signature], add_needed: Callable[[set[str]], set[str]], steps: range, seed: str
) -> list[list[str]]:
    """Return the tools that each of a run's `steps` offers."""
    if len(tools) <= MAX_SHOWN:
        return [list(tools) for _ in steps]
    epochs = (_divide_tools(tools, add_needed, random.Random(f"{seed} {epoch}")) for epoch in count())
    return list(islice(chain.from_iterable(epochs), steps.start, steps.stop))


def _divide_tools(
    tools: Mapping[str, Signature], add_needed: Callable[[set[str]], set[str]], rng: random.Random
) -> Iterator[list[str]]:
    waiting = rng.sample(list(tools), len(tools))
    while waiting:
        offer: set[str] = set()
        for name in [*waiting, *rng.sample(list(tools), OFFERED)]:
            if len(offer) >= OFFERED:
                break
            if name not in offer:
                neighbours = list_similar(name, tools)[: rng.randint(1, NEIGHBOURS)]
                partners = [one for one in neighbours if one in waiting and one not in offer]
                offer = add_needed(offer | {name, *partners[: OFFERED - len(offer) - 1]})
        waiting = [name for name in waiting if name not in offer]
        yield [name for name in tools if name in offer]
