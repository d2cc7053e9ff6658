"""Documents from a file, a folder tree or a table's text column."""

from __future__ import annotations

import os
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from symphony_fl.data.errors import DataError
from symphony_fl.data.formats import get_format
from symphony_fl.data.names import find_column
from symphony_fl.data.tables import Progress, is_dataset_folder, read_table
from symphony_fl.errors import printable
from symphony_fl.sources.documents.formats import get_document_format, read_paragraphs, split_paragraphs
from symphony_fl.sources.documents.questions import TEXT_NAMES, flatten_squad, match_column

MAX_FILES = 20_000
MAX_CHARACTERS = 20_000_000
"""Most text in one source."""

_PROGRESS_SECONDS = 5
_LISTED = 10  # names per reason


@dataclass(frozen=True)
class Document:
    """A named text. `columns` holds a file's top-level `folder`, or the short cells of a table's row."""

    name: str
    paragraphs: list[str]
    columns: dict[str, Any]


@dataclass
class Corpus:
    """The documents of a source, the names of skipped ones by reason, and the readers' notes."""

    source: str
    documents: dict[str, Document] = field(default_factory=dict)
    skipped: dict[str, list[str]] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    characters: int = 0

    def add(self, name: str, paragraphs: list[str], columns: dict[str, Any]) -> None:
        """Append paragraphs to the document `name`, creating it if new. Raises `DataError` beyond `MAX_CHARACTERS`."""
        self.characters += sum(map(len, paragraphs))
        if self.characters > MAX_CHARACTERS:
            raise DataError(
                f"{self.source}: exceeds the limit of {MAX_CHARACTERS:,} characters; use a part of it"
            )
        self.documents.setdefault(name, Document(name, [], columns)).paragraphs.extend(paragraphs)

    def skip(self, name: str, reason: str) -> None:
        """Record a file or row that is left out."""
        self.skipped.setdefault(reason, []).append(name)

    def report(self) -> list[str]:
        """Describe the readers' notes and the skipped documents."""
        lines = list(self.notes)
        for reason, names in self.skipped.items():
            lines += [f"Skipped {printable(name, 120)}: {reason}" for name in names[:_LISTED]]
            if len(names) > _LISTED:
                lines.append(f"Skipped {len(names) - _LISTED:,} more: {reason}")
        return list(map(printable, lines))


def list_files(source: str) -> list[Path]:
    """Return a source's non-hidden files at any depth, sorted, including linked and unreadable folders.

    A missing source has none. Raises `DataError` beyond `MAX_FILES`.
    """
    path = Path(os.path.expanduser(source))
    if not os.path.isdir(path):
        return [path] if os.path.exists(path) else []
    files: list[Path] = []
    hidden = (".", "~$", "__MACOSX", "__pycache__")
    for root, folders, names in os.walk(path, onerror=lambda error: files.append(Path(error.filename))):
        folders[:] = [name for name in folders if not name.startswith(hidden)]
        links = [name for name in folders if os.path.islink(Path(root, name))]
        files.extend(Path(root, name) for name in names + links if not name.startswith(hidden))
        if len(files) > MAX_FILES:
            raise DataError(f"{source}: exceeds the limit of {MAX_FILES:,} files; name a subfolder")
    return sorted(files)


def holds_documents(source: str, test: str = "") -> bool:
    """Return whether a source has documents and cannot be meant as a table. The `test` file does not count."""
    path = Path(os.path.expanduser(source))
    if not os.path.isdir(path):
        return bool(get_document_format(path)) and not get_format(path)
    return not is_dataset_folder(path, ignore=test) and any(map(get_document_format, list_files(source)))


def has_prose_files(source: str) -> bool:
    """Return whether a source has documents other than the README and licence of a dataset."""
    return any(
        get_document_format(file) and file.stem.lower() not in ("readme", "license", "licence")
        for file in list_files(source)
    )


def read_documents(
    source: str, *, column: str = "", split: str = "train", config: str = "", progress: Progress | None = None
) -> Corpus:
    """Read the documents of a source. Unusable files and rows are listed in `Corpus.skipped`.

    Parameters
    ----------
    source : a document, a folder of documents at any depth, or any source of `read_table`
    column : a table's text column; inferred if empty
    split, config : see `read_table`

    Raises
    ------
    DataError
        The source is missing or too large, or a table has no text column.
    """
    corpus = Corpus(source)
    path = Path(os.path.expanduser(source))
    if get_document_format(path) and not os.path.exists(path):
        raise DataError(f"{source}: no such file")
    is_table = (
        is_dataset_folder(path) if os.path.isdir(path) else get_format(path) or not os.path.exists(path)
    )
    if is_table and (column or not has_prose_files(source)):
        _read_column(corpus, column, split, config, progress)
        return corpus
    if config or split != "train":
        raise DataError(f"{source}: documents have no `split` or `config`; name a subfolder instead")
    if column:
        corpus.notes.append(f"Not a table, so the text column {column!r} does not apply")
    files = list_files(source)
    reported = time.monotonic()
    for count, file in enumerate(files, start=1):
        name = printable(file.name if file == path else file.relative_to(path).as_posix())
        try:
            if os.path.isdir(file):
                raise DataError("a linked or unreadable folder")
            paragraphs = read_paragraphs(file, corpus.notes)
        except DataError as error:
            corpus.skip(name, str(error))
        else:
            corpus.add(name, paragraphs, {"folder": name.partition("/")[0] if "/" in name else ""})
        if progress and time.monotonic() - reported > _PROGRESS_SECONDS:
            progress(f"Reading {path.name}: {count:,} of {len(files):,} files")
            reported = time.monotonic()
    return corpus


def _read_column(corpus: Corpus, column: str, split: str, config: str, progress: Progress | None) -> None:
    """Add a table's text column to `corpus`: one document per title, or per row if there is no title column.

    An empty `column` is inferred. Rows without text are recorded as skipped; a missing column raises `DataError`.
    """
    table = flatten_squad(read_table(corpus.source, split=split, config=config, progress=progress))
    for row_number, reason in table.skipped:
        corpus.skip(table.locate(row_number), reason)
    if not len(table):
        return
    names = table.column_names
    try:
        column = find_column(names, column or match_column(names, TEXT_NAMES) or "text")
    except DataError as error:
        raise DataError(f"{corpus.source}: {error}; name the text column with `prompt`") from None
    title = match_column([name for name in names if name != column], ("document", "document_id", "title"))
    unit = f"rows with the same {title!r} are one document" if title else "each row is one document"
    corpus.notes += [*table.notes, f"Read the text in column {column!r}; {unit}"]
    previous = None
    for row_number, row in zip(table.numbers, table, strict=True):
        text = row.pop(column, None)
        name = table.locate(row_number) if row.get(title) in (None, "") else str(row[title]).strip()
        if not (paragraphs := split_paragraphs(text) if isinstance(text, str) else []):
            corpus.skip(table.locate(row_number), f"no text in {column!r}")
        elif (name, text) != previous:  # SQuAD repeats a paragraph for each question
            corpus.add(name, paragraphs, {key: cell for key, cell in row.items() if len(str(cell)) <= 200})
        previous = name, text
