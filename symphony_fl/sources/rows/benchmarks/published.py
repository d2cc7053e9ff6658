"""Conversion of published dataset files into a folder of rows for `tasks.sources`.

    gsm8k      openai/grade-school-math: data/train.jsonl; the hub's openai/gsm8k: main/train-00000-of-00001.parquet
    nq         nq_open/NQ-open.train.jsonl; the hub's google-research-datasets/nq_open
    hotpotqa   hotpot_train_v1.1.json, hotpot_dev_distractor_v1.json; the hub's hotpotqa/hotpot_qa: distractor/

Rows are checked one by one (`loaders.py`), and a question that was there before is left out. Spider and BIRD:
``sql/published.py``.
"""

from __future__ import annotations

import hashlib
import json
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from symphony_fl.learning.skills.base import SkillError
from symphony_fl.learning.skills.datasets.prepared import Split, described
from symphony_fl.sources.rows.benchmarks.loaders import FORMATS, Row, read_file, right_rows


@dataclass(frozen=True)
class Published:
    """Where the splits of a data set are: the first of the patterns that matches a file counts."""

    format: str
    splits: Mapping[str, tuple[str, ...]]
    as_on_the_hub: Callable[[Any], Any] = lambda row: row


def _convert_hotpot_row(row: Any) -> Any:
    """Convert the authors' [title, sentences] pairs to the hub's two lists."""
    if not isinstance(row, dict) or not isinstance(row.get("context"), list):
        return row
    facts = row.get("supporting_facts") or []
    context = row["context"]
    try:
        return {
            "id": row.get("_id"),
            **{field: row[field] for field in ("question", "answer", "type", "level")},
            "supporting_facts": {
                "title": [title for title, _ in facts],
                "sent_id": [sentence_id for _, sentence_id in facts],
            },
            "context": {"title": [title for title, _ in context], "sentences": [text for _, text in context]},
        }
    except KeyError, TypeError, ValueError:  # the format's check reports the error
        return row


def _list_hub_patterns(split: str, folder: str) -> tuple[str, ...]:
    """Return the glob patterns of a split's Parquet files in a hub download whose configuration is `folder`."""
    return (f"{folder}/{split}-*-of-*.parquet", f"{split}-*-of-*.parquet", f"{split}.parquet")


PUBLISHED: dict[str, Published] = {
    "gsm8k": Published(
        "gsm8k",
        {
            split: (
                *(f"{folder}{split}.jsonl" for folder in ("", "data/", "grade_school_math/data/")),
                *_list_hub_patterns(split, "main"),
            )
            for split in ("train", "test")
        },
    ),
    "nq": Published(
        "nq_open",
        {
            "train": (
                "NQ-open.train.jsonl",
                "nq_open/NQ-open.train.jsonl",
                *_list_hub_patterns("train", "nq_open"),
            ),
            "validation": (
                "NQ-open.dev.jsonl",
                "nq_open/NQ-open.dev.jsonl",
                *_list_hub_patterns("validation", "nq_open"),
                "NQ-open.efficientqa.dev.1.1.jsonl",
            ),
        },
    ),
    "hotpotqa": Published(
        "hotpotqa",
        {
            "train": ("hotpot_train_v1.1.json", *_list_hub_patterns("train", "distractor")),
            "validation": ("hotpot_dev_distractor_v1.json", *_list_hub_patterns("validation", "distractor")),
        },
        _convert_hotpot_row,
    ),
}


def prepare(name: str, source: Path, folder: Path, most: int) -> dict[str, Split]:
    """Convert each split of the benchmark ``name`` in ``source`` to JSONL in ``folder``, and return their manifests.

    Malformed and duplicate rows are dropped, and ``most`` caps the rows per split (0: all). A single file is taken as
    the test split.

    Raises
    ------
    SkillError
        No split is there, or its rows are not of the data set's format.
    """
    data = PUBLISHED[name]
    prepared = {}
    splits = {split: matching(source, patterns) for split, patterns in data.splits.items()}
    for split, files in ({"test": [source]} if source.is_file() else splits).items():
        if not files:
            continue
        where = ", ".join(file.name for file in files)
        rows = [data.as_on_the_hub(row) for file in files for row in read_file(file)]
        valid, errors = right_rows(rows, where, FORMATS[data.format])
        left_out = Counter({"malformed": len(errors)})
        unique = _drop_duplicates(valid)
        left_out["duplicate"] = len(valid) - len(unique)
        chosen = some(unique, most, lambda row: str(row["question"]))
        left_out["beyond --most"] = len(unique) - len(chosen)
        with (folder / f"{split}.jsonl").open("w", encoding="utf-8") as file:
            file.writelines(
                json.dumps(_select_fields(row, data.format), ensure_ascii=False) + "\n" for row in chosen
            )
        prepared[split] = Split(len(chosen), +left_out, described(folder, [f"{split}.jsonl"]))
    if not prepared:
        expected = ", ".join(patterns[0] for patterns in data.splits.values())
        raise SkillError(f"folder {source}: no files of {name} in it; expected {expected}")
    return prepared


def matching(source: Path, patterns: Sequence[str]) -> list[Path]:
    """Return the files of the first pattern that matches any."""
    return next((files for pattern in patterns if (files := sorted(source.glob(pattern)))), [])


def some(rows: Sequence[Row], most: int, text: Callable[[Row], str]) -> list[Row]:
    """Select the ``most`` rows with the lowest hash of their text, and any that tie, in order; 0 selects all."""
    if not most or len(rows) <= most:
        return list(rows)
    digests = [hashlib.sha256(text(row).encode("utf-8", "replace")).digest() for row in rows]
    last = sorted(digests)[most - 1]
    return [row for row, digest in zip(rows, digests, strict=True) if digest <= last]


def _drop_duplicates(rows: Sequence[Row]) -> list[Row]:
    """Keep the first row for each question and context."""
    return list({json.dumps([row["question"], row.get("context")]): row for row in reversed(rows)}.values())[
        ::-1
    ]


def _select_fields(row: Row, format: str) -> Row:
    """Return a row with only the fields that its dataset format defines."""
    return {field: row[field] for field in FORMATS[format].fields}
