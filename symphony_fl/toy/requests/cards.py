"""Cards of the toy skills. Their meanings are the labels in `phrases/examples.jsonl`."""

from __future__ import annotations

from dataclasses import replace

from symphony_fl.requests.skill_cards import SkillCard
from symphony_fl.toy.symbolic import FAR, LONG, SYMBOLIC

_EXAMPLES = {  # model-written; they tell these skills from a run's free-text skills
    "reverse": ("Write dbca backwards.", "Could you flip the word cab?", "Turn feg around."),
    "sort": ("Put the letters of dbca in order.", "Alphabetize hgfe, please.", "Arrange bca from a to z."),
    "duplicate": (
        "Double every letter of abd.",
        "Write each letter in cab twice.",
        "Repeat the letters of feg.",
    ),
    "next": ("Shift each letter of dbca by one.", "Advance the letters in cab.", "Which letters follow feg?"),
    "swap": (
        "Swap the pairs in dbca.",
        "Exchange neighbouring letters of hgfe.",
        "Switch letters pairwise: abdc",
    ),
    "rotate": ("Rotate dbca.", "Move the first letter of cab to the end.", "Cycle feg left by one."),
    "max": ("What is the largest digit of 741?", "Find the highest digit in 3852.", "Biggest of 2, 9 and 4?"),
    "min": ("What is the smallest digit of 741?", "Find the lowest digit in 3852.", "Least of 2, 9 and 4?"),
    "add": ("What is 12 plus 3?", "Find the sum of 4 and 45.", "23 + 2"),
    "subtract": ("What is 42 minus 4?", "Take 3 away from 50.", "61 - 2"),
}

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
    replace(card, skill=skill.name, meaning=card.skill, examples=_EXAMPLES[card.skill])
    for skill in (*SYMBOLIC, *LONG, *FAR)
    for card in _BASE_CARDS
    if card.skill == (skill.word or skill.name)
)
