"""Questions about passages, from SQuAD's nested JSON or a table."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.names import list_names, normalize_name
from symphony_fl.data.tables import Progress, Table, read_table
from symphony_fl.data.values import to_text

TEXT_NAMES = ("context", "passage", "paragraph", "text", "content", "body", "document")
_QUESTION_NAMES = ("question", "query", "prompt")


def match_column(names: Sequence[str], wanted: Sequence[str]) -> str:
    """Return the table's spelling of the first wanted column that it has, or an empty string."""
    return next((name for choice in wanted for name in names if normalize_name(name) == choice), "")


def read_questions(
    source: str, *, split: str = "test", config: str = "", progress: Progress | None = None
) -> Table:
    """Read a table with one row per question, and name its columns `context` and `question`. Raises `DataError`."""
    table = flatten_squad(read_table(source, split=split, config=config, progress=progress))
    if not len(table):
        return table
    names = table.column_names
    columns = {"context": match_column(names, TEXT_NAMES), "question": match_column(names, _QUESTION_NAMES)}
    if not all(columns.values()):
        raise DataError(
            f"{source}: questions must be in SQuAD format or have the columns context, question and answer; "
            f"the columns are {list_names(names)}"
        )

    def convert_row(row: dict[str, Any]) -> dict[str, Any]:
        """Rename the two columns in place, and reduce SQuAD's answers to texts. Raises RowError if a cell is empty."""
        for key, name in columns.items():
            row[key] = to_text(row.pop(name, None)).strip()
            if not row[key]:
                raise RowError(f"{name!r} is empty")
        if isinstance(answers := row.get("answers"), list):
            row["answers"] = [
                answer.get("text") if isinstance(answer, dict) else answer for answer in answers
            ]
        return row

    return table.map_rows(convert_row)


def flatten_squad(table: Table) -> Table:
    """Return SQuAD's articles as one row per question, and any other table unchanged."""
    if "paragraphs" not in table.column_names or match_column(table.column_names, TEXT_NAMES):
        return table
    flat = Table(table.source)
    flat.notes = table.notes + [
        f"Skipped the article in {table.locate(row_number)}: {reason}" for row_number, reason in table.skipped
    ]
    flat.extend(enumerate(_list_questions(table), start=1))
    return flat


def _list_questions(articles: Table) -> Iterator[dict[str, Any]]:
    """Yield one row per SQuAD question, or per paragraph without any. Raises `DataError` for a malformed article."""
    for row_number, article in zip(articles.numbers, articles, strict=True):
        try:
            for paragraph in article["paragraphs"]:
                passage = {
                    "document": article.get("title") or f"article {row_number}",
                    "context": paragraph["context"],
                }
                for entry in paragraph.get("qas") or [{}]:
                    yield passage | {"question": entry.get("question"), "answers": entry.get("answers")}
        except KeyError, TypeError, AttributeError:
            raise DataError(
                f"{articles.source}, article {row_number}: `paragraphs` must be a list of objects with `context` and "
                "`qas`, as in SQuAD"
            ) from None
