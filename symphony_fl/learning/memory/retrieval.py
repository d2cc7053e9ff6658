"""Similarity search: BM25 over character trigrams, with an in-memory SQLite FTS5 table.

Robertson and Zaragoza, "The Probabilistic Relevance Framework: BM25 and Beyond", 2009, with FTS5's k1 = 1.2,
b = 0.75. Tokens are trigrams, because the questions of one skill share no whole words
(``abcd``, ``31 or 47``). The prefix common to all texts, a skill's few-shot examples, does not distinguish
them and is not indexed.
"""

from __future__ import annotations

import os.path
import sqlite3
from collections.abc import Sequence

_WINDOW = 3  # characters of FTS5's trigram tokenizer


class TextIndex:
    """An in-memory search index over ``texts``. It is rebuilt from the memory and never stored."""

    def __init__(self, texts: Sequence[str]) -> None:
        common = os.path.commonprefix(list(texts)) if len(set(texts)) > 1 else ""
        # Keep two characters of the prefix, so that a question's first character ends a trigram.
        self._common = common[: max(0, len(common) - _WINDOW + 1)]
        self._database = sqlite3.connect(":memory:", isolation_level=None)
        # The table is contentless, because searches only need row ids.
        self._database.execute(
            "CREATE VIRTUAL TABLE texts USING fts5(text, content='', tokenize='trigram case_sensitive 1')"
        )
        self._database.execute("BEGIN")  # one transaction is 10 times faster than one per row
        rows = ((index, text.removeprefix(self._common)) for index, text in enumerate(texts))
        self._database.executemany("INSERT INTO texts (rowid, text) VALUES (?, ?)", rows)
        self._database.execute("COMMIT")

    def search(self, text: str, count: int) -> list[int]:
        """Return the indices of up to ``count`` most similar texts, best first.

        Texts that share no trigram with ``text`` are excluded, so the result can be empty.
        """
        rest = text.removeprefix(self._common)
        windows = {rest[start : start + _WINDOW] for start in range(len(rest) - _WINDOW + 1)}
        # A query is a C string: it ends at a NUL.
        phrases = ['"' + window.replace('"', '""') + '"' for window in sorted(windows) if "\0" not in window]
        if not phrases:
            return []
        rows = self._database.execute(
            "SELECT rowid FROM texts WHERE texts MATCH ? ORDER BY rank, rowid LIMIT ?",
            (" OR ".join(phrases), count),
        )
        return [index for (index,) in rows]

    def close(self) -> None:
        self._database.close()
