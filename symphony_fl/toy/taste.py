"""Simulated raters with a hidden preference rule: feedback with known ground truth, for the bundled toy model.

A question is a few letters: ``kdab=``. An answer's score is the fraction of positions at which it copies the
question, so ``kdab`` is perfect. The rule depends on both texts. Length does not reveal it (compared answers
are as long as the question), nor do single letters (all are equally likely in both), and using the question's
letters is not enough (half of the wrong ones do). No skill has such prompts, so preferences and skills can be
measured separately.

The model never sees the rule, only pairs, rewards, rankings or demonstrations.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from symphony_fl.learning.feedback.contents import Content, Demonstration, Preference, Ranking, Reward
from symphony_fl.learning.skills.base import is_reserved
from symphony_fl.toy.symbolic import LETTERS

LENGTHS = range(3, 7)
LONGEST = LENGTHS[-1] + 2  # answer tokens: the longest question, one extra letter, and EOS
_TAG = 0x5441535445  # separates this stream from others drawn from the same seed
KINDS = ("preference", "reward", "ranking", "demonstration")


def liking(prompt: str, answer: str) -> float:
    """Return the simulated raters' score in [0, 1]: the fraction of positions where an answer copies the question."""
    wanted = prompt.removesuffix("=")
    same = sum(a == b for a, b in zip(wanted, answer, strict=False))
    return same / max(len(wanted), len(answer))


def feedback(kind: str, count: int, seed: int, *, held_out: bool = False) -> Iterator[Content]:
    """Generate ``count`` records of one of `KINDS` on distinct questions, deterministically.

    Held-out questions are the tenth for which `is_reserved` is true. `kind` is not validated.
    """
    rng = np.random.default_rng([seed, _TAG, held_out])
    asked: set[str] = set()
    while len(asked) < count:
        question = _draw_letters(rng, int(rng.integers(LENGTHS[0], LENGTHS[-1] + 1)))
        prompt = f"{question}="
        if prompt in asked or is_reserved(prompt) != held_out:
            continue
        asked.add(prompt)
        yield _build_record(kind, prompt, question, rng)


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
        """Return the fraction of positions, over the longer text, at which the completion copies the question."""
        return liking(prompt, completion)


def _build_record(kind: str, prompt: str, question: str, rng: np.random.Generator) -> Content:
    """Simulate feedback of one of `KINDS` from copies of the question with some wrong letters.

    A demonstration is the exact copy. A preference has two answers and a ranking four, the best first.
    """
    if kind == "demonstration":
        return Demonstration(prompt, question)
    if kind == "reward":
        answer = _corrupt_answer(question, int(rng.integers(len(question) + 1)), rng)
        return Reward(prompt, answer, liking(prompt, answer))
    wrong = np.sort(rng.choice(len(question) + 1, size=2 if kind == "preference" else 4, replace=False))
    answers = tuple(_corrupt_answer(question, int(count), rng) for count in wrong)
    return Preference(prompt, *answers) if kind == "preference" else Ranking(prompt, answers)


def _corrupt_answer(question: str, wrong: int, rng: np.random.Generator) -> str:
    """Copy the question with ``wrong`` letters replaced, half of them by its own other letters if it has any."""
    letters = list(question)
    for index in rng.choice(len(letters), size=wrong, replace=False):
        right = question[index]
        among = question if rng.random() < 0.5 and set(question) != {right} else LETTERS
        others = [letter for letter in among if letter != right]
        letters[index] = others[rng.integers(len(others))]
    return "".join(letters)


def _draw_letters(rng: np.random.Generator, length: int) -> str:
    return "".join(LETTERS[index] for index in rng.integers(len(LETTERS), size=length))
