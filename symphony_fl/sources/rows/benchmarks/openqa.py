"""Questions with short answers: Natural Questions' rows asked closed-book, and passages about a made-up world.

    nq       Kwiatkowski et al., TACL 2019, in the open form of Lee et al., arXiv 1906.00300: no passage, some accepted
             answers; rows by ``loaders``
    openqa   reading comprehension: one fact out of three sentences per level, asked in words other than the passage's

Judged by exact match of the first line after SQuAD's normalisation, as published.
A proposal is a passage, a question and an answer that stands in the passage; for nq too, since a question
from the model's own knowledge cannot be checked here.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from symphony_fl.learning.skills.answers import score_answer
from symphony_fl.learning.skills.proposals import SENTENCES_PER_LEVEL, ReadingProposals
from symphony_fl.learning.skills.questions import Form, QuestionSkill
from symphony_fl.sources.rows.benchmarks.loaders import Row
from symphony_fl.sources.rows.benchmarks.rows import RowSkill, shipped
from symphony_fl.sources.rows.benchmarks.world import Names, draw_chain, follow, tell

_HARDEST = 3

READING_FORM = Form(
    instruction="Answer the question from the passage. Reply with the name alone.",
    examples=(
        (
            "Passage: Anka lives in Rodelburg. Tilo works for Varex. Mona is the best friend of Anka.\n"
            "Q: Who does Tilo work for?",
            "Varex",
        ),
        (
            "Passage: Sulburg lies in Doriland. Pelix is led by Bruno. Varex is led by Mona.\nQ: Who leads Pelix?",
            "Bruno",
        ),
    ),
)

NQ_FORM = Form(
    instruction="Answer the question. Reply with the shortest answer alone: a name, a date, a number.",
    examples=(
        ("Q: what is the largest planet of the solar system?", "Jupiter"),
        ("Q: who painted the mona lisa?", "Leonardo da Vinci"),
        ("Q: how many strings does a violin have?", "four"),
    ),
)


def score(completion: str, answers: Sequence[str]) -> float:
    """Score the first line by exact match with any accepted answer."""
    return score_answer("match", answers, completion)


def draw_passage(rng: np.random.Generator, difficulty: int) -> tuple[str, str]:
    """Generate (question, answer): a passage of three made-up facts per level, and a question about one of them."""
    names = Names(rng)
    facts = [follow(names, draw_chain(rng, hops=1))[0] for _ in range(SENTENCES_PER_LEVEL * difficulty)]
    asked = facts[0]  # the passage is shuffled
    return f"Passage: {tell(rng, facts)}\nQ: {asked.relation.who.format(s=asked.subject)}", asked.object


def read_nq(row: Row) -> tuple[str, str, int]:
    """Return a row's (question, accepted answers one per line, 1); the dataset has no difficulties."""
    question = " ".join(row["question"].split()).rstrip("? ")
    return f"Q: {question}?", "\n".join(" ".join(answer.split()) for answer in row["answer"]), 1


OPENQA: tuple[QuestionSkill, ...] = (
    RowSkill(
        "nq", NQ_FORM, shipped("nq_open", read_nq), score, ReadingProposals(), range(1, 2), max_new_tokens=32
    ),
    QuestionSkill(
        "openqa",
        READING_FORM,
        draw_passage,
        score,
        ReadingProposals(),
        range(1, _HARDEST + 1),
        max_new_tokens=16,
    ),
)
