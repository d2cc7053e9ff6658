"""Tasks that a model writes: labelled lines, read strictly and checked before they count.

    Passage: Tilo lives in Marburg. Anka lives in Rodel. Rodel lies in Tofland.
    Q: Where does Tilo live?
    A: Marburg

The prompt ends with the first label, so a proposal may begin right behind it. It ends at the first empty line.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Protocol

from symphony_fl.learning.skills.base import ProposalError
from symphony_fl.learning.skills.metrics import normalise_answer

LONGEST = 2000  # characters of a whole proposal
SENTENCES_PER_LEVEL = 3
_MOST_ANSWER_WORDS = 8
_STOP = re.compile(r"[.!?]")


class Proposals(Protocol):
    """How tasks of one family are written by a model. A question is the text of a task up to its ``A:`` line.

    ``computes_answer``: see ``base.ComputingSkill``; ``tokens``: ``base.ProposingSkill.proposal_tokens``.
    """

    @property
    def computes_answer(self) -> bool: ...

    @property
    def tokens(self) -> int: ...

    def prompt(self, examples: Sequence[tuple[str, str]], difficulty: int) -> str:
        """Return the proposal prompt; ``examples`` are the (question, answer) pairs of known tasks."""
        ...

    def parse(self, text: str, difficulty: int) -> tuple[str, str]:
        """Parse a proposal into (question, answer). The family's executor computes or confirms the answer.

        Raises
        ------
        ProposalError
            The text is not a task of that difficulty.
        """
        ...


def read_fields(text: str, labels: Sequence[str]) -> list[str]:
    """Return the text after `label:` on consecutive lines, one per label. The first label may be omitted.

    Raises
    ------
    ProposalError
        Too long, a label missing or out of order, or nothing behind it.
    """
    if len(text) > LONGEST:
        raise ProposalError(
            "too_long", f"long proposal: {len(text)} characters, at most {LONGEST} are allowed"
        )
    lines = text.strip().split("\n\n", 1)[0].split("\n")
    if not lines[0].lstrip().startswith(f"{labels[0]}:"):
        lines[0] = f"{labels[0]}: {lines[0]}"
    if len(lines) < len(labels):
        raise ProposalError("unparsable", f"missing line: {len(lines)} lines, expected {', '.join(labels)}")
    contents = []
    for label, line in zip(labels, lines, strict=False):
        prefix, colon, content = line.strip().partition(":")
        if not colon or prefix != label:
            raise ProposalError("unparsable", f"missing line: expected {label!r}: got {line[:40]!r}")
        if not content.strip():
            raise ProposalError("unparsable", f"empty line: nothing follows {label!r}")
        contents.append(" ".join(content.split()))
    return contents


def check_question(question: str) -> None:
    """Raise ProposalError unless the question has three or more words and ends with its only question mark."""
    if question.count("?") != 1 or not question.endswith("?") or len(question.split()) < 3:
        message = f"bad question: {question[:60]!r} must be one question of three words or more"
        raise ProposalError("unparsable", message)


class ReadingProposals:
    """A passage, a question, and an answer that stands in the passage but not in the question.

    Whether it answers this question cannot be computed. Checked is only that it can be read off.
    Difficulty is the passage's length: at least three sentences per level.
    """

    computes_answer = False
    tokens = 192

    instruction = (
        "Write a passage of {sentences} short sentences, a question, and its answer from the passage."
    )

    shots: Mapping[int, tuple[tuple[str, str], ...]] = {
        1: (
            (
                "Passage: Nora keeps bees on the roof of a school. Every June she sells the honey at the market. "
                "The money pays for new books.\nQ: What does Nora sell in June?",
                "honey",
            ),
            (
                "Passage: The Arden is a small river in the north. It rises near the village of Holm. "
                "Two mills still stand on its banks.\nQ: Near which village does the Arden rise?",
                "Holm",
            ),
            (
                "Passage: The museum in Torvik opens at nine. Visitors see old boats and nets. "
                "A guide named Per shows them around.\nQ: Who shows the visitors around?",
                "Per",
            ),
            (
                "Passage: Milo found a yellow key in the garden. It opened a small box. "
                "Inside lay a letter from his aunt.\nQ: What did Milo find in the box?",
                "a letter",
            ),
            (
                "Passage: Snow fell in the valley for five days. The trains stopped in Lund. "
                "People walked to work.\nQ: Where did the trains stop?",
                "Lund",
            ),
        ),
        2: (
            (
                "Passage: Ivo builds clocks in an old bakery. His father was a sailor and taught him patience. "
                "The largest clock took him two years. It now hangs in the station of Brenn. "
                "Each hour a wooden bird comes out and sings. Children wait for it after school.\n"
                "Q: How long did Ivo work on his largest clock?",
                "two years",
            ),
        ),
        3: (
            (
                "Passage: Lake Orsa froze early in 1921. The ferry could not reach the island for four months. "
                "Forty people lived there then. Their doctor, Elin Dahl, skied to the mainland every week. "
                "She carried medicine in a leather bag. In March the ice broke under her. "
                "A fisherman pulled her out with a rope. The village later named its school after her. "
                "The bag is shown there in a glass case.\nQ: Who pulled the doctor out of the lake?",
                "a fisherman",
            ),
        ),
    }
    """Proposals of each difficulty, as (question, answer): without them a model does not know the form."""

    def prompt(self, examples: Sequence[tuple[str, str]], difficulty: int) -> str:
        """Return a prompt for a new passage, question and answer, with the built-in examples of this difficulty.

        Of the (question, answer) pairs in `examples`, only those with a passage are shown.
        """
        with_passage = (one for one in examples if "Passage:" in one[0])
        shown = "".join(
            f"{question}\nA: {answer}\n\n" for question, answer in (*self.shots[difficulty], *with_passage)
        )
        return f"{self.instruction.format(sentences=SENTENCES_PER_LEVEL * difficulty)}\n\n{shown}Passage:"

    def parse(self, text: str, difficulty: int) -> tuple[str, str]:
        """Parse the `Passage:`, `Q:` and `A:` lines into (passage with question, answer).

        Raises ProposalError if the passage is too short for the difficulty, or unless the answer is a short span of the
        passage that the question lacks.
        """
        passage, question, answer = read_fields(text, ("Passage", "Q", "A"))
        check_question(question)
        sentences = sum(bool(part.strip()) for part in _STOP.split(passage)[:-1])
        if sentences < SENTENCES_PER_LEVEL * difficulty:
            raise ProposalError(
                "out_of_bounds",
                f"short passage: {sentences} sentences, difficulty {difficulty} needs "
                f"{SENTENCES_PER_LEVEL * difficulty} or more",
            )
        words = normalise_answer(answer)
        if not words or len(words.split()) > _MOST_ANSWER_WORDS:
            raise ProposalError(
                "executor", f"bad answer: {answer[:60]!r} must be 1 to {_MOST_ANSWER_WORDS} words"
            )
        if f" {words} " not in f" {normalise_answer(passage)} ":
            raise ProposalError(
                "executor", f"unsupported answer: {answer[:60]!r} does not occur in the passage"
            )
        if f" {words} " in f" {normalise_answer(question)} ":
            raise ProposalError("trivial", f"given answer: {answer[:60]!r} occurs in the question")
        return f"Passage: {passage}\nQ: {question}", answer
