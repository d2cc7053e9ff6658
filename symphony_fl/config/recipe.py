"""Recipes: one YAML file names everything of an experiment; nothing is read that is not declared in `options.py`.

A recipe is checked whole before any work starts: unknown keys (with "did you mean"), types, ranges and short
names. The result is a plain, typed `Recipe`; its digest is logged and checked by every agent. Configuration
objects stop at the edge: components take explicit arguments (see `build/`).

A file or override may refer to other keys and to the environment (`${oc.env:NAME}`): its author is the user
running it. The resolved recipe travels to every agent of the run, so it must not contain secrets. A received
recipe may not contain references, and OmegaConf never sees it (`received.py`).
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any

import yaml
from omegaconf import OmegaConf
from omegaconf.errors import GrammarParseError, InterpolationKeyError, OmegaConfBaseException
from pydantic import ValidationError

from symphony_fl.config.adapter_start import resolve_start
from symphony_fl.config.explain import did_you_mean, explain, idle_option
from symphony_fl.config.layers import Layer, ValueTypeError, merged, typed
from symphony_fl.config.options import Recipe
from symphony_fl.config.paths import resolve_row_paths
from symphony_fl.config.plugins import PluginError, activate, needed, resolve
from symphony_fl.config.received import NotPlainError, check_text, plugins_of, read_plain
from symphony_fl.errors import PublicError
from symphony_fl.storage.adapter_files import AdapterFileError
from symphony_fl.storage.cohort import read_cohort
from symphony_fl.stored.added_options import VERSION, fill_added_options
from symphony_fl.stored.recipes import is_stored_recipe, upgrade_recipe, upgrade_recipe_file

RECIPES_FOLDER = Path(__file__).resolve().parents[2] / "recipes"
_LEADING_ZERO = re.compile(r"[+-]?0[0-9_]+")
_LOADER = getattr(
    yaml, "CSafeLoader", yaml.SafeLoader
)  # the first is ten times faster, and not in every build


class RecipeError(PublicError, ValueError):
    """A recipe that cannot be run. The message names the field, its value and the allowed values."""


class LocalRecipeError(RecipeError):
    """A recipe error that mentions this machine's files or programs. Only `public` is sent over the network."""

    def __init__(self, message: str, public: str = "") -> None:
        super().__init__(message, public)


def recipe_names() -> list[str]:
    """Return the names of the bundled recipes."""
    return sorted(path.stem for path in RECIPES_FOLDER.glob("*.yaml"))


def load_recipe(name_or_path: str, overrides: Iterable[str] = (), *, common: Iterable[str] = ()) -> Recipe:
    """Load and validate the recipe of that name or file, applying `key=value` overrides last. Loads its plug-ins.

    `common` are overrides that hold for several recipes: they may be without effect in this one.

    Raises
    ------
    RecipeError
        Names the recipe, the field, its value and the allowed values. Constraints between fields are left to
        `build.checks.check_recipe`.
    """
    return _resolve(_load_layers(name_or_path, seen=()), name_or_path, overrides, common)


def build_recipe(values: Mapping[str, Any], overrides: Iterable[str]) -> Recipe:
    """Return the recipe of a file with these literal `values`, as `load_recipe` does. Errors name no file."""
    try:
        return _resolve([Layer(values, Path.cwd())], "train", overrides, ())
    except LocalRecipeError as error:
        raise LocalRecipeError(str(error).removeprefix("recipe 'train': ")) from None


def _resolve(
    files: list[Layer], name_or_path: str, overrides: Iterable[str], common: Iterable[str]
) -> Recipe:
    """Apply the overrides to the layers of a recipe's files."""
    shared = Layer(_parse_overrides(common), Path.cwd())
    layers = [*files, Layer(_parse_overrides(overrides), Path.cwd()), shared]
    try:
        plugins = _activate_plugins(layers)
    except PluginError as error:
        raise LocalRecipeError(f"recipe {name_or_path!r}: {error}") from None
    recipe = _build(layers, name_or_path, plugins)
    if _inherits_shared_reward(recipe, layers):
        layers = [*layers, Layer({"reward": "local"}, Path.cwd())]
        recipe = _build(layers, name_or_path, plugins)
    idle = idle_option(recipe.strategy, Recipe, [layer.values for layer in layers if layer is not shared])
    if idle is not None:
        raise LocalRecipeError(f"recipe {name_or_path!r}: {idle}")
    used = needed(_list_components(recipe))
    return _build(layers, name_or_path, list(dict.fromkeys([*plugins, *used]))) if used else recipe


def _inherits_shared_reward(recipe: Recipe, layers: Sequence[Layer]) -> bool:
    """Return whether a baseline has a shared reward only from the file that it changes. That ends with the exchange."""
    if recipe.reward.name != "shared" or "exchange" not in recipe.strategy.unread:
        return False
    last = next(layer for layer in reversed(layers) if layer.values.keys() & {"reward", "strategy"})
    return "reward" not in last.values


def escape_references(value: Any) -> Any:
    """Escape every `${` in a text, list or dict, so that a recipe file or override reads it literally."""
    if isinstance(value, dict):
        return {key: escape_references(item) for key, item in value.items()}
    if isinstance(value, list):
        return [escape_references(item) for item in value]
    return re.sub(r"(\\*)\$\{", r"\1\1\\${", value) if isinstance(value, str) else value


def load_run_of_adapter(folder: Path) -> Recipe | None:
    """Return the recipe of a run directory, or of the run that holds this adapter folder; None for other folders."""
    file = (folder.parents[2] if folder.match("agents/*/*") else folder) / "recipe.json"
    return load_recipe(str(file)).select_cohort(read_cohort(folder.parent) or 0) if file.is_file() else None


def dump_yaml(values: Mapping[str, Any]) -> str:
    """Return YAML from which `load_recipe` reads exactly `values`."""
    return OmegaConf.to_yaml(escape_references(dict(values)))


def check_run_folder(recipe: Recipe, folder: Path) -> None:
    """Raise RecipeError unless the run stored in `folder` has the settings of `recipe`."""
    path = folder / "recipe.json"
    if path.read_bytes() != recipe.to_json().encode() and load_recipe(str(path)).digest != recipe.digest:
        raise RecipeError(
            f"run-dir = {str(folder)!r}: contains a run of a different recipe; choose another directory"
        )


def check_common(recipes: Sequence[Recipe], common: Iterable[str]) -> None:
    """Raise RecipeError for a `key=value` override in `common` whose section no recipe's strategy reads."""
    strategies = [recipe.strategy for recipe in recipes]
    for override in common:
        section = override.partition("=")[0].partition(".")[0]
        if all(section in strategy.unread for strategy in strategies):
            names = " or ".join(sorted({repr(strategy.name) for strategy in strategies}))
            raise LocalRecipeError(f"{override}: has no effect under strategy {names}")


@lru_cache(maxsize=8)
def recipe_from_json(text: str, *, files: bool = False) -> Recipe:
    """Parse the complete, plain recipe that a server sent, and validate it like a file.

    `files` says whether its plug-ins may be loaded from files: where its author is this machine's user.

    The same text gives the same object, which is never changed. The cache is needed because every message to every
    agent carries the recipe, and checking it took 80 % of an agent's time without learning.

    Raises
    ------
    RecipeError
        Names the field and the allowed values, and quotes only the received text.
    """
    try:
        activate(plugins_of(text), files=files)
    except PluginError as error:
        raise LocalRecipeError(f"recipe received: {error}", error.public) from None
    return _read_plain(text, source="received")


def _read_plain(text: str, source: str) -> Recipe:
    """Parse a complete JSON recipe strictly. Raises RecipeError, with `source` as the recipe's name."""
    try:
        return read_plain(text, Recipe)
    except NotPlainError as error:
        raise RecipeError(f"recipe {source!r}: {error}") from None


def _load_layers(name_or_path: str, seen: tuple[Path, ...]) -> list[Layer]:
    """Return one layer per file in a recipe's `extends` chain, the base first.

    `seen` are the files that extend this one. Raises LocalRecipeError for a cycle or an unreadable file.
    """
    path = _find(name_or_path, beside=seen[-1].parent if seen else None)
    if path in seen:
        raise LocalRecipeError(f"recipe {path.name!r}: extends itself")
    if stored := _read_stored(path):
        return [stored]
    values = _read_file(path)
    parent = values.pop("extends", None)
    values.setdefault("name", path.stem)
    resolve_row_paths(values, path.parent)
    below = [] if parent is None else _load_layers(str(parent), (*seen, path))
    return [*below, Layer(values, path.parent, bundled=path.parent == RECIPES_FOLDER)]


def _read_stored(path: Path) -> Layer | None:
    """Return a run's `recipe.json` as a layer, without resolving `${...}`; None for any other file.

    Raises LocalRecipeError for a version that this release cannot read.
    """
    if path.suffix != ".json":
        return None
    try:
        values = json.loads(path.read_bytes())
    except OSError, ValueError, RecursionError:
        return None  # `_read_file` reports the error
    if not isinstance(values, dict) or "extends" in values:
        return None
    if not is_stored_recipe(values):
        return None
    try:
        values = upgrade_recipe(values)
    except ValueError as error:
        raise LocalRecipeError(f"recipe {str(path)!r}: {error}") from None
    version = values.pop("version")
    return Layer(values, path.parent, version)


def _read_file(path: Path) -> dict[str, Any]:
    """Return a YAML recipe's values with `${...}` resolved. Raises LocalRecipeError if unreadable or malformed."""
    try:
        text = path.read_text(encoding="utf-8")
        first_line = text.partition("\n")[0]
        node = yaml.compose(text, _LOADER)
        if not isinstance(node, yaml.MappingNode) or not node.value:
            raise LocalRecipeError(
                f"recipe {str(path)!r}: must be a mapping of keys to values, and not empty"
            )
        _reject_octal(node, path)
        if "${" in text:
            _escape_templates(node)
            text = yaml.serialize(node)
        values = OmegaConf.to_container(OmegaConf.create(text), resolve=True)
    except (OmegaConfBaseException, yaml.YAMLError, OSError, UnicodeDecodeError) as error:
        raise LocalRecipeError(f"recipe {str(path)!r}: {_format_error(error)}") from None
    assert isinstance(values, dict)
    try:
        return upgrade_recipe_file({str(key): value for key, value in values.items()}, first_line)
    except ValueError as error:
        raise LocalRecipeError(f"recipe {str(path)!r}: {error}") from None


def _escape_templates(node: yaml.Node, key: str = "") -> None:
    """Escape `${price}` in row templates, where it is a dollar sign and a column rather than a reference."""
    if isinstance(node, yaml.MappingNode):
        for name, value in node.value:
            _escape_templates(value, f"{key}.{name.value}")
    elif isinstance(node, yaml.SequenceNode):
        for item in node.value:
            _escape_templates(item, key)
    elif key == ".tasks.rows.template":
        node.value = re.sub(r"(?<!\\)\$\{", r"\\${", node.value)


def _reject_octal(node: yaml.Node | None, path: Path) -> None:
    """Reject numbers with leading zeros, because YAML reads 010 as 8."""
    if isinstance(node, yaml.ScalarNode):
        if node.style is None and _LEADING_ZERO.fullmatch(node.value):
            line = node.start_mark.line + 1
            raise LocalRecipeError(
                f"recipe {str(path)!r}: line {line}: {node.value}: must be a number without leading zeros, or text "
                "in quotes"
            )
    elif isinstance(node, yaml.SequenceNode):
        for item in node.value:
            _reject_octal(item, path)
    elif isinstance(node, yaml.MappingNode):
        for pair in node.value:
            for item in pair:
                _reject_octal(item, path)


def _find(name_or_path: str, beside: Path | None) -> Path:
    """Return the path of a bundled recipe, or of a file if the name has a slash or a YAML suffix.

    A relative path is tried in the folder given as the second argument, then in the working directory. Raises
    LocalRecipeError if there is no such recipe.
    """
    if name_or_path.endswith((".yaml", ".yml")) or "/" in name_or_path:
        path = Path(name_or_path).expanduser()
        candidates = [path] if beside is None or path.is_absolute() else [beside / path, path]
        for candidate in candidates:
            if candidate.is_file():
                return candidate.resolve()
        raise LocalRecipeError(f"recipe {name_or_path!r}: no such file")
    path = RECIPES_FOLDER / f"{name_or_path}.yaml"
    if not path.is_file():
        raise LocalRecipeError(
            f"recipe {name_or_path!r}: unknown{did_you_mean(name_or_path, recipe_names())}"
        )
    return path


def _parse_overrides(overrides: Iterable[str]) -> Mapping[str, Any]:
    """Parse `a.b=value` overrides into a tree of texts with resolved references. `typed` converts them later."""
    tree: dict[str, Any] = {}
    items = list(overrides)
    for item in items:
        key, equals, value = item.partition("=")
        parts = key.split(".")
        if not equals or not all(parts):
            raise LocalRecipeError(f"override {item!r}: must look like key=value")
        inner = tree
        for part in parts[:-1]:
            below = inner.setdefault(part, {})
            if isinstance(below, str):  # a component, named before it is given options
                below = inner[part] = {"name": below}
            inner = below
        last = inner.get(parts[-1])
        if isinstance(last, dict):
            last["name"] = value
        else:
            inner[parts[-1]] = value
    try:
        values = OmegaConf.to_container(OmegaConf.create(tree), resolve=True)
    except (OmegaConfBaseException, yaml.YAMLError) as error:
        raise LocalRecipeError(f"overrides {' '.join(items)!r}: {_format_error(error)}") from None
    assert isinstance(values, dict)
    layer = {str(key): value for key, value in values.items()}
    resolve_row_paths(layer, Path.cwd())
    return layer


def _activate_plugins(layers: Sequence[Layer]) -> list[str]:
    """Load the plug-ins that any layer lists, and return their distinct stored forms. Raises PluginError."""
    plugins: list[str] = []
    for values, folder, *_ in layers:
        entries = values.get("plugins", [])
        entries = yaml.load(entries, yaml.BaseLoader) if isinstance(entries, str) else entries
        if not isinstance(entries, list) or not all(isinstance(entry, str) for entry in entries):
            raise PluginError(f"plugins = {entries!r}: must be a list of Python files")
        plugins += [resolve(entry, folder) for entry in entries]
    plugins = list(dict.fromkeys(plugins))
    activate(plugins, files=True)
    return plugins


def _list_components(recipe: Recipe) -> list[tuple[str, str]]:
    """Return the (kind, name) of every component in the recipe that a plug-in may provide."""
    exchange = recipe.exchange
    source = getattr(recipe.feedback, "source", None)
    return [
        ("strategies", recipe.strategy.name),
        ("learners", recipe.learner.name),
        ("topologies", recipe.topology.name),
        ("rules", exchange.rule.name),
        ("selections", exchange.selection.name),
        ("codecs", exchange.codec.name),
        *([("feedback_sources", source.name)] if source else []),
        *(("models", one.model.name) for one in recipe.list_cohorts()),
        *(("sources", rows.kind) for rows in recipe.tasks.rows),
        *(("skills", name) for name in recipe.tasks.skills),
    ]


def _build(layers: Sequence[Layer], source: str, plugins: Sequence[str]) -> Recipe:
    """Merge the layers, the base first, into a validated recipe with these `plugins` and its start adapter's shape.

    Raises RecipeError, with `source` as the recipe's name.
    """
    values: dict[str, Any] = {}
    try:
        for layer in layers:
            for key in ("version", "stored_identity"):
                if key in layer.values and layer.version is None:
                    raise NotPlainError(f"unknown key {key!r}; only a run's complete recipe has one")
            if layer.version is not None:
                fill_added_options(Recipe, layer.values)
            _check_texts(layer.values, prefix="")
            values = merged(Recipe, values, layer.values)
        values["plugins"] = list(plugins)
        # A stored recipe that is extended or overridden describes a new run.
        version = next(layer.version for layer in reversed(layers) if layer.values)
        values["version"] = version or VERSION
        if version is None:
            values.pop("stored_identity", None)
        values = typed(Recipe, values)
        user_layers = [
            layer.values
            for layer in layers
            if layer.version is None and (not layer.bundled or "start" in (layer.values.get("adapter") or ()))
        ]
        recipe = resolve_start(Recipe.model_validate(values), user_layers)
    except ValidationError as error:
        raise LocalRecipeError(f"recipe {source!r}: {explain(error, Recipe, values)}") from None
    except (ValueTypeError, NotPlainError, AdapterFileError, yaml.YAMLError) as error:
        raise LocalRecipeError(f"recipe {source!r}: {_format_error(error)}") from None
    return _read_plain(recipe.to_json(), source)  # parse it as receivers will


def _check_texts(value: Any, prefix: str) -> None:
    """Apply `check_text` to every string in a nested value, whose `${...}` references are already resolved.

    Resolving them a second time, as merging would, could follow a reference inside an environment variable's
    value.
    """
    if isinstance(value, Mapping):
        for key, inner in value.items():
            _check_texts(inner, f"{prefix}{key}.")
    elif isinstance(value, list):
        for inner in value:
            _check_texts(inner, prefix)
    elif isinstance(value, str):
        check_text(value, prefix[:-1])


def _format_error(error: BaseException) -> str:
    """Return an error's message on one line, with a hint on escaping `${` if an interpolation failed."""
    line = " ".join(str(error).split())
    if isinstance(error, GrammarParseError | InterpolationKeyError):
        return line + "; for a literal ${, write \\${ (in YAML, within single quotes)"
    return line
