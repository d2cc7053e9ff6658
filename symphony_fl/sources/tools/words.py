"""The words of identifiers and descriptions, by which tools and values are related."""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterable, Mapping
from functools import lru_cache
from itertools import chain

from symphony_fl.tools.evidence import list_words
from symphony_fl.tools.tool import Signature

STEM_LETTERS = 4  # in which the inflections of a word agree


def split_name(name: str) -> list[str]:
    """Return the words of an identifier in snake case or camel case."""
    return list_words(re.sub(r"(?<=[a-z])(?=[A-Z])", " ", name))


def spell_name(name: str) -> str:
    """Return an identifier as plain words."""
    return " ".join(split_name(name))


@lru_cache(maxsize=8192)
def list_stems(*texts: str) -> frozenset[str]:
    """Return the starts of the words in texts or identifiers."""
    return frozenset(word[:STEM_LETTERS] for text in texts for word in split_name(text))


def describe_tools(tools: Iterable[Signature]) -> frozenset[str]:
    """Return the stems of the tools' names, descriptions and parameters."""
    return frozenset().union(
        *(list_stems(tool["name"], tool["description"], *tool["parameters"]["properties"]) for tool in tools)
    )


def rank_similar[T](own: frozenset[str], others: Mapping[T, frozenset[str]]) -> list[T]:
    """Return the keys of `others`, starting with those that share the rarest stems with `own`."""
    counts = Counter(chain(own, *others.values()))

    def weigh(stems: frozenset[str]) -> float:
        return math.fsum(math.log((len(others) + 2) / counts[stem]) for stem in stems)

    return sorted(others, key=lambda key: -weigh(own & others[key]) / (weigh(own | others[key]) or 1))


def list_similar(name: str, tools: Mapping[str, Signature]) -> list[str]:
    """Return the other tools, the most similar first. The words of their names count twice."""
    stems = {
        key: describe_tools([tool]) | {f"name {one}" for one in list_stems(key)}
        for key, tool in tools.items()
    }
    return rank_similar(stems.pop(name), stems)
