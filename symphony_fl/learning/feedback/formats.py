"""JSON formats for importing and exporting feedback.

    symphony       every field of a record, provenance and signature too; `kind` says which
    trl            {prompt, chosen, rejected}, {prompt, completion, label}, {prompt, completion}, {text}: TRL's types
    expert         {query, response_A, response_B, preferred, rationale}: the paper's, section 5.4.3
    label-studio   a task of a project with its `Pairwise` tag: data {prompt, answer1, answer2}, annotations

The first is read strictly, since it may be signed. `rows.py` reads the others and their published variants.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, fields
from typing import Any

from symphony_fl.data.conversations import decode_conversation
from symphony_fl.learning.feedback.contents import (
    CONTENTS,
    Annotation,
    Content,
    Demonstration,
    Document,
    Preference,
    Ranking,
    RecordError,
    Reward,
    shown,
)
from symphony_fl.learning.feedback.conversions import comparisons, ratings
from symphony_fl.learning.feedback.records import VERSION, Provenance, Record
from symphony_fl.learning.feedback.rows import FeedbackRow

_EXPERT = ("query", "response_A", "response_B", "preferred", "rationale")
_LISTS = ("completions", "errors", "required")


def read(values: object, provenance: Provenance) -> list[Record]:
    """Parse one JSON row of any supported format into records, as `read_row` does, without the ignored columns."""
    return read_row(values, provenance)[0]


def read_row(
    values: object, provenance: Provenance, columns: Mapping[str, str] | None = None
) -> tuple[list[Record], list[str]]:
    """Parse one JSON row of any supported format; return its records and the names of unread, non-empty columns.

    Parameters
    ----------
    provenance : applies to records that bring none.
    columns : field of `rows.FIELDS` -> the column that holds it.

    Raises
    ------
    RecordError
        The row has none of the formats, or an invalid value.
    """
    if not isinstance(values, dict):
        raise RecordError(f"must be a JSON object, got {type(values).__name__}")
    if "kind" in values and (
        "version" in values
        or str(values["kind"]) in CONTENTS
        or not FeedbackRow(values, columns).is_recognized()
    ):
        return [_read_native(values, provenance)], []
    row = FeedbackRow(values, columns)
    return [Record(content, provenance) for content in row.read_contents()], row.list_ignored()


def _read_native(values: Mapping[str, Any], provenance: Provenance) -> Record:
    """Parse a row of the `symphony` format strictly, verifying any signature. Raises `RecordError`.

    ``provenance`` applies only if the row has neither provenance fields nor a signature.
    """
    kind = CONTENTS.get(values["kind"]) if isinstance(values["kind"], str) else None
    if kind is None:
        raise RecordError(f"kind = {shown(values['kind'])}: must be one of {', '.join(CONTENTS)}")
    if values.get("version") != VERSION:
        raise RecordError(f"version = {shown(values.get('version'))}: must be {VERSION}")
    names = [field.name for field in fields(kind)]
    provenance_names = [field.name for field in fields(Provenance)]
    _check_names(values, ["version", "kind", *names], [*provenance_names, "signature"])
    signature = values.get("signature", "")
    try:
        signature_bytes = bytes.fromhex(signature)
    except TypeError, ValueError:
        raise RecordError("signature: must be hexadecimal") from None
    make: Callable[..., Content] = kind
    content = make(
        **{name: tuple(values[name]) if _is_list(name, values[name]) else values[name] for name in names}
    )
    provenance_values = {name: values[name] for name in provenance_names if name in values}
    return Record(
        content,
        Provenance(**provenance_values) if provenance_values or signature_bytes else provenance,
        signature_bytes,
    )


def _is_list(name: str, value: object) -> bool:
    """Return whether the named field is a list field; raise `RecordError` if so and the value is not a list."""
    if name in _LISTS and not isinstance(value, list):
        raise RecordError(f"{name} = {shown(value)}: must be a list of strings")
    return name in _LISTS


def _check_names(values: Mapping[str, Any], needed: Sequence[str], optional: Sequence[str]) -> None:
    """Require all of `needed`, and reject fields that are neither these nor `optional`."""
    for name in needed:
        if name not in values:
            raise RecordError(f"{name}: missing; the record has only these fields: {', '.join(values)}"[:200])
    others = [name for name in values if name not in needed and name not in optional]
    if others:
        raise RecordError(
            f"{others[0]!r}: unknown field; expected one of {', '.join((*needed, *optional))}"[:200]
        )


def write(record: Record) -> dict[str, Any]:
    """Convert a record to the `symphony` format, the inverse of `read`."""
    provenance = {name: value for name, value in asdict(record.provenance).items() if value}
    signature = {"signature": record.signature.hex()} if record.signature else {}
    return {
        "version": VERSION,
        "kind": record.content.kind,
        **asdict(record.content),
        **provenance,
        **signature,
    }


def write_trl(content: Content) -> list[dict[str, Any]]:
    """Convert to TRL rows. A ranking gives several and a guide none; a reward above 1/2 is a positive label."""
    match content:
        case Preference() | Ranking():
            return [
                _build_trl_row(pair.prompt, chosen=pair.chosen, rejected=pair.rejected)
                for pair in comparisons(content)
            ]
        case Reward() | Annotation():
            return [
                _build_trl_row(rated.prompt, completion=rated.completion) | {"label": rated.reward > 0.5}
                for rated in ratings([content])
            ]
        case Demonstration():
            return [_build_trl_row(content.prompt, completion=content.completion)]
        case Document():
            return [{"text": content.text}]
    return []


def _build_trl_row(prompt: str, **replies: str) -> dict[str, Any]:
    """Use TRL's conversational layout for a conversation, and its standard one for text."""
    if messages := decode_conversation(prompt):
        listed = {name: [{"role": "assistant", "content": text}] for name, text in replies.items()}
        return {"prompt": list(messages), **listed}
    return {"prompt": prompt, **replies}


def write_expert(content: Content) -> list[dict[str, Any]]:
    """Convert each preference pair to the paper's expert format. Other contents give no rows."""
    return [
        dict(zip(_EXPERT, (pair.prompt, *sides, "AB"[sides.index(pair.chosen)], pair.rationale), strict=True))
        for pair in comparisons(content)
        for sides in [_sort_completions(pair)]
    ]


def write_label_studio(content: Content) -> list[dict[str, Any]]:
    """Convert each preference pair to an annotated Label Studio task. Other contents give no rows."""
    tasks = []
    for pair in comparisons(content):
        left, right = _sort_completions(pair)
        selected = {"selected": "left" if pair.chosen == left else "right"}
        result = {
            "type": "pairwise",
            "from_name": "comparison",
            "to_name": ["answer1", "answer2"],
            "value": selected,
        }
        data = {"prompt": pair.prompt, "answer1": left, "answer2": right}
        tasks.append({"data": data, "annotations": [{"result": [result]}]})
    return tasks


def _sort_completions(pair: Preference) -> tuple[str, str]:
    """Return both completions in lexicographic order, so that position does not reveal the preference."""
    return min(pair.chosen, pair.rejected), max(pair.chosen, pair.rejected)


WRITERS: dict[str, Callable[[Content], list[dict[str, Any]]]] = {
    "trl": write_trl,
    "expert": write_expert,
    "label-studio": write_label_studio,
}
"""Writers of the formats without provenance. The exporter counts the records that they cannot represent."""
