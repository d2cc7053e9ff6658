"""Feedback from files, and to files: what `symphony feedback import` and `export` do.

Import is in batches, each of which is one transaction: memory stays the same however long the file is, and after a kill
the same import goes on where it was, by passing what is there.

Nothing leaves a device but by its owner's export. It holds only records whose givers agreed, e-mail addresses are
replaced, and so is what matches the owner's own patterns. A record that was redacted has lost its signature: it is no
longer what was signed. Without a signature a record names no giver, as nobody could check that.
"""

from __future__ import annotations

import json
import re
import shutil
import tempfile
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, TextIO

from symphony_fl.data.columns import list_names
from symphony_fl.data.conversations import decode_conversation, encode_conversation, parse_cell
from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.tables import MAX_COLUMNS, Part, stream_table
from symphony_fl.learning.feedback.contents import Content, FeedbackError, Guide, RecordError
from symphony_fl.learning.feedback.formats import WRITERS, read_row, write
from symphony_fl.learning.feedback.records import Provenance, Record, signed
from symphony_fl.learning.feedback.store import FeedbackStore, batches
from symphony_fl.storage.folders import private_opener

if TYPE_CHECKING:
    from datasets import IterableDataset

OWN = "symphony"
FORMATS = (OWN, *WRITERS)
REDACTED = "[removed]"
_EMAIL = re.compile(r"[\w.+-]{1,64}@[\w-]{1,63}(?:\.[\w-]{1,63})+")


class InvalidRowError(FeedbackError):
    """A row that `skip_bad` would skip; the message names the file, the row and the fix."""


@dataclass(frozen=True)
class Layout:
    """The layout of a feedback source: `split` and `config` of `read_table`, and field -> column name."""

    split: str = "train"
    config: str = ""
    columns: Mapping[str, str] = field(default_factory=dict)


@dataclass
class Counts:
    """The outcome of an import.

    Attributes
    ----------
    read, new : records read, and those of them that were not stored yet.
    bad, first_bad : rejected rows, and the error of the first.
    kinds : records read, by kind.
    ignored : for each ignored column, the first row with a value in it.
    notes : guesses of the table reader.
    """

    read: int = 0
    new: int = 0
    bad: int = 0
    first_bad: str = ""
    kinds: Counter[str] = field(default_factory=Counter)
    ignored: dict[str, str] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)

    def list_warnings(self) -> list[str]:
        """Describe everything that may make the records differ from what the source means."""
        lines = list(self.notes)
        if self.ignored:
            unrated = [kind for kind in ("demonstration", "document") if self.kinds[kind]]
            lines.append(
                f"ignored the columns {list_names(self.ignored)} (first in {next(iter(self.ignored.values()))})"
                + "".join(f"; {kind}s are trained on as good examples" for kind in unrated)
                + ("; if a column rates completions, import with --column reward=NAME" if unrated else "")
            )
        if self.kinds["reward"] and self.kinds["demonstration"]:
            lines.append("some completions have no rating and were read as ideal answers")
        if not self.kinds and not self.bad:
            lines.append("found no rows; the file is empty or has only a header")
        return lines


def import_file(
    store: FeedbackStore,
    path: Path,
    provenance: Provenance,
    *,
    skip_bad: bool = False,
    private_key: bytes = b"",
    layout: Layout | None = None,
) -> Counts:
    """Add the records of a file, folder or hub dataset to the store.

    Parameters
    ----------
    provenance : applies to records that bring none.
    skip_bad : count invalid rows instead of stopping at the first.
    private_key : signs the records that name no author.

    Raises
    ------
    FeedbackError
        The source is unreadable or has an invalid row. Earlier batches stay, so importing the corrected source adds
        the rest.
    """
    counts = Counts()
    records = records_of(
        path, provenance, skip_bad=skip_bad, counts=counts, private_key=private_key, layout=layout
    )
    for batch in batches(records):
        counts.new += store.add(batch)
        counts.read += len(batch)
    return counts


def records_of(
    path: Path,
    provenance: Provenance,
    *,
    skip_bad: bool = False,
    counts: Counts | None = None,
    private_key: bytes = b"",
    layout: Layout | None = None,
) -> Iterator[Record]:
    """Yield the records of a source, and update `counts` except for `read` and `new`. See `import_file`."""
    counts, layout = counts or Counts(), layout or Layout()
    for part, number, row in _stream_rows(path, layout, counts.notes):
        where = f"{part.name}, row {number}" if part.name else f"row {number}"
        try:
            if isinstance(row, RowError):
                raise row
            if part.is_sheet:  # a blank cell is a missing value, not an empty answer
                row = {name: parse_cell(cell) if cell else None for name, cell in row.items()}
            records, ignored = read_row(row, provenance, layout.columns)
            records = [_accepted(record, private_key) for record in records]
        except (RecordError, RowError) as error:
            message = f"{path}, {where}: {error}"
            if not skip_bad:
                raise InvalidRowError(message) from None
            counts.bad += 1
            counts.first_bad = counts.first_bad or message
            continue
        for name in ignored[: MAX_COLUMNS - len(counts.ignored)]:
            counts.ignored.setdefault(name[:100], where)
        for record in records:
            counts.kinds[record.content.kind] += 1
            yield record


def read_values(path: Path) -> Iterator[tuple[int, Any]]:
    """Yield a source's numbered rows as they are, with a `RowError` in place of each unreadable one."""
    return ((number, row) for _, number, row in _stream_rows(path, Layout(), []))


def _stream_rows(path: Path, layout: Layout, notes: list[str]) -> Iterator[tuple[Part, int, Any]]:
    try:
        with _spool_pipe(path) as source:
            for part in stream_table(source, notes, split=layout.split, config=layout.config, is_row=_is_row):
                for number, row in part.records:
                    yield part, number, row
    except DataError as error:
        raise FeedbackError(str(error)) from None
    except OSError as error:
        raise FeedbackError(f"{path}: cannot be read ({error.strerror})") from None


@contextmanager
def _spool_pipe(path: Path) -> Iterator[Path]:
    """Copy a pipe to a temporary file, because the table reader makes several passes."""
    if not path.is_fifo():
        yield path
        return
    with path.open("rb") as pipe, tempfile.NamedTemporaryFile(suffix=f"-{path.name}") as copy:
        shutil.copyfileobj(pipe, copy)
        copy.flush()
        yield Path(copy.name)


def _is_row(document: Mapping[str, Any]) -> bool:
    """Tell a single record with nested lists from an object that wraps a list of records."""
    has_text = any(isinstance(document.get(name), str) for name in ("prompt", "chosen", "query"))
    return has_text or ("annotations" in document and isinstance(document.get("data"), dict))


def _accepted(record: Record, private_key: bytes) -> Record:
    """The record, signed where it names no giver and there is a key.

    A guide needs a signature, and so does who names a giver: else anybody could replace an expert's guides by newer
    ones, and speak for others.
    """
    told = record.provenance
    if private_key and not told.giver:
        record = signed(
            record.content,
            private_key,
            role=told.role,
            time=told.time,
            domain=told.domain,
            consent=told.consent,
        )
    if isinstance(record.content, Guide) and not record.signature:
        raise RecordError(
            f"signature: missing; a {record.content.kind} must be signed by its author (--sign)"
        )
    if record.provenance.giver and not record.signature:
        raise RecordError(f"signature: missing; it is required when giver = {record.provenance.giver!r}")
    return record


def export_file(
    store: FeedbackStore, path: Path, form: str, redact: Sequence[re.Pattern[str]] = ()
) -> tuple[int, int, int]:
    """Write what may leave the device as JSONL; returns (objects written, records without consent, records that the
    format cannot hold). The file is for its owner's eyes: mode 0600. It is there whole, or not at all.

    Raises
    ------
    FeedbackError
        It cannot be written.
    """
    fresh = path.with_name(f"{path.name}.new")
    try:
        fresh.unlink(missing_ok=True)  # its maker chose its mode
        with open(fresh, "w", encoding="utf-8", opener=private_opener) as file:
            counts = _export(store, file, form, (_EMAIL, *redact))
        fresh.replace(path)
    except OSError as error:
        raise FeedbackError(f"{path}: cannot be written ({error.strerror})") from None
    return counts


def _export(
    store: FeedbackStore, file: TextIO, form: str, patterns: Sequence[re.Pattern[str]]
) -> tuple[int, int, int]:
    written = withheld = unfit = 0
    for record in store:
        if not record.provenance.consent:
            withheld += 1
            continue
        safe = redacted(record, patterns)
        if safe is not None and not safe.signature:
            safe = Record(safe.content, replace(safe.provenance, giver=""))
        objects = [] if safe is None else written_as(safe, form)
        unfit += not objects
        for item in objects:
            file.write(json.dumps(item, ensure_ascii=False) + "\n")
            written += 1
    return written, withheld, unfit


def written_as(record: Record, form: str) -> list[dict[str, Any]]:
    """The objects of a record in one of `FORMATS`."""
    return [write(record)] if form == OWN else WRITERS[form](record.content)


def redacted(record: Record, patterns: Sequence[re.Pattern[str]]) -> Record | None:
    """The record with what matches replaced in every text of its content; None where that leaves no valid record, such
    as two completions that differed in nothing else."""
    content = record.content
    changed: dict[str, Any] = {}
    for name in (item.name for item in fields(content)):
        value = getattr(content, name)
        if isinstance(value, str):
            changed[name] = _without(value, patterns)
        elif isinstance(value, tuple):
            changed[name] = tuple(_without(text, patterns) for text in value)
    if all(getattr(content, name) == value for name, value in changed.items()):
        return record
    try:
        fresh: Content = replace(content, **changed)
    except RecordError:
        return None
    return Record(fresh, record.provenance)


def _without(text: str, patterns: Sequence[re.Pattern[str]]) -> str:
    if messages := decode_conversation(text):  # JSON escapes would hide matches from the patterns
        return encode_conversation(
            [message | {"content": _without(message["content"], patterns)} for message in messages]
        )
    for pattern in patterns:
        text = pattern.sub(REDACTED, text)
    return text


def as_dataset(path: Path, kind: str) -> IterableDataset:
    """The records of one kind in the store at `path` as a `datasets` dataset with TRL's columns, read as it is used."""
    from datasets import IterableDataset

    return IterableDataset.from_generator(_trl_rows, gen_kwargs={"path": path, "kind": kind})


def _trl_rows(path: Path, kind: str) -> Iterator[dict[str, Any]]:
    store = FeedbackStore(path)
    try:
        for record in store:
            if record.content.kind == kind:
                yield from WRITERS["trl"](record.content)
    finally:
        store.close()
