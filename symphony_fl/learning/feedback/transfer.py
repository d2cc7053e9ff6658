"""Import and export of feedback files, for `symphony feedback import` and `export`.

Imports run in batches of one transaction each, so memory use is constant. Repeating an interrupted import
resumes it, because stored records are skipped.

Feedback leaves a device only through its owner's export, which includes only records whose authors consented.
Email addresses and matches of the owner's patterns are redacted. Redaction invalidates and removes a
signature, and an unsigned record is exported without its author, since the attribution could not be verified.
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
from typing import Any, TextIO

from symphony_fl.data.conversations import decode_conversation, encode_conversation, parse_cell
from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.names import list_names
from symphony_fl.data.tables import MAX_COLUMNS, Part, stream_table
from symphony_fl.learning.feedback.contents import Content, FeedbackError, Guide, RecordError
from symphony_fl.learning.feedback.formats import WRITERS, read_row, write
from symphony_fl.learning.feedback.records import Provenance, Record, signed
from symphony_fl.learning.feedback.store import FeedbackStore, batches
from symphony_fl.storage.folders import private_opener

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
        """Return one warning per possible misreading: format guesses, ignored columns, missing ratings or no rows."""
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
    """Parse a file, folder or hub dataset into validated records, lazily.

    Parameters
    ----------
    provenance : applies to records that bring none.
    skip_bad : count invalid rows instead of raising `InvalidRowError` at the first.
    counts : is updated, except for `read` and `new`.
    private_key : signs the records that name no author.
    """
    counts = counts or Counts()
    layout = layout or Layout()
    for part, row_number, row in _stream_rows(path, layout, counts.notes):
        where = f"{part.name}, row {row_number}" if part.name else f"row {row_number}"
        try:
            if isinstance(row, RowError):
                raise row
            if part.is_sheet:  # a blank cell is a missing value, not an empty answer
                row = {name: parse_cell(cell) if cell else None for name, cell in row.items()}
            records, ignored = read_row(row, provenance, layout.columns)
            records = [_sign_and_validate(record, private_key) for record in records]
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


def _stream_rows(path: Path, layout: Layout, notes: list[str]) -> Iterator[tuple[Part, int, Any]]:
    """Yield (file or sheet, row number, row or `RowError`), and append the reader's format guesses to `notes`.

    Raises `FeedbackError` if the source cannot be read.
    """
    try:
        with _spool_pipe(path) as source:
            for part in stream_table(source, notes, split=layout.split, config=layout.config, is_row=_is_row):
                for row_number, row in part.records:
                    yield part, row_number, row
    except DataError as error:
        raise FeedbackError(str(error)) from None
    except OSError as error:
        raise FeedbackError(f"{path}: cannot be read ({error.strerror})") from None


@contextmanager
def _spool_pipe(path: Path) -> Iterator[Path]:
    """Yield the path, or a temporary copy if it is a pipe, because the table reader makes several passes."""
    if not path.is_fifo():
        yield path
        return
    with path.open("rb") as pipe, tempfile.NamedTemporaryFile(suffix=f"-{path.name}") as copy:
        shutil.copyfileobj(pipe, copy)
        copy.flush()
        yield Path(copy.name)


def _is_row(document: Mapping[str, Any]) -> bool:
    """Return whether a JSON object is a single record with nested lists, not a wrapper around a list of records."""
    has_text = any(isinstance(document.get(name), str) for name in ("prompt", "chosen", "query"))
    return has_text or ("annotations" in document and isinstance(document.get("data"), dict))


def _sign_and_validate(record: Record, private_key: bytes) -> Record:
    """Sign an anonymous record if a key is given, and reject a record that lacks a required signature.

    Guides and records that name an author must be signed. Otherwise anyone could override an expert's guides
    with newer revisions, or impersonate others.
    `private_key` is 32 raw bytes, or empty to sign nothing.
    """
    provenance = record.provenance
    if private_key and not provenance.giver:
        record = signed(
            record.content,
            private_key,
            role=provenance.role,
            time=provenance.time,
            domain=provenance.domain,
            consent=provenance.consent,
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
    """Export the records with consent as JSONL in `form`, one of `FORMATS`, atomically and with mode 0600.

    Email addresses and matches of `redact` are removed. Returns the numbers of objects written, records without
    consent, and records that the format cannot represent or that redaction made invalid.

    Raises
    ------
    FeedbackError
        The file cannot be written.
    """
    temporary = path.with_name(f".{path.name}.new")
    try:
        temporary.unlink(missing_ok=True)  # a leftover file could have another mode
        with open(temporary, "w", encoding="utf-8", opener=private_opener) as file:
            counts = _write_records(store, file, form, (_EMAIL, *redact))
        temporary.replace(path)
    except OSError as error:
        raise FeedbackError(f"{path}: cannot be written ({error.strerror})") from None
    return counts


def _write_records(
    store: FeedbackStore, file: TextIO, form: str, patterns: Sequence[re.Pattern[str]]
) -> tuple[int, int, int]:
    """Write the redacted records with consent as JSON lines, and return the three counts of `export_file`.

    Unsigned records are written without their author.
    """
    written = withheld = unsupported = 0
    for record in store:
        if not record.provenance.consent:
            withheld += 1
            continue
        safe = redacted(record, patterns)
        if safe is not None and not safe.signature:
            safe = Record(safe.content, replace(safe.provenance, giver=""))
        objects = [] if safe is None else written_as(safe, form)
        unsupported += not objects
        for item in objects:
            file.write(json.dumps(item, ensure_ascii=False) + "\n")
            written += 1
    return written, withheld, unsupported


def written_as(record: Record, form: str) -> list[dict[str, Any]]:
    """Convert a record to JSON objects in one of `FORMATS`."""
    return [write(record)] if form == OWN else WRITERS[form](record.content)


def redacted(record: Record, patterns: Sequence[re.Pattern[str]]) -> Record | None:
    """Return the record with the patterns' matches redacted in every text field. A changed record loses its signature.

    Returns None if the result is invalid, for example when two completions become equal.
    """
    content = record.content
    changed: dict[str, Any] = {}
    for name in (item.name for item in fields(content)):
        value = getattr(content, name)
        if isinstance(value, str):
            changed[name] = _redact_text(value, patterns)
        elif isinstance(value, tuple):
            changed[name] = tuple(_redact_text(text, patterns) for text in value)
    if all(getattr(content, name) == value for name, value in changed.items()):
        return record
    try:
        redacted_content: Content = replace(content, **changed)
    except RecordError:
        return None
    return Record(redacted_content, record.provenance)


def _redact_text(text: str, patterns: Sequence[re.Pattern[str]]) -> str:
    """Replace the patterns' matches with `REDACTED`; in a JSON-encoded conversation, message by message."""
    if messages := decode_conversation(text):  # JSON escapes would hide matches from the patterns
        return encode_conversation(
            [message | {"content": _redact_text(message["content"], patterns)} for message in messages]
        )
    for pattern in patterns:
        text = pattern.sub(REDACTED, text)
    return text
