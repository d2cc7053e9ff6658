"""The `mcpServers` file of MCP clients, with the owner's settings for training."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator, Mapping
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from dotenv import dotenv_values
from pydantic import AliasChoices, BaseModel, ConfigDict, Field, ValidationError

from symphony_fl.tools.functions import describe_validation
from symphony_fl.tools.tool import ToolkitError

MAX_FILE_BYTES = 1 << 20
FOLDER = "EPISODE_DIR"  # the variable that names an instance's temporary folder
VARIABLE = re.compile(r"\$\{(?:env:)?([^{}]+?)(?::-([^{}]*))?\}")
_EDITOR_FOLDERS = (".vscode", ".cursor")  # in a workspace
_TRANSPORTS = ("", "stdio", "local", "http", "streamablehttp")
_STRING = r'("(?:[^"\\]|\\.)*+")'
_COMMENT = re.compile(_STRING + r"|//[^\n]*|/\*.*?(?:\*/|\Z)", re.DOTALL)
_LAST_COMMA = re.compile(_STRING + r"|,(?=\s*[}\]])")


class ServerSettings(BaseModel):
    """One server of the file. docs/mcp.md describes the keys."""

    model_config = ConfigDict(extra="allow", coerce_numbers_to_str=True)

    type: str = Field("", validation_alias=AliasChoices("type", "transport"))
    command: str = ""
    args: list[str] = Field([], repr=False)
    env: dict[str, str] = Field({}, repr=False)
    env_file: str = Field("", validation_alias="envFile")
    cwd: str = "."
    url: str = Field("", validation_alias=AliasChoices("url", "serverUrl", "httpUrl"), repr=False)
    headers: dict[str, str] = Field({}, repr=False)
    disabled: bool = False
    tools: list[str] = ["*"]
    allow: list[str] | None = None
    read_only: list[str] | None = None
    disposable: bool | None = None
    reset: str = ""
    fresh: bool = False
    files: str = ""

    def list_texts(self) -> list[str]:
        """Return the values that may hold variables."""
        return [self.command, self.cwd, self.url, *self.args, *self.env.values(), *self.headers.values()]

    @property
    def uses_folder(self) -> bool:
        """Whether the server is told of its temporary folder."""
        return any(f"${{{FOLDER}}}" in text for text in self.list_texts())


def expand_variables(text: str, folder: Path) -> str:
    """Replace `${NAME}`, `${env:NAME}` and `${NAME:-default}`. `folder` is the value of `FOLDER`."""
    values = {**os.environ, FOLDER: str(folder)}
    return VARIABLE.sub(lambda match: values.get(match[1]) or match[2] or "", text)


def read_json(path: Path) -> Any:
    """Read a JSON file, with the comments and trailing commas that editors allow. Raises ToolkitError."""
    try:
        with open(path, "rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
        if len(data) > MAX_FILE_BYTES:
            raise ToolkitError(f"--tools {path}: exceeds {MAX_FILE_BYTES:,} bytes; keep only the tools in it")
        text = data.decode(json.detect_encoding(data))
        for pattern in (_COMMENT, _LAST_COMMA):
            text = pattern.sub(lambda match: match[1] or "\n" * match[0].count("\n"), text)
        return json.loads(text)
    except OSError as error:
        raise ToolkitError(f"--tools {path}: {error.strerror}") from None
    except json.JSONDecodeError as error:
        raise ToolkitError(f"--tools {path}, line {error.lineno}: is not valid JSON: {error.msg}") from None
    except UnicodeError, RecursionError:
        raise ToolkitError(f"--tools {path}: cannot be read; save it as JSON in UTF-8") from None


def read_servers(path: Path) -> dict[str, ServerSettings]:
    """Return the enabled servers of a file by name. Raises ToolkitError, which quotes no value."""
    content = read_json(path)
    entries = content.get("mcpServers", content.get("servers")) if isinstance(content, dict) else None
    if not isinstance(entries, dict):
        raise ToolkitError(
            f'--tools {path}: must have the form {{"mcpServers": {{NAME: {{"command": ...}}}}}}, or list tool schemas'
        )
    variables = _list_editor_variables(path, content.get("inputs"))
    servers = {}
    for name, entry in entries.items():
        try:
            settings = ServerSettings.model_validate(_insert_variables(entry, variables))
        except ValidationError as error:
            raise ToolkitError(f"--tools {path}, server {name!r}: {describe_validation(error)}") from None
        if settings.disabled:
            continue
        if problem := next(_find_problems(settings, path.parent), ""):
            raise ToolkitError(f"--tools {path}, server {name!r}: {problem}")
        if settings.env_file:
            values = dotenv_values(path.parent / settings.env_file, encoding="utf-8-sig")
            settings.env = {key: one for key, one in values.items() if one is not None} | settings.env
        servers[name] = settings
    if not servers:
        raise ToolkitError(f"--tools {path}: has no enabled server")
    return servers


def _list_editor_variables(path: Path, inputs: Any) -> dict[str, str]:
    """Return the variables that VS Code and Cursor define for a file, with the defaults of its `inputs`."""
    folder = path.absolute().parent
    workspace = folder.parent if folder.name in _EDITOR_FOLDERS else folder
    defaults = {
        f"input:{one.get('id')}": str(one["default"])
        for one in (inputs if isinstance(inputs, list) else ())
        if isinstance(one, dict) and "default" in one
    }
    return defaults | {
        "workspaceFolder": str(workspace),
        "workspaceFolderBasename": workspace.name,
        "userHome": str(Path.home()),
        "pathSeparator": os.sep,
        "/": os.sep,
    }


def _insert_variables(value: Any, variables: Mapping[str, str]) -> Any:
    """Return a JSON value with these variables replaced in its texts."""
    if isinstance(value, dict):
        return {key: _insert_variables(one, variables) for key, one in value.items()}
    if isinstance(value, list):
        return [_insert_variables(one, variables) for one in value]
    if isinstance(value, str):
        return VARIABLE.sub(lambda match: variables.get(match[1], match[0]), value)
    return value


def _find_problems(settings: ServerSettings, folder: Path) -> Iterator[str]:
    """Yield the reasons why a server cannot be used as written."""
    for key in settings.model_extra or ():
        for known in get_close_matches(
            key.lower(), {*ServerSettings.model_fields, "envFile"} - {"env_file"}, 1, 0.8
        ):
            yield f"unknown key {key!r}; did you mean {known!r}?"
    if re.sub(r"[-_]", "", settings.type.lower()) not in _TRANSPORTS:
        yield f"the type {settings.type!r} is not supported; use stdio, or the server's Streamable HTTP address"
    if bool(settings.command) == bool(settings.url):
        yield 'needs either "command" or "url"'
    if settings.reset and settings.disposable is False:
        yield '"reset" erases the data, which is not "disposable"; remove one of them'
    if settings.url and settings.fresh:
        yield '"fresh" needs a "command"; for a running server, name a tool as "reset"'
    if settings.env_file and (settings.url or not (folder / settings.env_file).is_file()):
        yield '"envFile" needs a "command", and must name a file relative to this one'
    for key in ("args", "env", "files") if settings.url else ("headers",):
        if getattr(settings, key):
            yield f'"{key}" does not apply to this transport; remove it'
    if settings.files and not (folder / Path(settings.files).expanduser()).is_dir():
        yield '"files" must name a folder, relative to this file'
    if settings.files and not settings.uses_folder:
        yield f'"files" are copied to ${{{FOLDER}}}; name that in "args", "env" or "cwd"'
    for text in settings.list_texts():
        for match in VARIABLE.finditer(text):
            if match[1].startswith("input:"):
                yield f'{match[0]} has no default in "inputs"; replace it by an environment variable, as ${{env:NAME}}'
            elif match[1] not in (FOLDER, *os.environ) and match[2] is None:
                yield f"the environment variable {match[1]} is not set"
