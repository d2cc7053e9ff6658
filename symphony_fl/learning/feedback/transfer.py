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
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, TextIO

from symphony_fl.learning.feedback.contents import Content, FeedbackError, Guide, RecordError
from symphony_fl.learning.feedback.formats import WRITERS, read, write
from symphony_fl.learning.feedback.json_file import NotJSON, json_values
from symphony_fl.learning.feedback.records import Provenance, Record, signed
from symphony_fl.learning.feedback.store import FeedbackStore, batches
from symphony_fl.storage.folders import private_opener

if TYPE_CHECKING:
    from datasets import IterableDataset

OWN = "symphony"
FORMATS = (OWN, *WRITERS)
REDACTED = "[removed]"
_EMAIL = re.compile(r"[\w.+-]{1,64}@[\w-]{1,63}(?:\.[\w-]{1,63})+")


@dataclass
class Counts:
    """Of an import: records read, of these new, and objects that were refused, the first of them in words."""

    read: int = 0
    new: int = 0
    bad: int = 0
    first_bad: str = ""


def import_file(
    store: FeedbackStore,
    path: Path,
    provenance: Provenance,
    *,
    skip_bad: bool = False,
    private_key: bytes = b"",
) -> Counts:
    """Every record of a file into the store; `provenance` is that of records which bring none.

    ``private_key``: of who gave those that name no giver, and signs them.

    Raises
    ------
    FeedbackError
        The file cannot be read, or holds a bad record and `skip_bad` is not set: names line and field. Batches before
        it stay: importing the mended file adds the rest.
    """
    counts = Counts()
    records = records_of(path, provenance, skip_bad=skip_bad, counts=counts, private_key=private_key)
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
) -> Iterator[Record]:
    """The records of a file; bad ones are refused as `import_file` says, or counted."""
    counts = counts or Counts()
    for line, value in json_values(path):
        try:
            if isinstance(value, NotJSON):
                raise value
            found = [_accepted(record, private_key) for record in read(value, provenance)]
        except (RecordError, NotJSON) as error:
            said = f"{path}, line {line}: {error}"
            if not skip_bad:
                raise FeedbackError(said) from None
            counts.bad += 1
            counts.first_bad = counts.first_bad or said
            continue
        yield from found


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
    for field in fields(content):
        value = getattr(content, field.name)
        if isinstance(value, str):
            changed[field.name] = _without(value, patterns)
        elif isinstance(value, tuple):
            changed[field.name] = tuple(_without(text, patterns) for text in value)
    if all(getattr(content, name) == value for name, value in changed.items()):
        return record
    try:
        fresh: Content = replace(content, **changed)
    except RecordError:
        return None
    return Record(fresh, record.provenance)


def _without(text: str, patterns: Sequence[re.Pattern[str]]) -> str:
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
