"""Arguments that several commands share: their names, their help, how a shell completes them."""

from __future__ import annotations

import inspect
import json
import os
from collections.abc import Collection, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Annotated, Any, get_type_hints

import click
import typer
from typer.core import TyperArgument, TyperCommand
from typer.models import ArgumentInfo

from symphony_fl.storage.folders import FolderError, made, write_json
from symphony_fl.storage.outputs import check_outputs, replace_outputs

SEVERAL = "..."  # ends the metavar of an option that takes several words
OUTPUT_OPTIONS = {"--json", "--out"}
STDOUT = "/dev/stdout"


class Command(TyperCommand):
    """A command whose options may take several words: `--seeds 0 1 2` is `--seeds 0 --seeds 1 --seeds 2`."""

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        """Return click's parameters with the arguments' help from typer 0.20, which click drops since 8.5."""
        params = super().get_params(ctx)
        hints = get_type_hints(inspect.unwrap(self.callback), include_extras=True) if self.callback else {}
        for item in params:
            if isinstance(item, TyperArgument) and item.help is None:
                marks = getattr(hints.get(item.name or ""), "__metadata__", ())
                item.help = next((mark.help for mark in marks if isinstance(mark, ArgumentInfo)), None)
        return params

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Repeat each multi-word option before each of its values, then parse as click does.

        The error for an unknown option suggests the `key=VALUE` override that was probably meant.
        """
        several = {
            name
            for item in self.params
            if isinstance(item, click.Option) and (item.metavar or "").endswith(SEVERAL)
            for name in item.opts
        }
        try:
            return super().parse_args(ctx, list(_repeat_options(args, several)))
        except click.NoSuchOption as error:
            takes_keys = any("key=value" in (item.metavar or "") for item in self.params)
            if takes_keys and (hint := self._suggest_key(error.option_name)):
                raise click.UsageError(f"No such option: {error.option_name}; {hint}", ctx) from None
            raise

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command, unless one of its output files is also another argument."""
        for item in self.params:
            output = ctx.params.get(item.name or "")
            if OUTPUT_OPTIONS & set(item.opts) and isinstance(output, str | Path):
                others = [value for name, value in ctx.params.items() if name != item.name]
                _check_distinct(output, item.opts[0], others)
        return super().invoke(ctx)

    def _suggest_key(self, option: str) -> str:
        """Return a hint such as "write learner.learning_rate=VALUE" for the unknown option `--lr`, or ""."""
        from symphony_fl.config.explain import find_meant_keys, option_paths
        from symphony_fl.config.options import Recipe

        name = option.removeprefix("--").replace("-", "_")
        keys = [name] if name in option_paths(Recipe) else find_meant_keys(name, Recipe)
        flags = {flag for item in self.params for flag in item.opts}
        spelled = {key: f"--{key.rpartition('.')[2].replace('_', '-')}" for key in keys}
        keys = [spelled[key] if spelled[key] in flags and self.name == "train" else key for key in keys]
        forms = [key if key in flags else f"{key}=VALUE" for key in keys if key in flags or key[0] != "-"]
        return f"write {' or '.join(forms)}" if forms and option.startswith("--") else ""


def _check_distinct(output: str | Path, option: str, values: Sequence[object]) -> None:
    """Raise FolderError if a value, or that of a `key=value`, names the same existing file as `output`."""
    file = os.path.expanduser(output)
    for value in values:
        if isinstance(value, list | tuple):
            _check_distinct(output, option, value)
        elif isinstance(value, str | Path) and os.path.isfile(file):
            paths = map(os.path.expanduser, (str(value), str(value).partition("=")[2]))
            if any(os.path.isfile(path) and os.path.samefile(path, file) for path in paths):
                raise FolderError(f"{option} {output}: is an input of this command; choose another path")


def _repeat_options(words: Sequence[str], several: Collection[str]) -> Iterator[str]:
    """Yield the words, repeating an option of `several` before each of its values up to the next option."""
    option = ""
    first = False
    for word in words:
        if word in several:
            option = word
            first = True
        elif option and not first and not word.startswith("-"):
            yield option
        elif first:
            first = False
        else:
            option = ""
        yield word


def complete_recipe(incomplete: str) -> list[str]:
    """Return the bundled recipe names that start with `incomplete`, for shell completion."""
    from symphony_fl.config.recipe import recipe_names

    return [name for name in recipe_names() if name.startswith(incomplete)]


def complete_key(incomplete: str) -> list[str]:
    """Return the recipe keys that start with `incomplete`, each followed by `=`, for shell completion."""
    from symphony_fl.config.explain import option_paths
    from symphony_fl.config.options import Recipe

    return [f"{path}=" for path in option_paths(Recipe) if path.startswith(incomplete)]


def complete_word(incomplete: str) -> list[str]:
    """Return the bundled recipe names and `key=` forms that start with `incomplete`, for shell completion."""
    return complete_recipe(incomplete) + complete_key(incomplete)


Settings = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="[key=value]...",
        help="Recipe overrides, such as rounds=10 topology=full (see `symphony options`).",
        show_default=False,
        autocompletion=complete_key,
    ),
]
InProcess = Annotated[
    bool,
    typer.Option("--in-process", help="Run without the SuperLink and Ray. Faster, with identical adapters."),
]
OnNetwork = Annotated[
    str | None, typer.Option("--network", metavar="DIR", help="Run on the devices of this network directory.")
]
ResultFile = Annotated[
    str | None,
    typer.Option(
        "--json",
        metavar="FILE",
        help="Write the result to this JSON file.",
        callback=lambda path: check_output(path, "--json"),
    ),
]
StoreUri = Annotated[
    str | None,
    typer.Option(
        "--uri",
        metavar="URI",
        help="MLflow tracking URI (default: MLFLOW_TRACKING_URI, or the store under ~/.symphony-fl).",
    ),
]
StoreExperiment = Annotated[
    str,
    typer.Option(
        "--experiment",
        metavar="NAME",
        help="MLflow experiment name.",
        envvar="MLFLOW_EXPERIMENT_NAME",
        show_default=True,
    ),
]
PageFile = Annotated[
    str | None,
    typer.Option(
        "--out", metavar="FILE", help="Write the comparison table and plots to an .html or .md file."
    ),
]


def check_output(path: str | None, option: str) -> str | None:
    """Return `path` if it is None, or writable without a loss. Raises FolderError, naming the `option`."""
    if path is not None and path != STDOUT:
        check_writable(path, option)
        check_replaceable([Path(path).expanduser()], option)
    return path


def check_replaceable(files: Sequence[Path], option: str) -> None:
    """Raise FolderError if `write_outputs` would, so that a command fails before its work."""
    check_outputs(files, _name_writer(option), option)


def write_outputs(files: Sequence[Path], option: str) -> AbstractContextManager[None]:
    """Return the context in which a command writes the files of an `option`. It replaces only earlier outputs."""
    return replace_outputs(files, _name_writer(option), option)


def _name_writer(option: str) -> str:
    """Return whose outputs an option may replace: any result for `--json`, and otherwise this command's."""
    context = click.get_current_context(silent=True)
    return option if option == "--json" or context is None else f"{context.command.name} {option}"


def check_writable(path: str | None, option: str = "--json") -> str | None:
    """Return `path` if it is None or writable, so that a bad FILE fails before hours of work instead of after.

    Leaves no new file or folder behind. Raises FolderError, naming the command-line `option`.
    """
    if path is None:
        return None
    file = Path(path).expanduser()
    with _remove_if_created(file):
        try:
            file.parent.mkdir(parents=True, exist_ok=True)
            with file.open("a"):
                pass
        except OSError as error:
            raise FolderError(f"{option} {path}: cannot be written ({error.strerror})") from None
    return path


def check_folder(path: str | None) -> str | None:
    """Return `path` if it is None or the folder can be created; leave nothing behind. Raises FolderError."""
    if path is not None:
        folder = Path(path).expanduser()
        with _remove_if_created(folder):
            made(folder)
    return path


@contextmanager
def _remove_if_created(path: Path) -> Iterator[None]:
    """Remove the path and its parents if the block created them, because a later check may reject the command."""
    fresh = [each for each in (path, *path.parents) if not each.exists()]
    try:
        yield
    finally:
        for each in fresh:
            if each.is_dir():
                each.rmdir()
            else:
                each.unlink(missing_ok=True)


def distinct(seeds: list[int] | None) -> list[int] | None:
    """Return the seeds unchanged. Raises BadParameter if one is repeated."""
    if len(set(seeds or ())) != len(seeds or ()):
        raise typer.BadParameter(f"{' '.join(map(str, seeds or ()))}: must not contain duplicates")
    return seeds


def write_result(path: str | None, values: Any) -> None:
    """Write `values` as JSON to `path`, creating its folder; do nothing for None. Pipes and /dev/stdout work too."""
    if path is None:
        return
    file = Path(path).expanduser()
    if str(file) == STDOUT:  # it may point to a file, which must not be replaced
        print(json.dumps(values, indent=2))
    elif file.exists() and not file.is_file():  # a pipe must be written to, not replaced
        file.write_text(json.dumps(values, indent=2))
    else:
        with write_outputs([file], "--json"):
            write_json(with_folder(file), values)


def with_folder(file: Path) -> Path:
    """Create the file's folder, which `check_writable` does not leave behind, and return the file."""
    file.parent.mkdir(parents=True, exist_ok=True)
    return file
