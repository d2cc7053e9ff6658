"""Real requests with their calls, as test rows or as examples."""

from __future__ import annotations

from functools import cache, lru_cache
from typing import Any

from symphony_fl.data.columns import PROMPT_NAMES
from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.examples import load_examples
from symphony_fl.data.names import list_names, normalize_name, select_names
from symphony_fl.data.tool_calls import CALL_START, format_calls, read_calls
from symphony_fl.data.values import is_conversation
from symphony_fl.learning.skills.datasets.row_sets import RowSet, RowSource, Stamp
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.sources.tools.environments.logs import get_demonstration
from symphony_fl.sources.tools.environments.tasks import read_rows
from symphony_fl.tools.messages import DECLINE, read_messages, read_today
from symphony_fl.tools.tool import build_validator
from symphony_fl.tools.toolkit import Toolkit

_CALL_NAMES = ("calls", "tool_calls", "call", "tool", "function", "answer", "answers")
_ARGUMENT_NAMES = ("arguments", "args", "parameters")


@lru_cache(maxsize=8)
def read_requests(source: RowSource, stamp: Stamp, toolkit: Toolkit, *, is_checked: bool) -> RowSet:
    """Read requests with their calls, or logged conversations. Raises DataError."""
    table = source.read_table()
    if not len(table):
        raise DataError(f"{source.path}: has no rows; add requests with their calls")
    names = table.column_names
    prompt = _find_column(names, source.prompt, "request", *PROMPT_NAMES)
    calls = _find_column(names, source.answer, *_CALL_NAMES)
    arguments = _find_column(names, "", *_ARGUMENT_NAMES)

    def convert(row: dict[str, Any]) -> dict[str, Any]:
        others = {name: value for name, value in row.items() if name != arguments}
        return others | {calls: _format_answer(row.get(calls), row.get(arguments))}

    if prompt and calls:
        examples = load_examples(
            table.map_rows(convert),
            prompt=prompt,
            answer=calls,
            deduplicate=False,
            use_layout=False,
            compare_labels=False,
        )
        rows = RowSet(examples)
    elif any(map(is_conversation, table[0].values())):
        rows = read_rows(source, stamp)
    else:
        raise DataError(
            f"{source.path}: needs the columns request, tool and arguments, or request and calls, but has "
            f"{list_names(names)}; --prompt and --answer name others"
        )
    _check_calls(source.path, rows, toolkit)
    if is_checked:
        check_conversations(source.path, rows)
    return rows


def _find_column(names: list[str], given: str, *usual: str) -> str:
    wanted = [normalize_name(given)] if given else usual
    return next((column for name in wanted for column in select_names(names, name)), "")


def _format_answer(cell: Any, arguments: Any) -> str:
    """Return the answer for a cell with calls, with a tool's name, or with nothing. Raises RowError."""
    if isinstance(cell, str):
        cell = cell.strip()
        if CALL_START in cell:
            if not (cell := find_calls(cell)):
                raise RowError("a tool call is malformed")
        elif cell and not cell.startswith(("{", "[")):
            cell = {"name": cell, "arguments": arguments}
    return format_calls(read_calls(cell or [])) or DECLINE


def _check_calls(path: str, rows: RowSet, toolkit: Toolkit) -> None:
    """Raise DataError for the first row with an unknown tool or argument, or an invalid value."""
    schemas = {tool["name"]: tool["parameters"] for tool in toolkit.signatures[""]}
    find_validator = cache(lambda name: build_validator(name, schemas[name]))
    for index, example in enumerate(rows.examples):
        where = f"{path}, {rows.examples.locate(index)}"
        for call in find_calls(example.answers[0]) or ():
            if (schema := schemas.get(call["name"])) is None:
                raise DataError(
                    f"{where}: calls {call['name']!r:.80}; name one of {list_names(list(schemas))}, or leave it empty"
                )
            unknown = call["arguments"].keys() - schema["properties"].keys()
            if unknown and not schema.get("additionalProperties"):
                known = list_names(list(schema["properties"]))
                raise DataError(
                    f"{where}: {call['name']} has no argument {min(unknown)!r:.80}; it has {known}"
                )
            try:
                find_validator(call["name"])(call["arguments"])
            except ValueError as error:
                raise DataError(
                    f"{where}: {call['name']}: {error!s:.400}; correct or remove the row"
                ) from None


def check_conversations(path: str, rows: RowSet, *, with_logs: bool = False) -> None:
    """Raise DataError for the first row with an invalid date or history, which may include its logged turns."""
    for index, example in enumerate(rows.examples):
        try:
            read_today(example.columns)
            read_messages(
                [*example.messages, *(get_demonstration(example.columns)[:-1] if with_logs else ())]
            )
        except RowError as error:
            raise DataError(f"{path}, {rows.examples.locate(index)}: {error}") from None
