"""A skill defined by unlabelled documents: answer a question with a span of a passage.

Training rows are rule-made cloze questions with the columns `context`, `question`, `answer`, `kind` and `document`.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cached_property
from typing import cast

import numpy as np

from symphony_fl.data.examples import Example
from symphony_fl.data.templates import parse_template
from symphony_fl.learning.skills.base import Task, check_difficulty
from symphony_fl.learning.skills.datasets.prompt_answer import Progress, PromptAnswer
from symphony_fl.learning.skills.datasets.row_sets import RowSet, RowSource
from symphony_fl.sources.documents.cloze import SPAN_KINDS
from symphony_fl.sources.documents.document_sets import (
    ClozeSet,
    index_held_out,
    load_cloze_set,
    load_question_set,
    split_documents,
)
from symphony_fl.sources.documents.passages import OverlapIndex
from symphony_fl.sources.documents.retrieval import retrieve_passage

TEMPLATE = "Answer with a short quote from the text.\nText: {context}\nQuestion: {question}"


@dataclass(frozen=True)
class DocumentSkill(PromptAnswer):
    """Questions about passages. `prompt` names a table's text column, and `answer` the test data's answer column."""

    template: str = TEMPLATE
    passage_words: int = 60
    fixed_options = ("prompt",)
    level_column = "kind"
    held_out_note = "evaluating rule-based cloze questions; name DATA for real questions"

    @property
    def cloze(self) -> ClozeSet:
        """The passages and cloze rows of the training source, held-out ones included."""
        return cast(ClozeSet, self._rows)

    @property
    def difficulties(self) -> range:
        """The levels: one per kind of answer span (date, number, name, phrase), or only 1 without `has_levels`."""
        return range(1, 1 + (len(SPAN_KINDS) if self.has_levels else 1))

    @cached_property
    def _levels(self) -> np.ndarray:
        """Each row's level, from 1, by the kind of its answer span."""
        return np.array(
            [1 + self.has_levels * SPAN_KINDS.index(kind) for kind in self._rows.list_values("kind")]
        )

    @cached_property
    def _held_out(self) -> OverlapIndex:
        """The overlap index of the test passages, or else of all agents' held-out passages."""
        if self._test is not None:
            return index_held_out((self._test,))
        # Simulated agents are evaluated on each other's reserved documents, of which they may hold copies.
        sources = [replace(self, agent=agent).cloze for agent in range(len(self.files))]
        return index_held_out(tuple(sources or [self.cloze]))

    @cached_property
    def own_rows(self) -> np.ndarray:
        """Indices of the rows that this agent trains on."""
        with self._naming_errors(f"{self.path}: "):
            shares = split_documents(self.cloze, self._held_out, self.partition)
        return shares[self.agent % len(shares)]

    def generate(self, rng: np.random.Generator, difficulty: int | None = None) -> Task:
        """Draw one of this agent's cloze questions, of the given level if it has any."""
        if difficulty is not None:
            check_difficulty(self.difficulties, difficulty, self.name)
        return self.get_task(int(rng.choice(self.rows_by_level.get(difficulty or 0, self.own_rows))))

    def locate(self, example: Example) -> str:
        """Return the file row of a test question for a message, such as "row 12"; empty for a cloze question."""
        return super().locate(example) if self.test else ""

    def is_held_out(self, prompt: str) -> bool:
        """Return whether a prompt's passage shares text with the evaluation data, whatever the question."""
        separator = parse_template(self.template).literals[1]
        return self._held_out.overlaps(self.extract_input(prompt).rsplit(separator, 1)[0])

    def add_context(self, question: str, document: str, *, may_quote: bool) -> tuple[str, str]:
        """Prepend the request's document to a bare question, or else the best passage. Another agent may have one."""
        separator = parse_template(self.template).literals[1]
        if separator in question or not (document or may_quote):
            return question, ""
        if document:
            return document + separator + question, ""
        passage = retrieve_passage(self, self.agent, question)
        return (passage.text + separator + question, passage.document) if passage else ("", "")

    def describe_split(self) -> list[str]:
        """Describe the evaluation data, and any departure from a split by document."""
        lines = []
        count = len(self.cloze.reserved_documents)
        if not self.test:
            part = (
                f"{count:,} held-out documents"
                if count
                else "the last tenth of the passages (too few documents)"
            )
            lines.append(
                f"evaluation uses rule-made cloze questions about {part}; name test data for real questions"
            )
        shares = split_documents(self.cloze, self._held_out, self.partition)
        trained = np.unique(self.cloze.passage_ids[np.concatenate(shares)])
        if (
            shared := len(self.cloze.passages)
            - len(trained)
            - (0 if self.test else self.cloze.reserved.sum())
        ):
            lines.append(f"{shared:,} passages share text with the evaluation data and are not trained on")
        if len({self.cloze.passages[index].document for index in trained}) < len(shares):
            lines.append("fewer training documents than agents, so each agent gets consecutive passages")
        return lines

    def _draw_reserved(self, rng: np.random.Generator, count: int) -> list[Task]:
        """Draw up to `count` distinct cloze questions about the held-out passages."""
        rows = np.flatnonzero(self.cloze.reserved[self.cloze.passage_ids])
        return [self.get_task(int(index)) for index in rng.permutation(rows)[:count]]

    def _read(self, source: RowSource, progress: Progress | None) -> RowSet:
        """Read the training source as cloze questions, or the test source (not deduplicated) as given questions."""
        if source.deduplicate:  # the training source
            return load_cloze_set(source, self.passage_words, progress)
        return load_question_set(source, progress)
