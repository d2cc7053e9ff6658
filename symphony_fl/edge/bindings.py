"""Parsing and storage of a device's data bindings (`bindings.json` in its folder)."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Sequence
from dataclasses import asdict, replace
from importlib.util import find_spec
from pathlib import Path

from pydantic import TypeAdapter

from symphony_fl.config.bindings import Bindings
from symphony_fl.config.paths import (
    find_module_file,
    is_postgres_url,
    parse_reward_code,
    parse_reward_model,
    resolve_data_path,
    resolve_reward_path,
    resolve_tools_path,
    resolve_writer,
)
from symphony_fl.storage.folders import is_json_file, read_file, write_atomically
from symphony_fl.storage.private import EdgeError

BINDINGS_FILE = "bindings.json"
BINDING_OPTIONS = tuple("data test reward unlabelled questions writer env tools public prompt answer".split())
"""The options of `symphony up` that take `NAME=VALUE`, in the order of `parse_bindings`."""


def parse_bindings(
    data: Sequence[str],
    test: Sequence[str],
    rewards: Sequence[str],
    unlabelled: Sequence[str] = (),
    questions: Sequence[str] = (),
    writer: Sequence[str] = (),
    env: Sequence[str] = (),
    tools: Sequence[str] = (),
    public: Sequence[str] = (),
    prompt: Sequence[str] = (),
    answer: Sequence[str] = (),
    *,
    labels: Sequence[str] = (),
) -> Bindings:
    """Parse the `NAME=VALUE` options of `symphony up` that give a skill local data, code or a writer model.

    Each argument holds the values of one option. Paths are resolved against the working directory.
    `labels` are `FROM=TO` pairs for the only dataset.

    Raises
    ------
    EdgeError
        A value is malformed or repeated, or its file does not exist.
    """
    functions: dict[str, list[str]] = {}
    for name, entry in _split_entries("--reward", rewards, "FILE.py:FUNCTION"):
        resolved = resolve_reward_path(entry, Path.cwd())
        if (model := parse_reward_model(resolved)) is not None and model[0]:
            if os.path.isabs(model[0]) and not os.path.isdir(model[0]):
                raise EdgeError(f"--reward {name}={entry}: no such folder")
        elif (function := parse_reward_code(resolved)) is None:
            raise EdgeError(
                f"--reward {name}={entry}: must be NAME=FILE.py:FUNCTION, NAME=MODULE:FUNCTION or "
                "NAME=model:MODEL[:LABEL]"
            )
        elif not _has_code(function[0]):
            raise EdgeError(f"--reward {name}={entry}: no such file or module")
        functions.setdefault(name, []).append(resolved)
    writers = {
        name: resolve_writer(value, Path.cwd()) for name, value in _split_entries("--writer", writer, "MODEL")
    }
    if len(writers) < len(writer):
        raise EdgeError("--writer: given twice for one name")
    environments = _parse_code("--env", env, "FILE.py:CLASS")
    if any(len(entries) > 1 for entries in environments.values()):
        raise EdgeError("--env: given twice for one name; put several environments in one dict")
    code = {name: entry for name, (entry,) in environments.items()}, _parse_code("--tools", tools, "FILE.py")
    files = _parse_paths("--unlabelled", unlabelled), _parse_paths("--questions", questions)
    private = _parse_paths("--data", data)
    shared = _parse_paths("--public", public)
    if both := private.keys() & shared.keys():
        raise EdgeError(f"--public and --data both name the rows of {min(both)!r}; give one of them")
    bindings = Bindings(
        private | shared, _parse_paths("--test", test), functions, *files, writers, *code, shared
    )
    return _add_names(bindings, prompt, answer, labels)


def _add_names(
    bindings: Bindings, prompt: Sequence[str], answer: Sequence[str], labels: Sequence[str]
) -> Bindings:
    """Return the bindings with the owner's names of columns and labels. Raises EdgeError."""
    prompts: dict[str, list[str]] = {}
    for name, column in _split_entries("--prompt", prompt, "COLUMN"):
        prompts.setdefault(name, []).append(column)
    answers = dict(_split_entries("--answer", answer, "COLUMN"))
    if len(answers) < len(answer):
        raise EdgeError("--answer: given twice for one name")
    if unbound := (prompts.keys() | answers.keys()) - bindings.data.keys():
        raise EdgeError(f"--prompt and --answer: need --data for {min(unbound)!r}")
    if labels and len(bindings.data) != 1:
        raise EdgeError("--label: needs exactly one --data, whose labels it maps")
    label_map = {name: list(labels) for name in bindings.data if labels}
    return replace(bindings, prompt=prompts, answer=answers, label_map=label_map)


def lacks_name(entry: str) -> bool:
    """Return whether an option's value is a plain path or function, instead of `NAME=VALUE`."""
    name, equals, _ = entry.partition("=")
    return not (equals and name.isidentifier())


def parse_skill_bindings(
    options: Sequence[Sequence[str]], skill: str, labels: Sequence[str] = ()
) -> Bindings:
    """Call `parse_bindings` with these arguments, in which a value without a name belongs to `skill`."""
    try:
        return parse_bindings(
            *([f"{skill}={one}" if lacks_name(one) else one for one in values] for values in options),
            labels=labels,
        )
    except EdgeError as error:
        raise EdgeError(str(error).replace(f" {skill}=", " ", 1)) from None


def write_bindings(device: Path, bindings: Bindings) -> None:
    """Save the owner's data paths, rewards and writer models in a device's folder, replacing the earlier ones."""
    write_atomically(device / BINDINGS_FILE, json.dumps(asdict(bindings), indent=1).encode())


def read_bindings(device: Path) -> Bindings:
    """Load the data paths, rewards and writer models given to the last `symphony up`; empty if none were saved.

    Raises EdgeError if the file is unreadable.
    """
    path = device / BINDINGS_FILE
    if not os.path.lexists(path):
        return Bindings()
    try:
        return TypeAdapter(Bindings).validate_python(json.loads(read_file(path)))
    except OSError, ValueError:
        raise EdgeError(f"{path}: cannot be read; run `symphony up` again to rewrite it") from None


def _parse_code(option: str, entries: Sequence[str], form: str) -> dict[str, list[str]]:
    """Parse `NAME=SOURCE[:MEMBER]` values into entries with absolute paths. Raises EdgeError for missing code."""
    code: dict[str, list[str]] = {}
    for name, entry in _split_entries(option, entries, form):
        resolved = resolve_tools_path(entry, Path.cwd())
        parsed = parse_reward_code(resolved if ":" in resolved or ":" in form else f"{resolved}:_")
        if option == "--tools" and is_json_file(resolved):
            if not os.path.isfile(resolved):
                raise EdgeError(f"{option} {name}={entry}: no such file")
        elif parsed is None or not _has_code(parsed[0]):
            raise EdgeError(f"{option} {name}={entry}: must be {form}, with a file or module that exists")
        code.setdefault(name, []).append(resolved)
    return code


def _has_code(source: str) -> bool:
    """Return whether a reward's file or package exists, without running it."""
    if source.endswith(".py"):
        return os.path.isfile(source)
    if os.path.dirname(source):
        return find_module_file(source, Path.cwd()) is not None
    return find_spec(source.partition(".")[0]) is not None


def _parse_paths(option: str, entries: Sequence[str]) -> dict[str, str]:
    """Parse `NAME=PATH` values into absolute paths by name. Raises EdgeError for a repeated name or a missing path."""
    paths: dict[str, str] = {}
    for name, value in _split_entries(option, entries, "PATH"):
        if name in paths:
            raise EdgeError(f"{option} {name}: given twice; put several files in one folder")
        if not (os.path.exists(value) or (option == "--data" and is_postgres_url(value))):
            raise EdgeError(f"{option} {name}={value}: no such file or folder")
        paths[name] = resolve_data_path(value, Path.cwd())
    return paths


def _split_entries(option: str, entries: Sequence[str], form: str) -> Iterator[tuple[str, str]]:
    """Yield (name, value) of each `NAME=VALUE`, with `~` expanded.

    Raises EdgeError for a malformed one, naming `option` and the expected `form` of the value.
    """
    for entry in entries:
        name, _, value = entry.partition("=")
        if not name.isidentifier() or not value:
            raise EdgeError(
                f"{option} {entry}: must be NAME={form}, with a name from the recipe's tasks.rows"
            )
        yield name, os.path.expanduser(value)
