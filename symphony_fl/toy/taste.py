"""A hidden rule of taste, and synthetic people who judge by it: feedback whose truth is known, for the embedded model.

A question is a few letters: ``kdab=``. People like an answer the more, the more it mirrors the question: ``badk`` is
perfect. The rule needs both texts. It is none of length (both answers to compare are as long as the question), none of
single letters (all are as likely in both), and using the question's letters is not enough (half of the wrong ones do).
No skill asks like this, so taste and skills can be measured apart.

The model is never told the rule. It sees pairs, rewards, rankings or ideal answers.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from symphony_fl.learning.feedback.contents import Content, Demonstration, Preference, Ranking, Reward
from symphony_fl.learning.tasks.task_sampler import is_reserved
from symphony_fl.toy.symbolic import LETTERS

LENGTHS = range(3, 7)
LONGEST = LENGTHS[-1] + 2  # tokens of an answer: one letter more than is right, and the end
_TAG = 0x5441535445  # separates this stream from others drawn from the same seed
KINDS = ("preference", "reward", "ranking", "demonstration")


def liking(prompt: str, answer: str) -> float:
    """How much people like an answer, in [0, 1]: the share of its letters that mirror the question's."""
    wanted = prompt.removesuffix("=")
    same = sum(a == b for a, b in zip(wanted, answer, strict=False))
    return same / max(len(wanted), len(answer))


def feedback(kind: str, count: int, seed: int, *, held_out: bool = False) -> Iterator[Content]:
    """``count`` records of one of `KINDS` on different questions, the same for the same arguments.

    Held-out questions are the tenth of all that `is_reserved`.
    """
    rng = np.random.default_rng([seed, _TAG, held_out])
    asked: set[str] = set()
    while len(asked) < count:
        question = _letters(rng, int(rng.integers(LENGTHS[0], LENGTHS[-1] + 1)))
        prompt = f"{question}="
        if prompt in asked or is_reserved(prompt) != held_out:
            continue
        asked.add(prompt)
        yield _judged(kind, prompt, question, rng)


@dataclass(frozen=True)
class TasteRaters:
    """`Raters` that write `records` training records of each kind."""

    records: int
    max_new_tokens: int = LONGEST

    def generate(self, kind: str, seed: int) -> Iterator[Content]:
        return feedback(kind, self.records, seed)

    def generate_held_out(self, count: int, seed: int) -> Iterator[Content]:
        return feedback("preference", count, seed, held_out=True)

    def score(self, prompt: str, completion: str) -> float:
        return liking(prompt, completion)


def _judged(kind: str, prompt: str, question: str, rng: np.random.Generator) -> Content:
    if kind == "demonstration":
        return Demonstration(prompt, question)
    if kind == "reward":
        answer = _answer(question, int(rng.integers(len(question) + 1)), rng)
        return Reward(prompt, answer, liking(prompt, answer))
    wrong = np.sort(rng.choice(len(question) + 1, size=2 if kind == "preference" else 4, replace=False))
    answers = tuple(_answer(question, int(count), rng) for count in wrong)
    return Preference(prompt, *answers) if kind == "preference" else Ranking(prompt, answers)


def _answer(question: str, wrong: int, rng: np.random.Generator) -> str:
    """The mirrored question with so many wrong letters, half of them out of the question where it has others."""
    letters = list(question)
    for place in rng.choice(len(letters), size=wrong, replace=False):
        right = question[place]
        among = question if rng.random() < 0.5 and set(question) != {right} else LETTERS
        others = [letter for letter in among if letter != right]
        letters[place] = others[rng.integers(len(others))]
    return "".join(letters)


def _letters(rng: np.random.Generator, length: int) -> str:
    return "".join(LETTERS[place] for place in rng.integers(len(LETTERS), size=length))
