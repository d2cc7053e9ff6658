"""Predictions for a whole table in bounded memory: one pass finds its columns, and a second one answers its rows."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from symphony_fl.data.columns import PROMPT_NAMES
from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.formats import BATCH_ROWS, detect_format
from symphony_fl.data.names import normalize_name
from symphony_fl.data.tables import MAX_COLUMNS, MAX_ROWS, stream_table
from symphony_fl.data.text_files import detect_encoding, read_lines
from symphony_fl.data.writers import check_sheet_row, format_cell, merge_types, write_table
from symphony_fl.serving.input_rows import RowRenderer, list_input_columns
from symphony_fl.serving.predictor import SAMPLE_ROWS, Prediction, Predictor

CHUNK_ROWS = 128
ANSWER, CONFIDENCE, UNREADABLE = "prediction", "confidence", "unreadable"
LISTED = 5  # reasons in a report, and rows per reason


class SourceRow(NamedTuple):
    """A row's place in the source, and its cells or the reason why it has none."""

    location: str
    cells: dict[str, Any] | RowError


@dataclass
class Survey:
    """The result of the first pass. `types` is filled only for Parquet output."""

    names: list[str] = field(default_factory=list)
    types: dict[str, Any] = field(default_factory=dict)
    sample: list[dict[str, Any]] = field(default_factory=list)
    rows: int = 0
    unreadable: int = 0


@dataclass
class Outcome:
    """Counts of a written file. `problems` holds the first locations of the rows without an answer, by reason."""

    rows: int = 0
    labels: Counter[str] = field(default_factory=Counter)
    unanswered: Counter[str] = field(default_factory=Counter)
    problems: dict[str, list[str]] = field(default_factory=dict)

    def add(self, location: str, prediction: Prediction, *, is_label: bool) -> None:
        """Count a row, with its problem and `location` if it has no answer, or else with its label if `is_label`."""
        self.rows += 1
        if problem := prediction.problem:
            if problem not in self.problems and len(self.problems) >= LISTED:
                problem = "other reasons"
            self.unanswered[problem] += 1
            self.problems[problem] = [*self.problems.get(problem, ()), location][:LISTED]
        elif is_label:
            self.labels[prediction.answer] += 1

    def describe_problems(self) -> Iterator[str]:
        """Yield one warning per reason."""
        for problem, locations in self.problems.items():
            more = self.unanswered[problem] - len(locations)
            yield f"warning: no prediction for {', '.join(locations)}{f' and {more:,} more' * bool(more)}: {problem}"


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
) -> Outcome:
    """Write the rows of `source` to `output`, each with its prediction and confidence.

    `constrain` replaces an answer that is not one of the predictor's labels by the most probable label. `column` names
    the input column if it is not the run's. `split` and `config` select a part of the source, as in `read_table`.

    Raises
    ------
    DataError
        The source is unreadable or lacks the input columns, or the output's format cannot hold it.
    """
    expected = [column] if column else list_input_columns(predictor.skill)
    read = partial(_read_rows, source, split, config, expected)
    notes: list[str] = []
    survey = _survey_rows(read(notes), source, output.suffix.lower())
    try:
        renderer = RowRenderer(predictor.recipe, predictor.skill, survey.names, survey.sample, column)
    except DataError as error:
        raise DataError(f"{source}: {error}") from None
    raw, answer, confidence = (
        _find_free_name(name, survey.names) for name in (UNREADABLE, ANSWER, CONFIDENCE)
    )
    for line in (*notes, f"{renderer.describe()}; adding {answer!r} and {confidence!r}"):
        report(line)
    outcome = Outcome()

    def answer_rows() -> Iterator[dict[str, Any]]:
        """Yield each row with its prediction and confidence, or None for both, updating `outcome` and `progress`.

        An unreadable row is yielded as its raw text alone.
        """
        rows = read([])
        progress(0, survey.rows)
        while chunk := list(islice(rows, CHUNK_ROWS)):
            predictions = predictor.answer_all(
                [row.cells for row in chunk],
                renderer.render,
                constrain=constrain,
                max_new_tokens=max_new_tokens,
            )
            for (location, cells), prediction in zip(chunk, predictions, strict=True):
                outcome.add(location, prediction, is_label=constrain and bool(predictor.labels))
                if isinstance(cells, RowError):
                    yield {raw: cells.text}
                elif prediction.confidence is None:
                    yield cells | {answer: None, confidence: None}
                else:
                    yield cells | {
                        answer: prediction.answer,
                        confidence: float(f"{prediction.confidence:.4g}"),
                    }
            progress(outcome.rows, survey.rows)

    if output.suffix.lower() == ".parquet":
        merge_types(survey.types, [{confidence: 1.0}])
    names = [*survey.names, *[raw] * bool(survey.unreadable), answer, confidence]
    write_table(output, {name: survey.types.get(name) for name in names}, answer_rows())
    return outcome


def _read_rows(
    source: str, split: str, config: str, expected: Sequence[str], notes: list[str]
) -> Iterator[SourceRow]:
    """Stream the rows of a table, hub dataset or plain list of lines, and append remarks on its format to `notes`.

    A bare text becomes a row with the first `expected` column, or "text". An unreadable row has a RowError as cells.
    """
    text_column = next(iter(expected), "text")
    if not config and _is_list_of_lines(Path(source), expected):
        lines = read_lines(Path(source), detect_encoding(Path(source), notes))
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
    if detect_format(file) != "TSV":
        return False
    with closing(read_lines(file, detect_encoding(file, []))) as lines:
        first = next(filter(str.strip, lines), "")
    cells = {normalize_name(cell.strip('"\n')) for cell in first.split("\t")}
    return not cells & {*PROMPT_NAMES, *map(normalize_name, expected)}


def _survey_rows(rows: Iterator[SourceRow], source: str, suffix: str) -> Survey:
    """Read all rows once to count them, and to collect the column names, a sample and any Parquet types.

    `suffix` is the output file's. Raises DataError if no row is usable, or they exceed a limit or do not fit a sheet.
    """
    survey, seen_names = Survey(), set[str]()
    while chunk := list(islice(rows, BATCH_ROWS)):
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
