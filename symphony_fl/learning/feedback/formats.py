"""The JSON objects that feedback comes in, and goes out in.

    symphony       every field of a record, provenance and signature too; `kind` says which
    trl            {prompt, chosen, rejected}, {prompt, completion, label}, {prompt, completion}, {text}: TRL's types
    expert         {query, response_A, response_B, preferred, rationale}: the paper's, section 5.4.3
    label-studio   a task of a project with its `Pairwise` tag: data {prompt, answer1, answer2}, annotations

An object says by its fields which it is. The first and the third are read strictly; to TRL's, datasets add columns of
their own, which are ignored as TRL ignores them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, fields
from typing import Any

from symphony_fl.learning.feedback.contents import (
    CONTENTS,
    MAX_ITEMS,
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

_EXPERT = ("query", "response_A", "response_B", "preferred", "rationale")
_LISTS = ("completions", "errors", "required")


def read(values: object, provenance: Provenance) -> list[Record]:
    """The records of one JSON object; `provenance` is theirs where the object has none. Several annotators of one
    Label Studio task are several records.

    Raises
    ------
    RecordError
        It is none of the formats above, or a field of it is not allowed.
    """
    if not isinstance(values, dict):
        raise RecordError(f"must be a JSON object, got {type(values).__name__}")
    if "kind" in values:
        return [_own(values, provenance)]
    if "query" in values:
        return [Record(_expert(values), provenance)]
    if "annotations" in values:
        return [Record(content, provenance) for content in _label_studio(values)]
    return [Record(_trl(values), provenance)]


def _own(values: Mapping[str, Any], provenance: Provenance) -> Record:
    kind = CONTENTS.get(values["kind"]) if isinstance(values["kind"], str) else None
    if kind is None:
        raise RecordError(f"kind = {shown(values['kind'])}: must be one of {', '.join(CONTENTS)}")
    if values.get("version") != VERSION:
        raise RecordError(f"version = {shown(values.get('version'))}: must be {VERSION}")
    names = [field.name for field in fields(kind)]
    told = [field.name for field in fields(Provenance)]
    _check_names(values, ["version", "kind", *names], [*told, "signature"])
    signature = values.get("signature", "")
    try:
        signed = bytes.fromhex(signature)
    except (TypeError, ValueError):
        raise RecordError("signature: must be hexadecimal") from None
    make: Callable[..., Content] = kind
    content = make(
        **{name: tuple(values[name]) if _is_list(name, values[name]) else values[name] for name in names}
    )
    brought = {name: values[name] for name in told if name in values}
    return Record(content, Provenance(**brought) if brought or signed else provenance, signed)


def _expert(values: Mapping[str, Any]) -> Preference:
    _check_names(values, _EXPERT[:-1], _EXPERT[-1:])
    if values["preferred"] not in ("A", "B"):
        raise RecordError(f"preferred = {shown(values['preferred'])}: must be 'A' or 'B'")
    answers = (values["response_A"], values["response_B"])
    chosen, rejected = answers if values["preferred"] == "A" else answers[::-1]
    return Preference(values["query"], chosen, rejected, values.get("rationale", ""))


def _trl(values: Mapping[str, Any]) -> Content:
    if "chosen" in values:
        _check_names(values, ("prompt", "chosen", "rejected"), None)
        return Preference(values["prompt"], values["chosen"], values["rejected"])
    if "text" in values and "prompt" not in values:
        return Document("", values["text"])
    _check_names(values, ("prompt", "completion"), None)
    if "label" not in values:
        return Demonstration(values["prompt"], values["completion"])
    if not isinstance(values["label"], bool):
        raise RecordError(f"label = {shown(values['label'])}: must be true or false")
    return Reward(values["prompt"], values["completion"], float(values["label"]))


def _label_studio(task: Mapping[str, Any]) -> list[Preference]:
    data, annotations = task.get("data"), task["annotations"]
    if not isinstance(data, dict) or not {"prompt", "answer1", "answer2"} <= data.keys():
        raise RecordError("data: must contain prompt, answer1 and answer2")
    if isinstance(annotations, list) and len(annotations) > MAX_ITEMS:
        raise RecordError(f"annotations: one task has {len(annotations)}; the limit is {MAX_ITEMS}")
    found = [_selected(part) for part in annotations] if isinstance(annotations, list) else []
    chosen = [side for side in found if side]
    if not chosen:
        raise RecordError("annotations: must select 'left' or 'right' in a result of type 'pairwise'")
    sides = {"left": ("answer1", "answer2"), "right": ("answer2", "answer1")}
    return [Preference(data["prompt"], *(data[name] for name in sides[side])) for side in chosen]


def _selected(annotation: object) -> str:
    """left, right, or "" where an annotator chose neither."""
    results = annotation.get("result") if isinstance(annotation, dict) else None
    for result in results if isinstance(results, list) else ():
        if isinstance(result, dict) and result.get("type") == "pairwise":
            value = result.get("value")
            side = value.get("selected") if isinstance(value, dict) else None
            return side if side in ("left", "right") else ""
    return ""


def _is_list(name: str, value: object) -> bool:
    if name in _LISTS and not isinstance(value, list):
        raise RecordError(f"{name} = {shown(value)}: must be a list of strings")
    return name in _LISTS


def _check_names(values: Mapping[str, Any], needed: Sequence[str], optional: Sequence[str] | None) -> None:
    """All of `needed` are there, and nothing but these and `optional`; None: anything else may be."""
    for name in needed:
        if name not in values:
            raise RecordError(f"{name}: missing; the record has only these fields: {', '.join(values)}"[:200])
    others = [name for name in values if name not in needed and name not in (optional or ())]
    if others and optional is not None:
        raise RecordError(
            f"{others[0]!r}: unknown field; expected one of {', '.join((*needed, *optional))}"[:200]
        )


def write(record: Record) -> dict[str, Any]:
    """The object of format `symphony`: `read` gives the record back."""
    told = {name: value for name, value in asdict(record.provenance).items() if value}
    signature = {"signature": record.signature.hex()} if record.signature else {}
    return {"version": VERSION, "kind": record.content.kind, **asdict(record.content), **told, **signature}


def write_trl(content: Content) -> list[dict[str, Any]]:
    """TRL's objects: a ranking is several; a reward above 1/2 is a good one; a guide has none."""
    match content:
        case Preference() | Ranking():
            return [
                {"prompt": pair.prompt, "chosen": pair.chosen, "rejected": pair.rejected}
                for pair in comparisons(content)
            ]
        case Reward() | Annotation():
            return [
                {"prompt": rated.prompt, "completion": rated.completion, "label": rated.reward > 0.5}
                for rated in ratings([content])
            ]
        case Demonstration():
            return [{"prompt": content.prompt, "completion": content.completion}]
        case Document():
            return [{"text": content.text}]
    return []


def write_expert(content: Content) -> list[dict[str, Any]]:
    """The paper's object; nothing for what is no comparison."""
    return [
        dict(zip(_EXPERT, (pair.prompt, *sides, "AB"[sides.index(pair.chosen)], pair.rationale), strict=True))
        for pair in comparisons(content)
        for sides in [_sides(pair)]
    ]


def write_label_studio(content: Content) -> list[dict[str, Any]]:
    """A task with its annotation; nothing for what is no comparison."""
    tasks = []
    for pair in comparisons(content):
        left, right = _sides(pair)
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


def _sides(pair: Preference) -> tuple[str, str]:
    """Both completions in the order of their texts, so that no side is always the preferred one."""
    return min(pair.chosen, pair.rejected), max(pair.chosen, pair.rejected)


WRITERS: dict[str, Callable[[Content], list[dict[str, Any]]]] = {
    "trl": write_trl,
    "expert": write_expert,
    "label-studio": write_label_studio,
}
"""The formats without provenance. What they cannot hold is left out, and counted by the exporter."""
