"""The servers under which a merged model calls tools, for the export's notes and its model card."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path

from symphony_fl.config.options import Recipe
from symphony_fl.data.tool_calls import split_tools
from symphony_fl.learning.model.text_model import load_text_model
from symphony_fl.serving.exported import list_load_arguments
from symphony_fl.serving.ollama_route import GGUF, format_conversion
from symphony_fl.storage.folders import quote_path
from symphony_fl.tools.formats import choose_tool_format
from symphony_fl.tools.tool import ServerError, Signature, ToolkitError
from symphony_fl.tools.toolkit import load_toolkit

DEFINITIONS = "tools.json"


def has_tools(recipe: Recipe) -> bool:
    """Return whether a run's tools have a format, unlike those that are plain text in its rows."""
    return "env" in list_load_arguments(recipe) or recipe.tasks.tool_format != "text"


def has_native_tools(recipe: Recipe) -> bool:
    """Return whether a run has tools in the format of its model's chat template."""
    if "env" not in list_load_arguments(recipe) and recipe.tasks.tool_format != "native":
        return False
    tokenizer = load_text_model(recipe.model.name, recipe.model.revision).tokenizer
    return choose_tool_format(tokenizer, recipe.tasks.thinking).is_native


def list_trained_tools(recipe: Recipe, report: Callable[[str], None]) -> list[Signature]:
    """Return a run's own tools as training showed them in a native format. `report` warns if they do not load."""
    if not has_native_tools(recipe):
        return []
    tools = split_tools(recipe.tasks.system)[1]
    for rows in recipe.tasks.rows:
        if not rows.env and not rows.tools:
            continue
        try:
            toolkit = load_toolkit(rows.env, tuple(rows.tools), is_plain=rows.episodes == "plain")
        except (ToolkitError, ServerError) as error:
            report(
                f"warning: the export lacks the tools' definitions, so its prompts may not be the trained ones: {error}"
            )
            continue
        with closing(toolkit):
            tools += [tool for offered in toolkit.signatures.values() for tool in offered]
    return [tool for index, tool in enumerate(tools) if tool not in tools[:index]]


def write_definitions(tools: Sequence[Signature], folder: Path) -> None:
    """Write the value of a request's `tools` that gives the trained prompt."""
    sent = [{"type": "function", "function": tool} for tool in tools]
    (folder / DEFINITIONS).write_text(json.dumps(sent, ensure_ascii=False, indent=2), encoding="utf-8")


def list_tool_notes(recipe: Recipe, folder: Path) -> list[str]:
    """Return notes on serving the merged model in `folder` to clients with tools."""
    if has_native_tools(recipe):
        return ["note: serve it to OpenAI clients with tools by:", *_list_commands(recipe, folder)]
    if has_tools(recipe):
        return [
            "warning: other servers cannot read calls in Symphony-FL's short format; for OpenAI clients, serve the "
            "run with `symphony gateway`"
        ]
    return []


def describe_tool_serving(recipe: Recipe, tools: Sequence[Signature]) -> str:
    """Return a merged model's card section on llama.cpp; empty unless the run has tools in a native format."""
    if not has_native_tools(recipe):
        return ""
    commands = "\n".join(_list_commands(recipe, Path()))
    paragraphs = [
        "\n## With OpenAI clients",
        "The model calls tools in its chat template's own format. Clients send `tools` and execute the calls.",
        f"```bash\n{commands}\n```",
    ]
    if tools:
        paragraphs.append(f"`{DEFINITIONS}` has the definitions on which the model was trained.")
    if system := split_tools(recipe.tasks.system)[0]:
        paragraphs.append(f"Send the run's system message: `{system!r}`.")
    paragraphs += [
        f"Write each request as `{rows.template!r}`." for rows in recipe.tasks.rows if rows.template
    ]
    return "\n\n".join(paragraphs) + "\n"


def _list_commands(recipe: Recipe, folder: Path) -> list[str]:
    reasoning = "on" if recipe.tasks.thinking else "off"
    server = f"llama-server -m {quote_path(folder / GGUF)} --jinja --temp 0 --reasoning {reasoning}"
    return [format_conversion(folder), server]
