"""Report lines about skipped rows, label spellings and unused columns."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

from symphony_fl.data.labels import fold_label
from symphony_fl.data.layouts import CHOICE_NAMES, FLAG_NAMES, HISTORY_NAMES, SYSTEM_NAMES, TOOL_NAMES
from symphony_fl.data.names import drop_identifiers, list_names, normalize_name
from symphony_fl.data.tables import Table
from symphony_fl.data.turns import REASONING_NAMES

_LISTED = 5  # reasons in a report, and rows per reason
_COMPARED = 200  # pairs of rows with one prompt and different answers
_LAYOUT_NAMES = (*SYSTEM_NAMES, *HISTORY_NAMES, *TOOL_NAMES, *CHOICE_NAMES, *REASONING_NAMES)
_INPUT_NAME = re.compile(
    r"(?:.*_)?(?:context|passage|paragraph|document|article|evidence|table|schema|input|instruction|question"
    r"|premise|hypothesis|sentence|text|option|choice)s?_?[a-j\d]?"
)
_REVEALED = 0.9  # share of the rows
_END_MARKERS = re.compile(r"<[/|\w]{1,30}>$")
_MEDIA_NAME = re.compile(r"(?:image|audio|video)s?")


def describe_skipped(table: Table, skipped: Sequence[tuple[int, str]]) -> list[str]:
    """Return one report line per reason, the most frequent first, from pairs of a row number and a reason."""
    by_reason: dict[str, list[int]] = {}
    for row_number, reason in dict.fromkeys(skipped):
        by_reason.setdefault(reason, []).append(row_number)
    groups = sorted(by_reason.items(), key=lambda item: -len(item[1]))
    if len(groups) > _LISTED:
        groups[_LISTED:] = [("other reasons", sorted(n for _, numbers in groups[_LISTED:] for n in numbers))]
    lines = []
    for reason, numbers in groups:
        more = f" and {len(numbers) - _LISTED:,} more" if len(numbers) > _LISTED else ""
        separator = "; " if table.files else ", "
        lines.append(f"Skipped {separator.join(map(table.locate, numbers[:_LISTED]))}{more}: {reason}")
    return lines


def describe_spellings(table: Table, first_rows: Mapping[str, int]) -> list[str]:
    """Return report lines about answers that differ only in spelling; `first_rows` maps each to its first row.

    Merging them unasked would corrupt case-sensitive answers.
    """
    first: dict[str, str] = {}
    lines = []
    for label, row_number in first_rows.items():
        other = first.setdefault(fold_label(label), label)
        if other != label:
            lines.append(
                f"Answers {other!r} ({table.locate(first_rows[other])}) and {label!r} ({table.locate(row_number)}) "
                "are kept as written; use one spelling if they mean the same"
            )
    return lines[:_LISTED]


def find_deciding_columns(
    table: Table, names: Sequence[str], conflicts: Sequence[tuple[int, int]]
) -> list[str]:
    """Return the columns that differ in every pair of rows with one prompt and different answers.

    A few such pairs are label noise, so they must make up a twentieth of the rows.
    """
    if len(conflicts) < max(2, len(table) / 20):
        return []
    pairs = [(table[first], table[second]) for first, second in conflicts[:_COMPARED]]
    return [
        name for name in drop_identifiers(names) if all(one.get(name) != two.get(name) for one, two in pairs)
    ]


def find_revealing_columns(names: Sequence[str], rows: Sequence[tuple[dict[str, Any], str]]) -> list[str]:
    """Return the columns that end with the answer in nearly all pairs of a row and its answer, as a rendered dialogue.

    A passage also contains its answer, but seldom at its end.
    """
    answered = [(row, answer.strip()) for row, answer in rows if answer.strip()]
    revealing = []
    for name in names:
        texts = [_END_MARKERS.sub("", str(row.get(name)).rstrip()).rstrip() for row, _ in answered]
        count = sum(text.endswith(answer) for text, (_, answer) in zip(texts, answered, strict=True))
        if count >= max(_LISTED, _REVEALED * len(answered)):
            revealing.append(name)
    return revealing


def describe_unused(
    names: Sequence[str],
    deciding: Sequence[str],
    *,
    is_plain: bool,
    is_chat: bool,
    revealing: Sequence[str] = (),
) -> list[str]:
    """Return report lines that list the unused columns, with a warning for each that probably changes the task.

    `deciding` comes from `find_deciding_columns`. `is_plain`: layout detection is off; `is_chat`: prompts are messages.
    The `revealing` columns hold the answers, so they get no advice.
    """
    lines = [f"Columns not in the prompt or answer: {list_names(names)}"] if names else []
    for name in names:
        if name in revealing:
            continue
        key = normalize_name(name)
        include = "write it into the messages" if is_chat else f"add {{{name}}} to `template`"
        if is_plain and key in _LAYOUT_NAMES:
            advice = "probably changes the task; set `layout: auto` to use it"
        elif name in deciding:
            advice = f"differs between rows with one prompt and different answers; {include}"
        elif key in _LAYOUT_NAMES or (_INPUT_NAME.fullmatch(key) and not is_chat):
            advice = f"probably changes the task; if the model needs it, {include}"
        elif key in (*FLAG_NAMES, "score", "rating") and is_chat:
            advice = "may rate the replies, but all rows are trained on; remove the bad ones"
        elif _MEDIA_NAME.fullmatch(key):
            advice = "probably changes the task, but only text is supported"
        else:
            continue
        lines.append(f"warning: the unused column {name!r} {advice}")
    return lines
