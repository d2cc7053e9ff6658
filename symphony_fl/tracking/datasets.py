"""Names and digests of a run's datasets, and the digest of the task that it is evaluated on."""

from __future__ import annotations

import hashlib
import json
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from symphony_fl.config.options import Recipe
from symphony_fl.config.rows import RowsOptions
from symphony_fl.data.errors import DataError
from symphony_fl.data.tables import stream_table

DIGEST_CHARACTERS = 16


class Dataset(NamedTuple):
    """A file, folder or hub dataset. `context` is training or testing, as in MLflow."""

    name: str
    digest: str
    source: str
    context: str


def list_datasets(recipe: Recipe) -> list[Dataset]:
    """Return the datasets of `tasks.rows` that this machine can read. Those of devices are private."""
    datasets = []
    for rows in recipe.tasks.rows:
        training = [*(rows.files or [rows.source]), rows.unlabelled, rows.questions]
        if recipe.privacy.epsilon:
            training = []
        for source, split, context in (
            *((source, rows.split, "training") for source in training),
            (rows.test, rows.test_split, "testing"),
        ):
            if source and (digest := _hash_data(recipe, rows, source, split)):
                name = Path(source).name if Path(source).is_absolute() else source
                datasets.append(Dataset(name, digest, source, context))
    return datasets


def hash_task(recipe: Recipe) -> str:
    """Return a digest of the skills, the evaluated data and its scoring. Runs with equal digests are comparable."""
    tasks = recipe.tasks
    row_skills = {rows.name for rows in tasks.rows}
    parts = [
        sorted(set(tasks.skills) - row_skills),
        sorted(tasks.tests),
        sorted(_describe_rows(recipe, rows) for rows in tasks.rows),
    ]
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()[:DIGEST_CHARACTERS]


def hash_source(source: str, split: str, config: str) -> str:
    """Return the SHA-256 prefix of a file, of a folder's files or of a hub dataset's rows; empty if unreadable.

    A folder's path must be absolute, as in a loaded recipe, and its hidden files are ignored.
    """
    path = Path(source).expanduser()
    try:
        if path.is_file():
            return _hash_file(path)[:DIGEST_CHARACTERS]
        if not path.is_absolute():
            return _hash_hub_rows(source, split, config)
        names = sorted(file.relative_to(path) for file in path.rglob("*") if file.is_file())
        files = [
            (str(name), _hash_file(path / name))
            for name in names
            if not any(part[0] == "." for part in name.parts)
        ]
    except OSError, DataError:
        return ""
    return hashlib.sha256(json.dumps(files).encode()).hexdigest()[:DIGEST_CHARACTERS] if files else ""


def _hash_data(recipe: Recipe, rows: RowsOptions, source: str, split: str) -> str:
    """Return `hash_source`, unless that would cover protected rows: a digest would confirm a guess of them."""
    if not recipe.privacy.epsilon:
        return hash_source(source, split, rows.config)
    if source != rows.test:
        return ""
    if not any(Path(training).is_relative_to(source) for training in (rows.source, *rows.files)):
        return hash_source(source, split, rows.config)
    try:  # one folder or workbook holds both splits
        return _hash_rows(source, split, rows.config)
    except DataError:
        return ""


def _describe_rows(recipe: Recipe, rows: RowsOptions) -> str:
    """Return a JSON text that identifies a dataset's evaluated content, split, answer column and scoring.

    The skill's name stands in for data that this machine cannot read.
    """
    sources, split = (
        ([rows.test], rows.test_split) if rows.test else (rows.files or [rows.source], rows.split)
    )
    digests = sorted(source and _hash_data(recipe, rows, source, split) for source in sources)
    rewards = [Path(entry).name for entry in rows.rewards] if rows.metric == "reward" else []
    return json.dumps(
        [digests if all(digests) else rows.name, split, rows.config, rows.answer, rows.metric, rewards]
    )


def _hash_file(file: Path) -> str:
    """Return the full SHA-256 of the file's contents, in hex."""
    with file.open("rb") as stream:
        return hashlib.file_digest(stream, "sha256").hexdigest()


@lru_cache(maxsize=16)
def _hash_hub_rows(name: str, split: str, config: str) -> str:
    """Read a split of the Hugging Face dataset `name`, and return a shortened SHA-256 of its rows. Cached."""
    return _hash_rows(name, split, config)


def _hash_rows(name: str, split: str, config: str) -> str:
    """Return a shortened SHA-256 of the rows of a source's split."""
    digest = hashlib.sha256()
    for part in stream_table(name, [], split=split, config=config):
        for _, row in part.records:
            digest.update(json.dumps(row, default=str).encode())
    return digest.hexdigest()[:DIGEST_CHARACTERS]
