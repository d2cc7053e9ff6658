"""BM25 retrieval of a passage from an agent's documents, with SQLite's full-text search."""

from __future__ import annotations

import math
import re
import sqlite3
from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache

from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.sources.documents.document_sets import ClozeSet, Passage

MIN_COVERAGE = 0.3  # share of the question's term weight that a passage must contain
MAX_TERMS = 64


class PassageIndex:
    """An in-memory index of passages. It may be used by one thread at a time."""

    def __init__(self, passages: Sequence[Passage]) -> None:
        self._passages = passages
        self._database = sqlite3.connect(":memory:", check_same_thread=False)
        self._database.execute("CREATE VIRTUAL TABLE passage USING fts5(text, tokenize='porter unicode61')")
        self._database.executemany(
            "INSERT INTO passage (rowid, text) VALUES (?, ?)", enumerate(one.text for one in passages)
        )

    def find_passage(self, question: str) -> Passage | None:
        """Return the best passage by BM25, or None if it has under `MIN_COVERAGE` of the question's IDF weight."""
        words = list(dict.fromkeys(re.findall(r"[^\W_]+", question.lower())))[:MAX_TERMS]
        terms = [f'"{word}"' for word in words]  # quoted, so that no word is an operator
        query = "SELECT rowid FROM passage WHERE passage MATCH ? ORDER BY rank LIMIT 1"
        best = self._database.execute(query, [" OR ".join(terms)]).fetchone() if terms else None
        if best is None:
            return None
        covered = total = 0.0
        for term in terms:
            count, occurs = self._database.execute(
                "SELECT count(*), total(rowid = ?) FROM passage WHERE passage MATCH ?", [best[0], term]
            ).fetchone()
            weight = math.log(1 + len(self._passages) / max(count, 1))
            covered = covered + weight * occurs
            total = total + weight
        return self._passages[best[0]] if covered >= MIN_COVERAGE * total else None


def retrieve_passage(skill: PromptAnswer, agent: int, question: str) -> Passage | None:
    """Return the passage of an agent's documents that best matches a question, or None if none matches well.

    Raises SkillError if the documents cannot be read.
    """
    return _build_index(replace(skill, agent=agent).load_rows()).find_passage(question)


@lru_cache(maxsize=16)
def _build_index(documents: ClozeSet) -> PassageIndex:
    """Return a cached full-text index of the documents' passages."""
    return PassageIndex(documents.passages)
