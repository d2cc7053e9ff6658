"""Cards of the toy skills. Their meanings are the labels in `phrases/examples.jsonl`."""

from __future__ import annotations

from dataclasses import replace

from symphony_fl.requests.skill_cards import SkillCard
from symphony_fl.toy.symbolic import FAR, LONG, SYMBOLIC

_BASE_CARDS = (
    SkillCard("reverse", "write a word backwards", "word"),
    SkillCard("sort", "put the letters of a word in alphabetical order", "word"),
    SkillCard("duplicate", "write every letter of a word twice", "word"),
    SkillCard("next", "replace every letter by the one after it", "word"),
    SkillCard("swap", "swap neighbouring letters of a word, pair by pair", "word"),
    SkillCard("rotate", "move the first letter of a word to its end", "word"),
    SkillCard("max", "find the largest digit", "digits"),
    SkillCard("min", "find the smallest digit", "digits"),
    SkillCard("add", "add two numbers", "numbers", ("{0}+{1}",)),
    SkillCard("subtract", "take one number from another", "numbers", ("{0}-{1}",)),
)

CARDS = tuple(
    replace(card, skill=skill.name, meaning=card.skill)
    for skill in (*SYMBOLIC, *LONG, *FAR)
    for card in _BASE_CARDS
    if card.skill == (skill.word or skill.name)
)
