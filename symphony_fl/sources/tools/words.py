"""English words as concepts: a stem, or a group of general verbs. The lists are model-written."""

from __future__ import annotations

import re

VERBS = (
    ("get", "show", "check", "tell", "give", "read", "list", "fetch", "view"),
    ("find", "search", "locate"),
    ("set", "change", "make", "put", "turn", "switch", "adjust", "update"),
    ("add", "increase", "extend", "raise"),
    ("remove", "decrease", "reduce", "shorten", "lower", "subtract", "take", "cut"),
    ("start", "create", "begin"),
    ("delete", "cancel", "erase"),
)
READING = frozenset(("get", "find"))
DIRECTIONS = {"up": "add", "down": "remove"}
RELATIVE = frozenset(DIRECTIONS.values())
NEGATIONS = frozenset(("no", "not", "t", "without", "off", "never", "disable", "false"))
FILLERS = frozenset(
    "a an the of to in on at by for with from and or if it its is are has that this my me i you can could would "
    "like want need please s".split()
)
NUMBERS = "zero one two three four five six seven eight nine ten eleven twelve".split()
_WORD = re.compile(r"\d+(?:\.\d+)?|[^\W\d_]+")
_SUFFIX = re.compile(r"(?<=\w{3})(?:ing|ed|es|e|(?<!s)s)$")


def split_words(text: object) -> list[str]:
    """Return the words and numbers of a text in lower case."""
    return _WORD.findall(str(text).casefold())


def split_name(name: str) -> list[str]:
    """Return the words of an identifier in snake case or camel case."""
    return split_words(re.sub(r"(?<=[a-z])(?=[A-Z])", " ", name))


def stem_word(word: str) -> str:
    """Return a word without its inflection."""
    return _SUFFIX.sub("", word)


_GROUPS = {stem_word(verb): group for group in VERBS for verb in group}
VERB_CONCEPTS = frozenset(group[0] for group in VERBS)


def list_synonyms(word: str) -> tuple[str, ...]:
    """Return the verbs of a word's group; none for any other word."""
    return _GROUPS.get(stem_word(word), ())


def find_concepts(*texts: str) -> set[str]:
    """Return the concepts of texts or identifiers."""
    words = {word for text in texts for word in split_name(text)} - FILLERS
    return {next(iter(list_synonyms(word)), stem_word(word)) for word in words}


def find_direction(choice: object) -> set[str]:
    """Return the concept of adding or removing that a choice or a name expresses, if any."""
    return find_concepts(DIRECTIONS.get(str(choice).casefold(), str(choice))) & RELATIVE
