"""Resolution of relative paths in `tasks.rows`. The processes of a run have different working directories."""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import yaml

from symphony_fl.config.rows import is_model_writer
from symphony_fl.environment import DATABASE_PASSWORD, PASSWORD_PARAMETER
from symphony_fl.storage.folders import is_json_file

_REWARD_MODEL = "model:"
_HUB_NAME = re.compile(r"\w[\w.-]*/\w[\w.-]*")
_DATA_FILE = re.compile(
    r"\.(csv|tsv|txt|xls[xm]?|jsonl?|ndjson|parquet|arrow|gz|bz2|xz|zst|zip|md|html?|pdf|sqlite3?|db3?)$",
    re.I,
)


def is_postgres_url(source: str) -> bool:
    """Return whether a source is a PostgreSQL URL, also in SQLAlchemy's form."""
    return bool(re.match(r"postgres(ql)?(\+\w+)?://", source, re.IGNORECASE))


def take_password(url: str) -> str:
    """Return a URL without its passwords, which move to the environment of this process and its children."""
    passwords = {name.lower(): value for name, value in PASSWORD_PARAMETER.findall(url)}
    url = re.sub(r"(?<=[?&])&+", "", PASSWORD_PARAMETER.sub("", url)).rstrip("?&") if passwords else url
    if match := DATABASE_PASSWORD.search(url):
        url = f"{url[: match.end(1)]}@{url[match.end() :]}"
        passwords["password"] = match[2]
    for name, value in passwords.items():
        os.environ[name_password_variable(url, name)] = unquote(value).replace("\0", "")
    return url


def name_password_variable(url: str, parameter: str) -> str:
    """Return the environment variable of `take_password` for a URL's `password` or `sslpassword`."""
    return f"SYMPHONY_{parameter}_{hashlib.sha256(os.fsencode(url)).hexdigest()[:16]}".upper()


def resolve_data_path(source: str, folder: Path) -> str:
    """Return `source` as an absolute path, resolved against `folder`.

    An empty string, a path from `~` and a hub name that does not exist in `folder` are returned unchanged.
    A URL loses its password, so that no recipe holds one.
    """
    if "://" in source:
        return take_password(source)
    if not source or source.startswith("~") or "\0" in source:
        return source
    path = folder / source
    if _DATA_FILE.search(source):
        target = Path(os.path.realpath(path))
        return str(target if target.suffixes == path.suffixes else path)  # the suffix selects the reader
    if os.path.isabs(source) or (_HUB_NAME.fullmatch(source) and not os.path.exists(path)):
        return source
    return os.path.abspath(path)


def parse_reward_model(entry: str) -> tuple[str, str] | None:
    """Return the name and label of `model:NAME[:LABEL]`, or None for any other reward."""
    name, _, label = entry.removeprefix(_REWARD_MODEL).partition(":")
    return (name, label) if entry.startswith(_REWARD_MODEL) else None


def parse_reward_code(entry: str) -> tuple[str, str] | None:
    """Return the source and the name of `file.py:NAME` or `[FOLDER/]package.module:NAME`, or None for another form."""
    source, _, name = entry.rpartition(":")
    is_module = all(part.isidentifier() for part in os.path.basename(source).split("."))
    return (source, name) if name.isidentifier() and (source.endswith(".py") or is_module) else None


def find_module_file(source: str, folder: Path) -> Path | None:
    """Return the file of `[FOLDER/]package.module` below `folder`, if there is one."""
    parent, module = os.path.split(source)
    path = folder.joinpath(parent, *module.split("."))
    return next(filter(os.path.isfile, (path / "__init__.py", path.with_suffix(".py"))), None)


def resolve_reward_path(entry: str, folder: Path) -> str:
    """Resolve the path in a reward, `file.py:NAME`, `module:NAME` or `model:FOLDER[:LABEL]`, against `folder`.

    A module in `folder` takes precedence over an installed one. Installed modules, hub names and paths from `~` are
    returned unchanged.
    """
    if (model := parse_reward_model(entry)) is not None:
        name, label = model
        if name.startswith(".") or (name and os.path.isdir(folder / name)):
            name = os.path.abspath(folder / name)
        return f"{_REWARD_MODEL}{name}:{label}".removesuffix("" if label else ":")
    if (code := parse_reward_code(entry)) is None or entry.startswith("~"):
        return entry
    source, name = code
    if not source.endswith(".py"):
        if (file := find_module_file(source, folder)) is None:
            return entry
        if file == folder / f"{source}.py":  # not in a package
            source += ".py"
    return f"{os.path.abspath(folder / source)}:{name}"


def resolve_tools_path(entry: str, folder: Path) -> str:
    """Resolve the path in `file.json`, `file.py`, `module`, or the last two with `:NAME`, against `folder`."""
    if is_json_file(entry):
        return entry if entry.startswith("~") else os.path.abspath(folder / entry)
    return (
        resolve_reward_path(entry, folder) if ":" in entry else resolve_reward_path(f"{entry}:_", folder)[:-2]
    )


def resolve_writer(name: str, folder: Path) -> str:
    """Return a `tasks.rows.writer` as an absolute path if it names a model directory in `folder`, else unchanged."""
    is_folder = is_model_writer(name) and os.path.isdir(folder / name)
    return os.path.abspath(folder / name) if is_folder else name


def resolve_row_paths(values: Mapping[str, Any], folder: Path) -> None:
    """Resolve the paths under `tasks.rows` against `folder`, in place. Malformed values are left to validation."""
    tasks = values.get("tasks")
    if not isinstance(tasks, dict):
        return
    if isinstance(tasks.get("rows"), str):  # an override
        with suppress(yaml.YAMLError):
            tasks["rows"] = yaml.load(tasks["rows"], yaml.BaseLoader)
    for rows in tasks["rows"] if isinstance(tasks.get("rows"), list) else []:
        if not isinstance(rows, dict):
            continue
        for key in ("source", "test", "unlabelled", "questions"):
            if isinstance(rows.get(key), str):
                rows[key] = resolve_data_path(rows[key], folder)
        if isinstance(rows.get("writer"), str):
            rows["writer"] = resolve_writer(rows["writer"], folder)
        if isinstance(rows.get("env"), str):
            rows["env"] = resolve_reward_path(rows["env"], folder)
        lists = {"files": resolve_data_path, "rewards": resolve_reward_path, "tools": resolve_tools_path}
        for key, resolve in lists.items():
            if isinstance(rows.get(key), list):
                rows[key] = [resolve(item, folder) if isinstance(item, str) else item for item in rows[key]]
