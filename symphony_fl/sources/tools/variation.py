"""Edits that bring a written request closer to people's: another verb, fewer words, another case.

A writer repeats the tool's description, and a user does not. An edit is kept only if it passes `checks.py`,
except the last, which names a bound instead of its number.
"""

from __future__ import annotations

import random
import re
from collections.abc import Callable, Iterable, Mapping, Sequence

from symphony_fl.sources.tools.checks import find_fault, sets_value
from symphony_fl.sources.tools.drafts import Draft
from symphony_fl.sources.tools.values import find_bounds, list_properties
from symphony_fl.sources.tools.words import (
    DIRECTIONS,
    FILLERS,
    READING,
    RELATIVE,
    find_concepts,
    list_synonyms,
    split_name,
    split_words,
)
from symphony_fl.tools.tool import Signature

Check = Callable[[list[str]], bool]

_P_OTHER_VERB = 0.35
_P_SHORTEN = 0.6
_P_TERSE = 0.3  # that a shortened request also loses a given word of the tool's name
_P_NO_VERB = 0.3  # of requests to create something
_P_DIRECTION = 0.5  # of requests to set a level
_P_LEVEL_VERB = 0.5  # that a verb states the direction
_P_NO_BY = 0.3
_P_BOUND_NAME = 0.75  # of requests to set a level to a bound
_P_DETERMINER = 0.4
_P_ENDING = 0.15
_P_LOWER_CASE = 0.5
_P_SENTENCE = 0.5  # of the others
_MISLEADING_WEIGHT = 6  # of a verb in another tool's name
_LEVEL_VERBS = ("raise", "lower", "increase", "decrease", "reduce")  # as in "lower it to 5"
_CREATION_VERBS = ("set", "make")  # as in "make a list"
_INDEFINITE = frozenset(("a", "an"))
_ARTICLES = _INDEFINITE | {"the"}
_DETERMINERS = ("my", "my", "our", "this", "that")
_ENDINGS = ("please", "now", "for me", "thanks", "again")
_LOWEST = ("minimum", "min", "the minimum", "the lowest")
_HIGHEST = ("maximum", "max", "the maximum", "the highest")
_JOINTS = frozenset(("and", "or", "of", "in"))  # which need their neighbours


def vary_words(
    request: str,
    draft: Draft,
    signatures: Mapping[str, Signature],
    offered: Iterable[str],
    rng: random.Random,
) -> str:
    """Return a request, sometimes with another verb or fewer words. `offered` names the tools of its prompt."""
    if not draft.tool:
        return request

    def is_faithful(words: list[str]) -> bool:
        return not find_fault(" ".join(words), draft, signatures)

    words = request.split()
    if _creates(words) and rng.random() < _P_NO_VERB and is_faithful(words[2:]):
        words = words[2:]
    if rng.random() < _P_OTHER_VERB:
        misleading = {word for name in offered for word in split_name(name)} - set(split_name(draft.tool))
        words = _replace_verb(words, misleading, is_faithful, rng)
    bound = _find_bound(draft, signatures[draft.tool])
    if sets_value(draft) and not bound and rng.random() < _P_DIRECTION:
        words = _insert_direction(words, draft, is_faithful, rng)
    has_direction = find_concepts(*words) & RELATIVE or DIRECTIONS.keys() & set(words)
    if has_direction and rng.random() < _P_NO_BY:
        words = _drop_by(words, is_faithful)
    if rng.random() < _P_SHORTEN:
        spare = set(split_words(draft.action)[1:]) - FILLERS - set(split_name(draft.tool))
        required = signatures[draft.tool]["parameters"].get("required", ())
        has_object = any(isinstance(one.value, str) and one.name in required for one in draft.details)
        if has_object:
            spare.update(word for word in split_name(draft.tool) if rng.random() < _P_TERSE)
        spare.update(word for word in sorted(_ARTICLES) if rng.random() < _P_SHORTEN)
        words = _drop_words(words, spare, is_faithful)
    request = " ".join(_pad_words(words, is_faithful, rng))
    if bound and rng.random() < _P_BOUND_NAME:
        return _name_bound(request, *bound, rng)
    return request


def vary_case(request: str, rng: random.Random) -> str:
    """Return a request in lower case, as written, or as a sentence."""
    if rng.random() < _P_LOWER_CASE:
        return request.lower().rstrip(".?")
    return request[:1].upper() + request[1:] if rng.random() < _P_SENTENCE else request


def _replace_verb(
    words: list[str], misleading: set[str], is_faithful: Check, rng: random.Random
) -> list[str]:
    """Replace the first verb that changes something with a synonym."""
    for index, word in enumerate(map(str.lower, words)):
        verbs = list_synonyms(word)
        if word not in verbs or verbs[0] in READING:
            continue
        if _creates(words[index:]):
            verbs += _CREATION_VERBS
        edits = {verb: [*words[:index], verb, *words[index + 1 :]] for verb in verbs}
        if valid := [verb for verb, edit in edits.items() if is_faithful(edit)]:
            weights = [_MISLEADING_WEIGHT if verb in misleading else 1 for verb in valid]
            return edits[rng.choices(valid, weights)[0]]
    return words


def _creates(words: list[str]) -> bool:
    """Return whether words begin like "create a"."""
    verb, article = [*map(str.lower, words), "", ""][:2]
    return "create" in list_synonyms(verb) and article in _INDEFINITE


def _insert_direction(words: list[str], draft: Draft, is_faithful: Check, rng: random.Random) -> list[str]:
    """Turn "set it to 5" into "lower it to 5" or "set it down to 5", which still name a level."""
    if find_concepts(*words) & (RELATIVE | DIRECTIONS.keys()):
        return words
    levels = {str(one.value) for one in draft.list_numbers()}
    for index, word in enumerate(words[:-1]):
        if word == "to" and levels.intersection(split_words(words[index + 1])):
            verb = next(
                (place for place in range(index) if "set" in list_synonyms(words[place].lower())), None
            )
            if verb is not None and rng.random() < _P_LEVEL_VERB:
                edit = [*words[:verb], rng.choice(_LEVEL_VERBS), *words[verb + 1 :]]
            else:
                edit = [*words[:index], rng.choice(list(DIRECTIONS)), *words[index:]]
            return edit if is_faithful(edit) else words
    return words


def _find_bound(draft: Draft, signature: Signature) -> tuple[float, tuple[str, ...]] | None:
    """Return the level that a draft sets and the words for it, if it is a bound of its parameter."""
    levels = draft.list_numbers()
    if not sets_value(draft) or len(levels) != 1:
        return None
    name, level, _ = levels[0]
    low, high = find_bounds(list_properties(signature["parameters"]).get(name, {}))
    if level not in (low, high):
        return None
    return level, _HIGHEST if level == high else _LOWEST


def _name_bound(request: str, level: float, names: Sequence[str], rng: random.Random) -> str:
    """Turn "set it to 100%" into "set it to maximum". A model that only sees digits forgets such words."""
    number = rf"(?<=\bto ){re.escape(str(level))}(?:%| percent)?(?!\w|\.\d)"
    return re.sub(number, rng.choice(names), request, count=1)


def _drop_by(words: list[str], is_faithful: Check) -> list[str]:
    """Turn "raise it by 5" into "raise it 5"."""
    for index, word in enumerate(words[:-1]):
        if word == "by" and words[index + 1][0].isdecimal():
            edit = words[:index] + words[index + 1 :]
            return edit if is_faithful(edit) else words
    return words


def _pad_words(words: list[str], is_faithful: Check, rng: random.Random) -> list[str]:
    """Add words that mean nothing for the call. Otherwise a model takes each unfamiliar word for an optional value."""
    if "the" in words and rng.random() < _P_DETERMINER:
        index = words.index("the")
        edit = [*words[:index], rng.choice(_DETERMINERS), *words[index + 1 :]]
        words = edit if is_faithful(edit) else words
    if rng.random() < _P_ENDING:
        edit = [*words[:-1], words[-1].rstrip(".?!"), *rng.choice(_ENDINGS).split()]
        words = edit if is_faithful(edit) else words
    return words


def _drop_words(words: list[str], spare: set[str], is_faithful: Check) -> list[str]:
    """Drop each spare word that the request does not need."""
    for index in reversed(range(len(words))):
        word = words[index].lower()
        if word not in _ARTICLES and _holds_phrase(words, index):
            continue
        shorter = words[:index] + words[index + 1 :]
        if word in spare and is_faithful(shorter):
            words = shorter
    return words


def _holds_phrase(words: list[str], index: int) -> bool:
    """Return whether a word is a number's unit, an article's noun, or near a word that needs it."""
    before, _, after = ["", *map(str.lower, words), ""][index : index + 3]
    is_noun = before in FILLERS and (after in FILLERS or not after[:1].isalpha())
    return before.isdecimal() or is_noun or bool(_JOINTS.intersection(words[max(0, index - 2) : index + 2]))
