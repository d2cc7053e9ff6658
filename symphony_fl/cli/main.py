"""The `symphony` command: its list of commands and its error handling.

Exit status: 0 done, 1 a run failed or the disk is full, 2 the command or a recipe was rejected, 130 interrupted
by Ctrl-C, 143 by SIGTERM (128 + the signal's number). An error is one line on standard error that begins with
`symphony: `.
"""

from __future__ import annotations

import errno
import importlib.metadata
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from types import FrameType
from typing import Annotated

import click
import typer
from typer.core import TyperGroup

from symphony_fl import __version__
from symphony_fl.cli import (
    adapters,
    ask,
    bench,
    comparisons,
    data,
    demo,
    devices,
    doctor,
    examples,
    feedback,
    gateway,
    ledger,
    members,
    predict,
    recipes,
    results,
    routing,
    run_list,
    runs,
    teach,
    train,
)
from symphony_fl.cli.arguments import Command
from symphony_fl.environment import hide_password
from symphony_fl.errors import printable
from symphony_fl.storage.folders import keep_private

FAILED = 1
REFUSED = 2
INTERRUPTED = 130
STOPPED = (signal.SIGTERM, signal.SIGHUP)  # the latter when a terminal is closed
RESEND_SECONDS = 0.05
FAILURE = "symphony_fl.launch.local_superlink.LaunchError"
REFUSALS = {
    "symphony_fl.config.recipe.RecipeError",
    "symphony_fl.data.errors.DataError",
    "symphony_fl.environment.MissingExtraError",
    "symphony_fl.identity.key_file.KeyFileError",
    "symphony_fl.learning.feedback.contents.FeedbackError",
    "symphony_fl.learning.model.model_check.ModelError",
    "symphony_fl.learning.skills.base.SkillError",
    "symphony_fl.requests.request.RequestError",
    "symphony_fl.society.ledger.store.LedgerError",
    "symphony_fl.storage.folders.FolderError",
    "symphony_fl.storage.private.EdgeError",
}
"""Validation errors, listed by name because importing them all would take longer than the validation."""
FULL_DISK = (os.strerror(errno.ENOSPC), os.strerror(errno.EDQUOT), "database or disk is full")
"""Texts of a full disk, since safetensors, tokenizers and SQLite raise their own errors without a number."""
NAMED_WRONGLY = (FileNotFoundError, FileExistsError, IsADirectoryError, NotADirectoryError, PermissionError)
PANELS: dict[str, tuple[Callable[..., int], ...]] = {
    "Start here": (train.train, adapters.eval_, predict.predict, adapters.chat, adapters.export, devices.up),
    "Runs": (
        runs.run,
        runs.resume,
        runs.stop,
        comparisons.compare,
        comparisons.frontier,
        runs.experiment,
    ),
    "Recipes": (recipes.recipes, recipes.options, examples.examples, data.data),
    "Requests": (ask.ask, routing.routing, gateway.gateway, gateway.token, teach.teach, demo.demo),
    "Results": (
        run_list.runs,
        results.report,
        results.diff,
        results.dashboard,
        results.timing,
        results.replay,
    ),
    "Devices": (
        devices.network,
        members.invite,
        members.start,
        members.devices,
        members.revoke,
        devices.control,
        devices.status,
        devices.key,
        ledger.ledger,
        ledger.grant,
    ),
    "Feedback": (feedback.feedback,),
    "Measurements": (doctor.doctor, bench.bench),
}
"""Every command, under the heading of its panel."""


class Stopped(BaseException):
    """A termination signal, raised so that child processes and temporary folders are cleaned up first."""

    def __init__(self, number: int) -> None:
        super().__init__(f"stopped by {signal.Signals(number).name}")
        self.number = number
        self.status = 128 + number


class Commands(TyperGroup):
    """The group of all commands. It turns a command's error into an exit status and one line."""

    def invoke(self, ctx: click.Context) -> int:
        """Run the named command and return its exit status. Print a user-facing error as one line; re-raise a bug."""
        try:
            result = super().invoke(ctx)
            sys.stdout.flush()  # a full disk would otherwise fail it at exit
            return int(result or 0)
        except KeyboardInterrupt:  # click would put an empty line before ours
            raise click.Abort from None
        except click.Abort, click.ClickException, click.exceptions.Exit:
            raise
        except Exception as error:
            status = _get_exit_status(error)
            if status is None:
                raise
            _print_error(_format_error(error))
            _drop_unwritable_output()
            return status


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line and return the exit status."""
    keep_private()
    words = sys.argv[1:] if arguments is None else list(arguments)
    try:
        with _handle_signals():
            group = typer.main.get_command(_app(next(iter(words), "")))
            status = group.main(words, prog_name="symphony", standalone_mode=False)
    except KeyboardInterrupt, click.Abort:
        _print_error("interrupted")
        return INTERRUPTED
    except Stopped as stopped:
        _print_error(str(stopped))
        return stopped.status
    except click.exceptions.NoArgsIsHelpError:  # has printed the help
        return REFUSED
    except click.UsageError as error:
        where = "symphony" if error.ctx is None else error.ctx.command_path
        _print_error(f"{error.format_message()} (see: {where} --help)")
        return REFUSED
    except click.ClickException as error:
        _print_error(error.format_message())
        return REFUSED
    return int(status or 0)


@contextmanager
def _handle_signals() -> Iterator[None]:
    """Raise `Stopped` on termination signals within the block, except those that are ignored, as under nohup."""
    is_main_thread = threading.current_thread() is threading.main_thread()  # only there can they be handled
    handled = [signum for signum in STOPPED if is_main_thread and signal.getsignal(signum) is signal.SIG_DFL]
    for signum in handled:
        signal.signal(signum, _stop)
    report_unraisable = sys.unraisablehook

    def resend_signal(unraisable: sys.UnraisableHookArgs) -> None:
        """Send a signal again if it arrived in a finalizer or a fork's hook, whose exceptions Python discards."""
        stopped = unraisable.exc_value
        if not isinstance(stopped, Stopped):
            report_unraisable(unraisable)
            return
        signal.signal(stopped.number, _stop)
        threading.Timer(RESEND_SECONDS, os.kill, (os.getpid(), stopped.number)).start()

    sys.unraisablehook = resend_signal
    try:
        yield
    finally:
        sys.unraisablehook = report_unraisable
        for signum in handled:
            signal.signal(signum, signal.SIG_DFL)


def _stop(signum: int, frame: FrameType | None) -> None:
    """Handle a termination signal: ignore its repeats, and raise `Stopped`."""
    signal.signal(signum, signal.SIG_IGN)  # a second one would leave the cleaning-up half done
    raise Stopped(signum)


def _app(first_word: str = "") -> typer.Typer:
    """Build the typer application. If the first word names a command, it has only that one, which is much faster."""
    app = typer.Typer(
        cls=Commands,
        help="Federated fine-tuning of language models by gossip, built on Flower.",
        no_args_is_help=True,
        suggest_commands=False,  # click does
        rich_markup_mode="rich",
        context_settings={"help_option_names": ["--help", "-h"]},
    )
    app.callback()(_common)
    named = {one.__name__.rstrip("_"): (panel, one) for panel, own in PANELS.items() for one in own}
    for name in [first_word] if first_word in named else named:
        panel, command = named[name]
        app.command(name, cls=Command, rich_help_panel=panel)(command)
    return app


def _print_versions(wanted: bool) -> None:
    """Print the versions of symphony, Python, Flower and PyTorch and exit, if --version was given (`wanted`)."""
    if wanted:
        python = ".".join(map(str, sys.version_info[:3]))
        print(f"symphony {__version__}\nPython {python}")
        for name in ("flwr", "torch"):  # neither is imported: that takes seconds
            print(f"{name} {importlib.metadata.version(name)}")
        raise typer.Exit


def _common(
    version: Annotated[
        bool,
        typer.Option(
            "--version",
            help="Print package and dependency versions.",
            is_eager=True,
            callback=_print_versions,
        ),
    ] = False,
) -> None:
    """Agents that teach each other by gossip, on Flower."""


def _get_exit_status(error: Exception) -> int | None:
    """Return the exit status of a user-facing error: 1 for a failed run or I/O, 2 for invalid input. None for a bug."""
    kinds = {f"{kind.__module__}.{kind.__qualname__}" for kind in type(error).__mro__}
    if FAILURE in kinds or _is_disk_full(error):
        return FAILED
    if isinstance(error, OSError) and error.filename is not None:
        return REFUSED if isinstance(error, NAMED_WRONGLY) else FAILED
    return REFUSED if kinds & REFUSALS else None


def _format_error(error: Exception) -> str:
    """Return "file: reason" for an OSError that names a file, and otherwise the error's message."""
    if isinstance(error, OSError) and error.filename:
        message = f"{error.filename2 or error.filename}: {error.strerror}"
    else:
        message = str(error)
    return f"{message}; free some space" if _is_disk_full(error) else message


def _is_disk_full(error: Exception) -> bool:
    """Return whether an error reports a full disk."""
    return any(text in str(error) for text in FULL_DISK)


def _drop_unwritable_output() -> None:
    """Discard what standard output cannot take, which Python would report as a second error at exit."""
    try:
        sys.stdout.flush()
    except OSError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _print_error(message: str) -> None:
    """Print the message to standard error as one printable line that starts with "symphony: "."""
    message = hide_password(message)
    print(f"symphony: {printable(message, len(message))}", file=sys.stderr)


if __name__ == "__main__":
    sys.exit(main())
