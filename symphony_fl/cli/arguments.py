"""Arguments that several commands share: their names, their help, how a shell completes them."""

from __future__ import annotations

import inspect
import json
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Any, get_type_hints

import click
import typer
from typer.core import TyperArgument, TyperCommand
from typer.models import ArgumentInfo

SEVERAL = "..."  # ends the metavar of an option that takes several words
EXPERIMENT = "symphony-fl"  # `config.options.EXPERIMENT`, which loads pydantic


class Command(TyperCommand):
    """A command whose options may take several words: `--seeds 0 1 2` is `--seeds 0 --seeds 1 --seeds 2`."""

    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        """As click's; since 8.5 it forgets the help that typer 0.20 gave to arguments."""
        found = super().get_params(ctx)
        hints = get_type_hints(inspect.unwrap(self.callback), include_extras=True) if self.callback else {}
        for item in found:
            if isinstance(item, TyperArgument) and item.help is None:
                marks = getattr(hints.get(item.name or ""), "__metadata__", ())
                item.help = next((mark.help for mark in marks if isinstance(mark, ArgumentInfo)), None)
        return found

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """As click does, once every word has its option's name before it."""
        several = {
            name
            for item in self.params
            if isinstance(item, click.Option) and (item.metavar or "").endswith(SEVERAL)
            for name in item.opts
        }
        return super().parse_args(ctx, list(_one_each(args, several)))


def _one_each(words: Sequence[str], several: Collection[str]) -> Iterator[str]:
    """Each word after an option of `several`, up to the next option, with that option's name before it."""
    option, first = "", False
    for word in words:
        if word in several:
            option, first = word, True
        elif option and not first and not word.startswith("-"):
            yield option
        elif first:
            first = False
        else:
            option = ""
        yield word


def complete_recipe(incomplete: str) -> list[str]:
    """Names of recipes that begin so."""
    from symphony_fl.config.recipe import recipe_names

    return [name for name in recipe_names() if name.startswith(incomplete)]


def complete_key(incomplete: str) -> list[str]:
    """Keys of a recipe that begin so, each with its `=`."""
    from symphony_fl.config.explain import option_paths
    from symphony_fl.config.options import Recipe

    return [f"{path}=" for path in option_paths(Recipe) if path.startswith(incomplete)]


def complete_word(incomplete: str) -> list[str]:
    """Names of recipes and keys that begin so."""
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
        callback=lambda path: check_writable(path),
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


def check_writable(path: str | None, option: str = "--json") -> str | None:
    """The same path; refuses an option's FILE that cannot be written before hours of work, not after."""
    if path is None:
        return None
    file = Path(path).expanduser()
    with _leaving_nothing(file):
        try:
            file.parent.mkdir(parents=True, exist_ok=True)
            with file.open("a"):
                pass
        except OSError as error:
            from symphony_fl.storage.folders import FolderError

            raise FolderError(f"{option} {path}: cannot be written ({error.strerror})") from None
    return path


def check_folder(path: str | None) -> str | None:
    """The same path; refuses a folder that cannot be made."""
    if path is not None:
        from symphony_fl.storage.folders import made

        folder = Path(path).expanduser()
        with _leaving_nothing(folder):
            made(folder)
    return path


@contextmanager
def _leaving_nothing(path: Path) -> Iterator[None]:
    """A file or folder that is made meanwhile is removed, with folders made for it: what comes next may be refused."""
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
    """The same seeds, none of which may be named twice."""
    if len(set(seeds or ())) != len(seeds or ()):
        raise typer.BadParameter(f"{' '.join(map(str, seeds or ()))}: must not contain duplicates")
    return seeds


def write_result(path: str | None, values: Any) -> None:
    """What --json FILE asks for; nothing without it."""
    from symphony_fl.storage.folders import write_json

    if path is None:
        return
    file = Path(path).expanduser()
    if str(file) == "/dev/stdout":  # where it leads to a file, that must not be replaced
        print(json.dumps(values, indent=2))
    elif file.exists() and not file.is_file():  # a pipe must be written to, not replaced
        file.write_text(json.dumps(values, indent=2))
    else:
        write_json(with_folder(file), values)


def with_folder(file: Path) -> Path:
    """The same file, whose folder is there from now on: `check_writable` leaves none behind."""
    file.parent.mkdir(parents=True, exist_ok=True)
    return file
