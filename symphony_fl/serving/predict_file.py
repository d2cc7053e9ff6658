"""Predictions for a whole table in bounded memory: one pass finds its columns, and a second one answers its rows."""

from __future__ import annotations

import hashlib
import json
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from itertools import islice, zip_longest
from pathlib import Path
from typing import Any, NamedTuple

from symphony_fl import __version__
from symphony_fl.data.columns import PROMPT_NAMES
from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.formats import get_format
from symphony_fl.data.names import normalize_name
from symphony_fl.data.sheets import detect_delimiter
from symphony_fl.data.tables import MAX_COLUMNS, MAX_ROWS, stream_table
from symphony_fl.data.text_files import read_lines
from symphony_fl.data.writers import MAX_SHEET_CELL, check_sheet_row, format_cell, merge_types, write_table
from symphony_fl.requests.aggregation import describe_replaced
from symphony_fl.serving.exported import runs_queries
from symphony_fl.serving.input_rows import RowRenderer, list_input_columns
from symphony_fl.serving.predict_journal import Journal, name_journal, open_journal
from symphony_fl.serving.predictor import SAMPLE_ROWS, Prediction, Predictor
from symphony_fl.tools.short_calls import Call, format_call

CHUNK_ROWS = 128
EPISODE_COLUMNS = ("episode", "calls")
ANSWER = "prediction"
CONFIDENCE = "confidence"
UNREADABLE = "unreadable"
QUERY_COLUMNS = ("columns", "rows", "error")
LISTED = 5  # reasons in a report, and rows per reason


class SourceRow(NamedTuple):
    """A row's place in the source, and its cells or the reason why it has none."""

    location: str
    cells: dict[str, Any] | RowError


@dataclass
class Survey:
    """The result of the first pass. `types` is filled only for Parquet output; `digests` has one per chunk."""

    names: list[str] = field(default_factory=list)
    types: dict[str, Any] = field(default_factory=dict)
    sample: list[dict[str, Any]] = field(default_factory=list)
    rows: int = 0
    unreadable: int = 0
    digests: list[str] = field(default_factory=list)


@dataclass
class Outcome:
    """Counts of a written file. `problems` holds the first locations of the rows without an answer, by reason.

    `first_replaced` holds those of the `replaced` answers.
    """

    rows: int = 0
    labels: Counter[str] = field(default_factory=Counter)
    unanswered: Counter[str] = field(default_factory=Counter)
    problems: dict[str, list[str]] = field(default_factory=dict)
    replaced: int = 0
    first_replaced: list[str] = field(default_factory=list)
    failed: int = 0  # queries
    unsure: int = 0
    held: int = 0  # rows with calls that were not executed

    def add(self, location: str, prediction: Prediction, *, is_label: bool) -> None:
        """Count a row, with its problem and `location` if it has no answer, or else with its label if `is_label`."""
        self.rows += 1
        if prediction.replaced:
            self.replaced += 1
            self.first_replaced = [*self.first_replaced, location][:LISTED]
        if problem := prediction.problem:
            if problem not in self.problems and len(self.problems) >= LISTED:
                problem = "other reasons"
            self.unanswered[problem] += 1
            self.problems[problem] = [*self.problems.get(problem, ()), location][:LISTED]
        elif is_label:
            self.labels[prediction.answer] += 1

    def describe_problems(self) -> Iterator[str]:
        """Yield one warning per reason, and one about replaced answers."""
        for problem, locations in self.problems.items():
            yield f"warning: no prediction for {_list_rows(locations, self.unanswered[problem])}: {problem}"
        if self.unsure:
            yield f"warning: not sure of {self.unsure:,} answers, whose confidence is low; check them"
        if self.held:
            yield f"note: {self.held:,} rows end in a call that was not executed; --execute runs those that may write"
        if self.failed:
            yield f"warning: {self.failed:,} of the queries gave no result; the last column has each reason"
        if self.replaced:
            yield (
                f"warning: {describe_replaced(self.replaced, self.rows - self.unanswered.total())}: "
                f"{_list_rows(self.first_replaced, self.replaced)}; --no-constrain writes the completions"
            )


def _list_rows(locations: Sequence[str], total: int) -> str:
    """Name the first rows of `total`, and count the others."""
    return ", ".join(locations) + f" and {total - len(locations):,} more" * (total > len(locations))


def predict_file(
    predictor: Predictor,
    source: str,
    output: Path,
    *,
    column: str = "",
    split: str = "test",
    config: str = "",
    constrain: bool = True,
    max_new_tokens: int | None = None,
    report: Callable[[str], None] = lambda line: None,
    progress: Callable[[int, int], None] = lambda done, total: None,
    overwrite: bool = False,
) -> Outcome:
    """Write the rows of `source` to `output`, each with its prediction and confidence.

    `Predictor.predict` describes `column`, `constrain` and `max_new_tokens`, and `read_table` describes `split` and
    `config`. An interrupted job continues if its rows, model and options are the same; otherwise `overwrite` is needed
    to discard it.

    Raises
    ------
    DataError
        The source is unreadable or lacks the input columns, the output's format cannot hold it, or the output
        belongs to another job.
    """
    expected = [column] if column else list_input_columns(predictor.skill)
    read = partial(_read_rows, source, split, config, expected)
    notes: list[str] = []
    survey = _survey_rows(read(notes), source, output.suffix.lower())
    try:
        renderer = RowRenderer(
            predictor.recipe,
            predictor.skill,
            survey.names,
            survey.sample,
            column,
            Path(source).expanduser().parent,
        )
    except DataError as error:
        raise DataError(f"{source}: {error}") from None
    raw, answer, confidence = (
        _find_free_name(name, survey.names) for name in (UNREADABLE, ANSWER, CONFIDENCE)
    )
    results = [_find_free_name(name, survey.names) for name in QUERY_COLUMNS if runs_queries(predictor.skill)]
    if predictor.runs_tools:
        results = [_find_free_name(name, survey.names) for name in EPISODE_COLUMNS]
    *added, last = map(repr, (answer, confidence, *results))
    for line in (*notes, f"{renderer.describe()}; adding {', '.join(added)} and {last}"):
        report(line)
    outcome = Outcome()
    predictor = predictor.freeze()

    def answer_rows(journal: Journal) -> Iterator[dict[str, Any]]:
        """Yield each row with its prediction and confidence, or None for both, updating `outcome` and `progress`.

        An unreadable row is yielded as its raw text alone.
        """
        progress(journal.rows, survey.rows)
        if approve := predictor.approve:
            predictor.approve = partial(_announce_call, journal, approve)
        for chunk, digest in zip_longest(_split_chunks(read([])), survey.digests):
            if _digest(chunk) != digest:
                raise DataError(f"{source}: changed during the job; add --overwrite to start again")
            predictions = list(islice(journal.read(), len(chunk)))
            while pending := [row.cells for row in chunk[len(predictions) :]]:
                new = predictor.answer_all(
                    pending[:1] if approve else pending,  # a row with effects is saved before the next starts
                    renderer.render,
                    constrain=constrain,
                    max_new_tokens=max_new_tokens,
                )
                journal.append(new)
                progress(journal.rows, survey.rows)
                predictions += new
            for (location, cells), prediction in zip(chunk, predictions, strict=True):
                outcome.add(location, prediction, is_label=constrain and predictor.reader.is_classifier)
                if isinstance(cells, RowError):
                    yield {raw: cells.text}
                elif prediction.confidence is None:
                    yield cells | dict.fromkeys([answer, confidence, *results])
                else:
                    result = _format_result(prediction, output.suffix.lower())
                    outcome.unsure += prediction.unsure
                    outcome.failed += bool(result[-1])
                    outcome.held += bool(prediction.calls)
                    episode = prediction.completion, _format_nested(prediction.calls, output.suffix.lower())
                    yield cells | {
                        answer: prediction.answer,
                        confidence: float(f"{prediction.confidence:.4g}"),
                        **dict(zip(results, episode if predictor.runs_tools else result, strict=False)),
                    }

    if output.suffix.lower() == ".parquet":
        merge_types(survey.types, [{confidence: 1.0}])
    names = [*survey.names, *[raw] * bool(survey.unreadable), answer, confidence, *results]
    columns = {name: survey.types.get(name) for name in names}
    fingerprint = {
        "input": _digest(survey.digests),
        "model": _digest(predictor.compute_fingerprint()),
        "options": {"prompt": column, "constrain": constrain, "max_new_tokens": max_new_tokens},
        "version": __version__,
        "execute": predictor.approve is not None,
    }
    with open_journal(output, fingerprint, overwrite=overwrite) as journal:
        if journal.rows:
            report(f"continuing after {journal.rows:,} of {survey.rows:,} rows")
        try:
            write_table(
                output, columns, answer_rows(journal), delimiter=_find_delimiter(source, split, config)
            )
        except BaseException as error:
            if journal.rows and not isinstance(error, DataError):
                report(
                    f"{journal.rows:,} rows are saved in {name_journal(output)}; repeat the command to continue"
                )
            raise
    return outcome


def _format_result(prediction: Prediction, suffix: str) -> tuple[Any, Any, str | None]:
    """Return the cells of `QUERY_COLUMNS`."""
    if prediction.rows is None:
        return None, None, prediction.error or None
    columns, rows = (_format_nested(part, suffix) for part in (prediction.columns, prediction.rows))
    if suffix == ".xlsx" and len(rows) > MAX_SHEET_CELL:
        return columns, None, f"{len(prediction.rows):,} rows do not fit a cell; write .jsonl or .csv"
    return columns, rows, None


def _format_nested(value: object, suffix: str) -> Any:
    """Return a cell with lists: as they are in a JSON file, and as JSON text in any other."""
    text = json.dumps(value, ensure_ascii=False, default=bytes.hex).encode(errors="replace").decode()
    return json.loads(text) if "json" in suffix else text


def _announce_call(journal: Journal, approve: Callable[[Call], bool], call: Call) -> bool:
    """Return whether a call may run, after recording it in the journal if so."""
    if is_approved := approve(call):
        journal.announce(format_call(call))
    return is_approved


def _split_chunks(rows: Iterator[SourceRow]) -> Iterator[list[SourceRow]]:
    """Yield lists of `CHUNK_ROWS` rows, which are answered and persisted together."""
    while chunk := list(islice(rows, CHUNK_ROWS)):
        yield chunk


def _digest(value: object) -> str:
    """Hash nested plain values."""
    return hashlib.sha256(repr(value).encode()).hexdigest()


def _find_delimiter(source: str, split: str, config: str) -> str:
    """Return the delimiter of the source's first file if that is CSV, or else a comma."""
    file = next(stream_table(source, [], split=split, config=config)).file if Path(source).exists() else None
    if file is None or get_format(file) != "CSV":
        return ","
    return detect_delimiter(file, ",")


def _read_rows(
    source: str, split: str, config: str, expected: Sequence[str], notes: list[str]
) -> Iterator[SourceRow]:
    """Stream the rows of a table, hub dataset or plain list of lines, and append remarks on its format to `notes`.

    A bare text becomes a row with the first `expected` column, or "text". An unreadable row has a RowError as cells.
    """
    text_column = next(iter(expected), "text")
    if not config and _is_list_of_lines(Path(source), expected):
        lines = read_lines(Path(source))
        notes.append(f"{Path(source).name}: each line is one input")
        for index, line in enumerate(lines, 1):
            if line.strip():
                yield SourceRow(f"row {index}", {text_column: line.strip()})
        return
    for part in stream_table(source, notes, split=split, config=config, keep_empty=True):
        for index, cells in part.records:
            if isinstance(cells, str):  # a JSON list of texts
                cells = {text_column: cells}
            elif not isinstance(cells, dict | RowError):
                cells = RowError("must be an object of fields", format_cell(cells))
            yield SourceRow(f"{part.name}, row {index}" if part.name else f"row {index}", cells)


def _is_list_of_lines(file: Path, expected: Sequence[str]) -> bool:
    """Return whether a `.txt` file holds one input per line: its first line names no `expected` or usual column."""
    if not (file.is_file() and file.name.lower().removesuffix(".gz").endswith(".txt")) or len(expected) > 1:
        return False
    with closing(read_lines(file)) as lines:
        first = next(filter(str.strip, lines), "")
    cells = {normalize_name(cell.strip('"\n')) for cell in first.split("\t")}
    return not cells & {*PROMPT_NAMES, *map(normalize_name, expected)}


def _survey_rows(rows: Iterator[SourceRow], source: str, suffix: str) -> Survey:
    """Read all rows once to count them, and to collect the column names, a sample and any Parquet types.

    `suffix` is the output file's. Raises DataError if no row is usable, or they exceed a limit or do not fit a sheet.
    """
    survey = Survey()
    seen_names = set[str]()
    for chunk in _split_chunks(rows):
        survey.digests.append(_digest(chunk))
        for location, cells in chunk:
            survey.rows += 1
            if isinstance(cells, RowError):
                survey.unreadable += 1
                continue
            if not seen_names.issuperset(cells):
                _merge_names(survey.names, list(cells))
                seen_names.update(cells)
            if len(survey.sample) < SAMPLE_ROWS:
                survey.sample.append(cells)
            if survey.rows > MAX_ROWS or len(seen_names) > MAX_COLUMNS:
                raise DataError(
                    f"{source}: exceeds the limit of {MAX_ROWS:,} rows or {MAX_COLUMNS:,} columns"
                )
            try:
                if suffix == ".xlsx":
                    check_sheet_row(cells, survey.rows)
            except DataError as error:
                raise DataError(f"{source}, {location}: {error}") from None
        if suffix == ".parquet":
            merge_types(survey.types, [cells for _, cells in chunk if isinstance(cells, dict)])
        problem = next(
            (f"{row.location}: {row.cells}" for row in chunk if isinstance(row.cells, RowError)), ""
        )
    if not survey.sample:
        raise DataError(
            f"{source}: no usable rows; {problem if survey.rows else 'it is empty or has only a header'}"
        )
    return survey


def _merge_names(names: list[str], row: Sequence[str]) -> None:
    """Insert a row's new columns before the next known one, since a row may omit empty cells."""
    position = len(names)
    for name in reversed(row):
        if name in names:
            position = names.index(name)
        else:
            names.insert(position, name)


def _find_free_name(name: str, taken: Sequence[str]) -> str:
    """Return `name`, or else the first of `name_2`, `name_3`, ... that matches no normalized name in `taken`."""
    folded = set(map(normalize_name, taken))
    candidates = (name if index == 1 else f"{name}_{index}" for index in range(1, len(taken) + 2))
    return next(candidate for candidate in candidates if candidate not in folded)
