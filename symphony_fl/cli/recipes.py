"""Commands about recipes: `recipes` and `options`."""

from __future__ import annotations

import json
import shutil
import textwrap
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated

import typer

from symphony_fl.cli.arguments import Settings, complete_key, complete_recipe

if TYPE_CHECKING:
    from symphony_fl.config.reference import Key

PURPOSES = {
    "First runs, offline": "default smoke selfplay given_tasks curriculum",
    "Pretrained models on a CPU": "smollm2 selfplay_smollm2 trl qlora demo",
    "The paper's models and benchmarks": "tinyllama phi2 mistral7b gsm8k nq hotpotqa text2sql",
    "Exchanges": "epidemic scalable gossip choco sparta specialists",
    "Baselines": "fedavg isolated isolated_selfplay centralized_selfplay sync_centralized "
    "async1_centralized async2_full",
    "Devices and asynchrony": "autonomous async_gossip async2_decentralized hetero",
    "Requests and feedback": "society feedback reward_model",
}
"""The bundled recipes by purpose."""
_CORRECTIONS = {
    "people's taste": "simulated raters' preferences",
    " from preferences (DPO)": " (DPO)",
    "The default job": "given_tasks",
    "shipped rows": "bundled, model-written rows",
}
"""Replacements in the displayed descriptions. The stored ones are part of the recipes' digests."""


def recipes(
    settings: Settings = None,
    show: Annotated[
        str | None,
        typer.Option(
            "--show",
            metavar="RECIPE",
            help="Print the resolved recipe and its digest.",
            autocompletion=complete_recipe,
        ),
    ] = None,
) -> int:
    """List the bundled recipes by purpose, or show one in full."""
    from symphony_fl.config.recipe import load_recipe, recipe_names

    if show is not None:
        print(_dump_resolved(show, settings or ()), end="")
        return 0
    if settings:
        raise typer.BadParameter("needs --show RECIPE", param_hint=settings[0])
    names = recipe_names()
    grouped = {purpose: text.split() for purpose, text in PURPOSES.items()}
    grouped["Other"] = [name for name in names if not any(name in group for group in grouped.values())]
    for purpose, group in grouped.items():
        lines = [f"{name:24} {_describe(load_recipe(name).description)}" for name in group]
        if lines:
            print(f"{purpose}:", *lines, sep="\n", end="\n\n")
    print("For your own model and data, use: symphony train")
    return 0


def _describe(description: str) -> str:
    """Return a bundled recipe's description with `_CORRECTIONS`."""
    for stored, shown in _CORRECTIONS.items():
        description = description.replace(stored, shown)
    return description


def options(
    pattern: Annotated[
        str,
        typer.Argument(
            metavar="PATTERN",
            help="Part of a key, or a pattern such as 'exchange.*.eta' (default: all).",
            show_default=False,
            autocompletion=complete_key,
        ),
    ] = "",
    as_json: Annotated[bool, typer.Option("--json", help="Print JSON.")] = False,
    as_markdown: Annotated[bool, typer.Option("--markdown", help="Print Markdown.")] = False,
    schema: Annotated[
        bool, typer.Option("--schema", help="Print the JSON Schema of recipe files. Takes no PATTERN.")
    ] = False,
) -> int:
    """List recipe options with their types, defaults and descriptions."""
    from symphony_fl.config.options import Recipe
    from symphony_fl.config.recipe import RecipeError
    from symphony_fl.config.reference import json_schema, keys, markdown, matching, plain

    if as_json + as_markdown + schema > 1:
        raise typer.BadParameter("pass only one of these options", param_hint="--json, --markdown, --schema")
    if schema and pattern:
        raise typer.BadParameter("takes no PATTERN", param_hint="--schema")
    try:
        matches = matching(keys(Recipe), pattern.removesuffix("="))
    except LookupError as error:
        raise RecipeError(str(error.args[0])) from None
    if schema:
        print(json.dumps(json_schema(Recipe), indent=2))
    elif as_json:
        print(json.dumps({"keys": plain(matches)}, indent=2))
    else:
        print(markdown(matches) if as_markdown else _format_listing(matches), end="")
    return 0


def _dump_resolved(name: str, settings: Sequence[str]) -> str:
    """Return the resolved recipe as YAML that loads back to it, with its digest as a comment."""
    from symphony_fl.config.recipe import dump_yaml, load_recipe

    recipe = load_recipe(name, settings)
    text = dump_yaml(recipe.to_saved_values())
    return f"# digest {recipe.digest}\n{text}"


def _format_listing(matches: Sequence[Key]) -> str:
    """Format the keys for a terminal."""
    from symphony_fl.config.reference import sections

    width = min(shutil.get_terminal_size().columns, 120)
    lines: list[str] = []
    for section, inside in sections(matches).items():
        about = f"{section}: {inside[0].about}" if inside[0].about else section
        lines += [*([""] if lines else []), *textwrap.wrap(about, width, subsequent_indent="  ")]
        for key in inside:
            lines += _entry(key, width)
    return "\n".join(lines) + "\n"


def _entry(key: Key, width: int) -> list[str]:
    """Return the lines that list one recipe key, wrapped to `width`: its values, default, meaning and components."""
    default = f"; default {key.default}" if key.default else "; default empty"
    head = f"{key.title} = {key.admits}{default}"
    lines = textwrap.wrap(head, width, initial_indent="  ", subsequent_indent="        ")
    lines += textwrap.wrap(key.meaning, width, initial_indent="      ", subsequent_indent="      ")
    longest = max((len(item.name) for item in key.components), default=0)
    for item in key.components:
        indent = " " * (10 + longest)
        lines += textwrap.wrap(
            f"{item.name:{longest}}  {item.meaning}",
            width,
            initial_indent=" " * 8,
            subsequent_indent=indent,
            break_on_hyphens=False,
        )
    return lines
