"""Conversion of published benchmarks, and the recipe overrides of `symphony run --data`."""

from __future__ import annotations

import json
import tempfile
from collections.abc import Sequence
from pathlib import Path

from symphony_fl.data.tables import HUB_NAME
from symphony_fl.learning.skills.base import SkillError
from symphony_fl.learning.skills.datasets.prepared import Split, write_splits
from symphony_fl.sources.databases.benchmarks import published as published_sql
from symphony_fl.sources.rows.benchmarks import published

HELD_OUT = 200
SQL_SKILL = "spider_sample"


def convert_benchmark(name: str, source: Path, folder: Path, most: int = 0) -> dict[str, Split]:
    """Validate a benchmark's published files in `source`, write them atomically to `folder`, and return the splits.

    `most` caps the rows per split (0: all). Raises `SkillError`.
    """
    prepare = published_sql.prepare if name in published_sql.PUBLISHED else published.prepare
    folder.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=f".{folder.name}-", dir=folder.parent) as temporary:
        splits = prepare(name, source, Path(temporary), most)
        write_splits(Path(temporary), splits)
        Path(temporary).rename(folder)
    return splits


def describe_split(name: str, split: Split) -> str:
    """Return a line with the numbers of usable and unusable rows."""
    left_out = ", ".join(f"{count:,} {reason}" for reason, count in split.left_out.items())
    return f"{name}: {split.rows:,} rows" + (f"; skipped: {left_out}" if left_out else "")


def select_benchmark_data(skills: Sequence[str], data: str, cache: Path) -> tuple[list[str], list[str]]:
    """Return the recipe overrides that run a benchmark on `data`, and notes for the user.

    `data` is a hub name, a folder of published files, or one file of test rows. Local files are converted into `cache`.
    Raises `SkillError` unless `skills` is one supported benchmark and `data` has the splits that it needs.
    """
    is_sql = list(skills) in (["text2sql"], [SQL_SKILL])
    if not is_sql and (len(skills) != 1 or skills[0] not in published.PUBLISHED):
        raise SkillError(
            "needs one of the recipes gsm8k, nq, hotpotqa and text2sql; for your own data, use `symphony train`"
        )
    skill = SQL_SKILL if is_sql else skills[0]
    source = Path(data).expanduser().resolve()
    notes = []
    held_out = HELD_OUT
    if source.exists():
        name = skill if not is_sql else "spider" if (source / "tables.json").exists() else "bird"
        folder, splits = _cache_benchmark(name, source, cache)
        entries = {key: f"{skill}={folder}:{key}@{split.digest}" for key, split in splits.items()}
        notes = [describe_split(*item) for item in splits.items()]
        held_out = min(
            held_out, min((splits[key].rows for key in splits if key != "train"), default=held_out)
        )
    elif HUB_NAME.fullmatch(data) and not is_sql:
        entries = {key: f"{skill}={data}:{key}" for key in published.PUBLISHED[skill].splits}
    else:
        raise SkillError(f"{source}: no such file or folder")
    train = entries.pop("train", "")
    if not entries or (is_sql and not train):
        raise SkillError(
            f"{source} has only one split; add the other, or convert it with `symphony data` to hold out a tenth"
        )
    overrides = [
        f"tasks.tests={json.dumps([*entries.values()], ensure_ascii=False)}",
        f"tasks.held_out={held_out}",
    ]
    if train:
        overrides.append(f"tasks.sources={json.dumps([train], ensure_ascii=False)}")
    else:
        notes.append("no training split: selfplay=none would train on the bundled samples")
    if is_sql:
        overrides += [f"tasks.skills=[{skill}]", "selfplay=none"]
        notes.append("training on the published questions; self-play needs generated tables")
    return overrides, notes


def _cache_benchmark(name: str, source: Path, cache: Path) -> tuple[Path, dict[str, Split]]:
    """Convert `source` into a folder named by its content, so that runs on the same rows are comparable."""
    cache.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".", dir=cache) as temporary:
        splits = convert_benchmark(name, source, Path(temporary) / name)
        folder = cache / "-".join([name, *(split.digest for split in splits.values())])
        try:
            (Path(temporary) / name).rename(folder)
        except OSError:
            if not folder.is_dir():
                raise
    return folder, splits
