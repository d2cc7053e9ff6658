"""Cloze rows of a user's documents, and their held-out and per-agent subsets, cached per process."""

from __future__ import annotations

import hashlib
import os
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import Any

import numpy as np

from symphony_fl.data.examples import load_examples
from symphony_fl.data.partitions import partition_rows
from symphony_fl.data.tables import DataError, Progress, Table
from symphony_fl.learning.skills.base import RESERVED_ONE_IN
from symphony_fl.learning.skills.datasets.row_sets import Partition, RowSet, RowSource
from symphony_fl.sources.documents.cloze import make_questions
from symphony_fl.sources.documents.corpus import Corpus, list_files, read_documents
from symphony_fl.sources.documents.passages import OverlapIndex, split_passages
from symphony_fl.sources.documents.questions import read_questions

_CACHED = 256  # a simulation reads every agent's folder
_MAX_RESERVED = 0.3  # of the passages
_loaded: dict[object, tuple[object, RowSet]] = {}


@dataclass(frozen=True)
class Passage:
    """Consecutive sentences of a document."""

    text: str
    document: str


class ClozeSet(RowSet):
    """Cloze questions about a corpus. Row `i` asks about `passages[passage_ids[i]]`."""

    def __init__(self, corpus: Corpus, template: str, words: int, progress: Progress | None = None) -> None:
        self.passages: list[Passage] = []
        table = Table(corpus.source)
        table.extend(enumerate(self._make_rows(corpus, words), start=1), progress=progress)
        if not self.passages:
            raise DataError(". ".join([f"{corpus.source}: no usable documents", *corpus.report()]))
        self._sizes = Counter(passage.document for passage in self.passages)
        table.notes = [f"{len(self._sizes):,} documents, {len(self.passages):,} passages", *corpus.report()]
        super().__init__(
            load_examples(
                table,
                answer="answer",
                template=template,
                compare_labels=False,
                use_layout=False,
                progress=progress,
            )
        )
        # These rows are not the user's.
        self.examples.unused_columns = []
        self.examples.skipped = []
        self.passage_ids = np.array(self.examples.column("passage_id"))

    def _make_rows(self, corpus: Corpus, words: int) -> Iterator[dict[str, Any]]:
        """Yield a row per cloze question, appending each new passage of up to `words` words to `passages`.

        Documents that add no passage are recorded as skipped in `corpus`.
        """
        seen: set[str] = set()
        for name, document in corpus.documents.items():
            start = len(self.passages)
            reason = "no sentence to ask about"
            for sentences in split_passages(document.paragraphs, words):
                text = " ".join(sentences)
                if text in seen:
                    reason = "repeats the text of other documents"
                elif questions := [pair for sentence in sentences for pair in make_questions(sentence)]:
                    shared = document.columns | {"context": text, "document": name, "passage_id": len(seen)}
                    seen.add(text)
                    self.passages.append(Passage(text, name))
                    for question, span in questions:
                        yield shared | {"question": question, "answer": span.text, "kind": span.kind}
            if len(self.passages) == start:
                corpus.skip(name, reason)

    @cached_property
    def reserved_documents(self) -> set[str]:
        """Names of held-out documents, chosen by hash to hold about a tenth of the passages; empty if none fit."""
        chosen: set[str] = set()
        size = 0
        target = len(self.passages) / RESERVED_ONE_IN
        for name in sorted(self._sizes, key=lambda name: hashlib.sha256(name.encode()).digest()):
            if size < target and size + self._sizes[name] <= _MAX_RESERVED * len(self.passages):
                chosen.add(name)
                size += self._sizes[name]
        return chosen if size >= target / 2 else set()

    @cached_property
    def reserved(self) -> np.ndarray:
        """Mask of the passages that are evaluated without test data: whole documents, or else the last tenth."""
        if self.reserved_documents:
            return np.array([passage.document in self.reserved_documents for passage in self.passages])
        count = len(self.passages)
        return np.arange(count) >= count - max(1, count // RESERVED_ONE_IN)


def load_cloze_set(source: RowSource, words: int, progress: Progress | None = None) -> RowSet:
    """Return cloze questions about passages of up to `words` words, cached until a file changes. Raises DataError."""

    def read() -> RowSet:
        corpus = read_documents(
            source.path, column=source.prompt, split=source.split, config=source.config, progress=progress
        )
        return ClozeSet(corpus, source.template, words, progress)

    return _load_cached((source, words), source.path, read)


def load_question_set(source: RowSource, progress: Progress | None = None) -> RowSet:
    """Read test questions, unless this process has read them since their last change. Raises DataError."""

    def read() -> RowSet:
        examples = load_examples(
            read_questions(source.path, split=source.split, config=source.config, progress=progress),
            answer=source.answer,
            template=source.template,
            require_answer=source.metric != "reward",
            deduplicate=False,
            compare_labels=False,
            use_layout=False,
        )
        examples.unused_columns = [name for name in examples.unused_columns if name != "document"]
        return RowSet(examples)

    return _load_cached(source, source.path, read)


def _load_cached(key: object, path: str, read: Callable[[], RowSet]) -> RowSet:
    """Return the cached rows for `key`, calling `read` if there are none or a file under `path` has changed."""
    stats = {file: file.stat() for file in list_files(path) if os.path.exists(file)}
    stamp = [(file, stat.st_mtime_ns, stat.st_size) for file, stat in stats.items()]
    if key in _loaded and _loaded[key][0] == stamp:
        return _loaded[key][1]
    if key in _loaded or len(_loaded) == _CACHED:
        del _loaded[key if key in _loaded else next(iter(_loaded))]
        index_held_out.cache_clear()  # both would keep the old rows in memory
        split_documents.cache_clear()
    _loaded[key] = stamp, read()
    return _loaded[key][1]


@lru_cache(maxsize=_CACHED)
def index_held_out(evaluated: tuple[RowSet, ...]) -> OverlapIndex:
    """Return an index for detecting overlap with evaluated passages: the held-out ones, or all of test data."""
    texts: list[str] = []
    for rows in evaluated:
        if isinstance(rows, ClozeSet):
            texts += [rows.passages[index].text for index in np.flatnonzero(rows.reserved)]
        else:
            texts += rows.list_values("context")
    return OverlapIndex(texts)


@lru_cache(maxsize=_CACHED)
def split_documents(rows: ClozeSet, held_out: OverlapIndex, partition: Partition) -> list[np.ndarray]:
    """Return the indices of the rows whose passage does not overlap `held_out`: one array per agent.

    Agents get whole documents. An iid partition of fewer documents than agents gives them consecutive passages.
    Without a partition there is a single array. Raises DataError if the passages cannot be divided.
    """
    passages = np.flatnonzero([not held_out.overlaps(passage.text) for passage in rows.passages])
    if len(passages) < partition.agents:
        raise DataError(
            f"{len(passages)} of {len(rows.passages):,} passages share no text with the evaluation data, too few for "
            f"{partition.agents} agents; add documents that the test questions are not about, or use fewer agents"
        )
    names = [rows.passages[index].document for index in passages]
    if partition.method in ("column", "dirichlet"):
        if not partition.column:
            raise DataError(f"a {partition.method} partition of documents needs partition_by, such as folder")
        values = dict(zip(rows.list_values("document"), rows.list_values(partition.column), strict=True))
        documents, document_ids = np.unique(names, return_inverse=True)
        groups = partition_rows(
            [values[name] for name in documents],
            partition.agents,
            partition.method,
            concentration=partition.concentration,
            seed=partition.seed,
        )
        shares = [passages[np.isin(document_ids, group)] for group in groups]
    elif 1 < partition.agents <= len(set(names)):
        shares = [passages[share] for share in partition_rows(names, partition.agents, "column")]
    else:
        shares = np.array_split(passages, partition.agents)
    return [np.flatnonzero(np.isin(rows.passage_ids, share)) for share in shares]
