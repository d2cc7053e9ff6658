"""The faults of a written request. A program finds them, so the proposer cannot gain by confusing the solver."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from symphony_fl.sources.tools.drafts import INCOMPLETE, Draft
from symphony_fl.sources.tools.values import Detail, is_free_text, list_properties
from symphony_fl.sources.tools.words import (
    FILLERS,
    NEGATIONS,
    NUMBERS,
    RELATIVE,
    VERB_CONCEPTS,
    find_concepts,
    find_direction,
    split_name,
    split_words,
    stem_word,
)
from symphony_fl.tools.tool import Signature

MAX_UNKNOWN_WORDS = 3  # that neither the tool nor the details explain
_CODE = re.compile(r"[=_{}()<>\[\]|]|\b(action|details):", re.IGNORECASE)
_NEUTRAL = find_concepts("off up more now new current another called named be will our thanks again")
_ATTRIBUTE = re.compile(r"\b(?:an?|the|my) \d|\d-[a-z]")  # as in "my 5 page report"
_VAGUE = frozenset(("get", "set"))


def find_fault(request: str, draft: Draft, signatures: Mapping[str, Signature]) -> str:
    """Return the reason why a request does not ask for exactly the draft; empty if it does."""
    if not split_words(request):
        return "unfinished"
    rest = _remove_texts(request, draft.details)
    if rest is None:
        return "missing_value"
    if _CODE.search(rest) or not request.isprintable():
        return "copied"
    if not draft.tool:
        return _check_unserved(request, draft, signatures)
    words = [str(NUMBERS.index(one)) if one in NUMBERS else one for one in split_words(rest)]
    if fault := _check_numbers(rest, words, draft) or _check_choices(words, draft.details):
        return fault
    known = _list_concepts(signatures[draft.tool]) | find_concepts(*(one.name for one in draft.details))
    for value in draft.forbidden:
        if find_concepts(str(value)) - known and _contains(words, value):
            return "extra_value"
    known |= find_concepts(*(str(one.value) for one in draft.details))
    unknown = find_concepts(*words) - known - VERB_CONCEPTS - _NEUTRAL
    if len(unknown) > (0 if _leaves_gap(draft, signatures[draft.tool]) else MAX_UNKNOWN_WORDS):
        return "extra_value"
    is_clear = _singles_out_tool(request, draft, signatures) and not _confuses_amount(rest, draft)
    return "" if is_clear else "ambiguous"


def _leaves_gap(draft: Draft, signature: Signature) -> bool:
    """Return whether an unknown word could be taken for a value that the draft omits."""
    if draft.kind == INCOMPLETE:
        return True
    given = {name for call in draft.chain.calls for name in call["arguments"]}
    given.update(one.name for one in draft.details)
    schemas = list_properties(signature["parameters"])
    return any(is_free_text(schema) and name not in given for name, schema in schemas.items())


def _remove_texts(request: str, details: Sequence[Detail]) -> str | None:
    """Return the request without its free texts; None if it lacks one."""
    texts = {one.value.casefold() for one in details if isinstance(one.value, str) and not one.choices}
    request = request.casefold()
    for text in sorted(texts, key=lambda text: (-len(text), text)):
        request, count = re.subn(rf"(?<!\w){re.escape(text)}(?!\w)", " ", request)
        if not count:
            return None
    return request


def _contains(words: Sequence[str], phrase: object) -> bool:
    """Return whether the words hold a phrase in any inflection."""
    return f" {' '.join(map(stem_word, split_name(str(phrase))))} " in f" {' '.join(map(stem_word, words))} "


def _check_numbers(text: str, words: Sequence[str], draft: Draft) -> str:
    """Require each number once. One of several must stand near its parameter's name."""
    details = draft.list_numbers()
    stated = [one for one in words if one[0].isdecimal()]
    for name, value, _ in details:
        number = str(abs(value))
        if number not in stated or (value < 0 and not re.search(rf"(-|minus ){number}", text)):
            return "missing_value"
        stated.remove(number)
        position = words.index(number)
        others = find_concepts(*(one.name for one in details if one.value != value)) - find_concepts(name)
        following = find_concepts(*words[position + 1 : position + 2])
        preceding = find_concepts(*words[max(0, position - 2) : position])
        if others and (following & others or not find_concepts(name) & (following | preceding)):
            return "ambiguous"
    in_choices = {word for one in draft.details if one.choices for word in split_words(one.value)}
    return "extra_value" if set(stated) - in_choices else ""


def _check_choices(words: Sequence[str], details: Sequence[Detail]) -> str:
    """Require each choice and truth value, and no other choice."""
    chosen = [word for one in details if one.choices for word in split_name(str(one.value))]
    is_negated = any(one.value is False for one in details)
    for name, value, choices in details:
        if isinstance(value, bool):
            is_named = _contains(words, name) or find_concepts(name) & find_concepts(*words) or "off" in words
            if not is_named or bool(NEGATIONS.intersection(words)) != is_negated:
                return "missing_value"
        elif choices and isinstance(value, str):
            others = [one for one in choices if not _contains(chosen, one) and str(one) not in FILLERS]
            verbs = find_concepts(*words) & RELATIVE
            if not (_contains(words, value) or verbs & find_direction(value)):
                return "missing_value"
            if any(
                _contains(words, one) or verbs & find_direction(one) - find_direction(value) for one in others
            ):
                return "extra_value"
    return ""


def _confuses_amount(request: str, draft: Draft) -> bool:
    """Return whether a request states a change by 5 as a level or as its object's size, or a level as a change."""
    changes = find_direction(draft.tool) or any(
        find_direction(one.value) for one in draft.details if one.choices
    )
    if changes or "by" in split_words(draft.action):
        may_create = split_name(draft.tool)[:1] == ["add"]  # "add a 2 hour meeting"
        return bool(re.search(r"\bto \d", request) or (_ATTRIBUTE.search(request) and not may_create))
    return sets_value(draft) and bool(re.search(r"\bby \d", request))


def sets_value(draft: Draft) -> bool:
    """Return whether a draft's tool replaces a value."""
    return split_name(draft.tool)[:1] == ["set"]


def _has_telling_value(draft: Draft) -> bool:
    """Return whether a text implies the property that it sets, as "French" does for `set_language`."""
    subject = split_name(draft.tool)[-1:]
    return sets_value(draft) and any(
        isinstance(one.value, str) and [one.name] == subject for one in draft.details
    )


def _list_concepts(signature: Signature) -> set[str]:
    return find_concepts(signature["name"], signature["description"])


def _singles_out_tool(request: str, draft: Draft, signatures: Mapping[str, Signature]) -> bool:
    """Return whether a request names its action, and fits it better than any tool that takes the same details."""
    stated = find_concepts(request)
    own = _list_concepts(signatures[draft.tool])
    has_choice = any(one.choices for one in draft.details)
    if not (stated & own) - _VAGUE and not _has_telling_value(draft):
        return False
    if sets_value(draft) and re.search(r"\bto \d", request):  # "lower it to 5" names a level
        stated -= RELATIVE
    if not has_choice and stated & RELATIVE != find_concepts(draft.tool, draft.action) & RELATIVE:
        return False
    names = {one.name for one in draft.details}
    for name, other in signatures.items():
        if find_direction(name) - stated:  # a request for it would say so
            continue
        takes_details = names <= other["parameters"]["properties"].keys()
        is_rival = takes_details and names >= set(other["parameters"].get("required", ()))
        if name != draft.tool and is_rival and len(stated & _list_concepts(other)) >= len(stated & own):
            return False
    return True


def _check_unserved(request: str, draft: Draft, signatures: Mapping[str, Signature]) -> str:
    nouns = find_concepts(request) - VERB_CONCEPTS
    is_related = any(nouns & _list_concepts(one) for one in signatures.values())
    return "ambiguous" if is_related or not nouns & find_concepts(draft.action) else ""
