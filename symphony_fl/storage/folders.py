"""Standard locations, locks and atomic writes. Runs and tracking share one visible directory; models are cached.

Runs are readable only by their owner: they hold adapters, answers and rewards, and the tracking store may hold
anything a user logs. Models in the user's cache are public and stay readable.
"""

from __future__ import annotations

import errno
import hashlib
import json
import os
import re
import shlex
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from filelock import FileLock, Timeout

EXPERIMENT = "symphony-fl"  # the default in a tracking store
SQLITE = "sqlite:///"  # URI prefix of a SQLite tracking store
EVALUATIONS = "evaluations"  # in a simulation's directory: results that its agents share while it runs
CONTROL_RUNS = ".alone"  # in a device's state directory, for `symphony eval --alone`
RUN_LINKS = "run-links"  # in the Symphony directory: symbolic links to runs in other places
MEMBER = "member.json"  # marks the run directory of one device among peers
ORIGIN = "origin.json"  # a run's provenance: user, command, commit and machine


class FolderError(RuntimeError):
    """A directory cannot be created, or is accessible to others and owned by another user."""


def made(path: Path) -> Path:
    """Create a directory with mode 0700, and its parents, if missing, and return it. Raises FolderError on failure."""
    try:
        path.mkdir(parents=True, exist_ok=True, mode=0o700)
    except OSError as error:
        raise FolderError(f"{path}: cannot be created ({error.strerror})") from None
    return path


def keep_private() -> None:
    """Set the umask so that this process and its children create owner-only files. Call at program start."""
    os.umask(0o077)


def private_opener(path: str, flags: int) -> int:
    """Open a file, creating it with mode 0600 regardless of the umask. For `open(..., opener=private_opener)`."""
    return os.open(path, flags, 0o600)


def closed_folder(path: Path) -> Path:
    """Create an owner-only directory, or restrict an existing one, and return it.

    Raises
    ------
    FolderError
        It cannot be created, or is open to others and owned by another user.
    """
    made(path)
    status = path.stat()
    mode = stat.S_IMODE(status.st_mode)
    if os.name == "posix" and mode & 0o077:
        if status.st_uid != os.getuid():
            raise FolderError(
                f"{path}: belongs to user {status.st_uid} and is accessible to other users (mode "
                f"{mode:04o}); choose a directory that you own (SYMPHONY_HOME, --run-dir), or chown this one"
            )
        path.chmod(0o700)
    return path


def closed_run_folder(path: Path) -> Path:
    """Make a run's directory owner-only, creating it if needed, and return it. Raises FolderError on failure.

    The Symphony directory is restricted too if the run is inside it. A non-empty directory without `recipe.json` keeps
    its mode, since the run's own files are private anyway.
    """
    root = symphony_folder()
    if path.is_relative_to(root):
        closed_folder(root)
    if not path.exists() or (path / "recipe.json").exists() or not any(path.iterdir()):
        closed_folder(path)
    return path


def symphony_folder() -> Path:
    """Return the directory of runs and the default MLflow store: $SYMPHONY_HOME, else ~/.symphony-fl."""
    return Path(os.environ.get("SYMPHONY_HOME") or Path.home() / ".symphony-fl").expanduser().resolve()


def record_run(folder: Path) -> None:
    """Link a run outside the Symphony directory from there, so that `list_run_folders` finds it.

    A run does not depend on its link, so a Symphony directory that cannot be written is tolerated. A device's control
    run gets no link, so that it never counts as the latest run.
    """
    root = symphony_folder()
    folder = folder.resolve()
    if folder.parent != root / "runs" and folder.parent.name != CONTROL_RUNS:
        name = hashlib.sha256(os.fsencode(folder)).hexdigest()[:16]
        with suppress(OSError, FolderError):
            (made(closed_folder(root) / RUN_LINKS) / name).symlink_to(folder)


def list_run_folders(name: str, runs: Path | None = None) -> list[Path]:
    """Return the sorted run directories that hold the file `name`: those in `runs`, and those linked in `run-links`.

    `runs` defaults to the `runs` folder of the Symphony directory.
    """
    runs = runs or symphony_folder() / "runs"
    links = [link for link in (runs.parent / RUN_LINKS).glob("*") if link.is_symlink()]
    folders = {*runs.glob("*"), *(link.readlink() for link in links)}
    return sorted(folder for folder in folders if os.path.isfile(folder / name))


def named_run(named: str | Path) -> Path:
    """Resolve a path or a bare run name to a directory. An existing path takes precedence over a run of that name.

    A name that matches no run is resolved as a path, so the result may not exist.

    Raises
    ------
    FolderError
        Several runs have the name.
    """
    folder = Path(named).expanduser()
    if str(named) != folder.name or folder.exists():
        return folder.resolve()
    if (stored_run := symphony_folder() / "runs" / folder.name).is_dir():
        return stored_run
    matches = [run for run in list_run_folders("recipe.json") if run.name == folder.name]
    if len(matches) > 1:
        raise FolderError(
            f"{named}: {len(matches)} runs have this name; give the directory of one, such as {matches[-1]}"
        )
    return matches[0] if matches else folder.resolve()


def quote_path(path: str | Path) -> str:
    """Quote a path for a shell command that a message suggests."""
    return shlex.quote(str(path))


def run_folder(run_dir: str, run_id: int) -> Path:
    """Return a run's directory: `run_dir` if given, else one named after the Flower run id."""
    if run_dir:
        return Path(run_dir).expanduser().resolve()
    return symphony_folder() / "runs" / f"flwr-{run_id}"


def home_folder(run: Path, agent: int) -> Path:
    """Return an agent's state directory in a simulated run."""
    return run / "agents" / f"{agent:04d}"


def count_recorded_agents(run: Path, agents: int) -> int:
    """Return how many of a run's `agents` its directory records: all, or only this device among peers."""
    return 1 if (run / MEMBER).exists() else agents


def default_tracking_uri() -> str:
    """Return the URI of MLflow's SQLite store, which all runs under one Symphony directory share.

    Creates that directory if needed, and makes it and an existing database owner-only.
    """
    file = closed_folder(symphony_folder()) / "mlflow.db"
    if file.exists() and stat.S_IMODE(file.stat().st_mode) & 0o077:
        file.chmod(0o600)
    return f"{SQLITE}{file}"


def sqlite_file(uri: str) -> Path | None:
    """Return the file of a SQLite tracking URI, or None for any other URI."""
    return Path(uri.removeprefix(SQLITE)) if uri.startswith(SQLITE) else None


def safe_name(text: str) -> str:
    """Return `text` as a file name: other characters than ASCII letters, digits and `._-` become "-".

    Repeats of them collapse, leading and trailing "-" and "." are stripped, and an empty result becomes "run".
    """
    return re.sub(r"[^A-Za-z0-9._-]+", "-", text).strip("-.") or "run"


@contextmanager
def locked(path: Path, timeout: float, refusal: Exception) -> Iterator[None]:
    """Hold the lock file `path` against other processes, or raise the given exception after `timeout` seconds."""
    lock = FileLock(path)
    try:
        lock.acquire(timeout=timeout)
    except Timeout:
        raise refusal from None
    try:
        yield
    finally:
        lock.release()


def is_locked(path: Path) -> bool:
    """Return whether a process holds the lock file. Writes nothing."""
    import fcntl  # the drop-in also imports this module on Windows

    try:
        with path.open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def write_atomically(path: Path, data: bytes | Callable[[], Iterator[bytes]], mode: int = 0o600) -> None:
    """Write a file atomically and durably: it is always the old or the new version, and survives a power cut.

    The caller must hold a lock on the directory, because an earlier call's temporary file is overwritten.
    `data` may be a function that yields the bytes in chunks.
    """
    write_all_atomically([path], data, mode)


def write_all_atomically(
    paths: Sequence[Path], data: bytes | Callable[[], Iterator[bytes]], mode: int = 0o600
) -> None:
    """Write the same bytes atomically to several files in one directory.

    The files are replaced in order, and all survive a power cut once this returns.
    """
    for path in paths:
        temporary = _name_temporary(path)
        temporary.unlink(missing_ok=True)  # an existing file would keep its mode
        descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
        try:
            with os.fdopen(descriptor, "wb") as file:
                file.writelines(data() if callable(data) else [data])
                file.flush()
                os.fsync(file.fileno())
        except OSError as error:
            temporary.unlink(missing_ok=True)  # it may have filled the disk
            error.filename = error.filename or str(path)
            raise
    for path in paths:
        os.replace(_name_temporary(path), path)
    folder = os.open(paths[0].parent, os.O_RDONLY)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)


def _name_temporary(path: Path) -> Path:
    """Return the hidden sibling `.NAME.new`, which is written first and then renamed to `path`."""
    return path.with_name(f".{path.name}.new")


def secret_file(path: Path, fresh: bytes | None, refusal: Callable[[str], Exception]) -> bytes:
    """Read an owner-only file, first creating it from `fresh` with mode 0600 if it is missing.

    The given exception is raised, with the remedy in its message, unless the file is a regular one of this user that
    others cannot read. It is also raised if the file is missing and `fresh` is None.
    """
    if not os.path.lexists(path):
        if fresh is None:
            raise refusal(f"{path}: missing")
        write_atomically(path, fresh, mode=0o600)
    try:
        # Check and read one descriptor, so that the path cannot be swapped in between.
        with open(path, "rb", opener=_open_nonblocking) as file:
            status = os.fstat(file.fileno())
            mode = stat.S_IMODE(status.st_mode)
            if not stat.S_ISREG(status.st_mode):
                raise refusal(f"{path}: is not a regular file")
            if os.name == "posix" and status.st_uid != os.getuid():
                raise refusal(
                    f"{path}: belongs to user {status.st_uid}, but must belong to the current user ({os.getuid()})"
                )
            if os.name == "posix" and mode & 0o077:
                raise refusal(
                    f"{path}: mode {mode:04o} gives other users access to this secret; chmod 600 it, and "
                    "replace it if it may have leaked"
                )
            return file.read()
    except OSError as error:
        raise refusal(f"{path}: cannot be read ({error.strerror})") from None


def read_file(path: Path) -> bytes:
    """Read a regular file. Raises OSError for anything else, such as a pipe, which would block."""
    with open(path, "rb", opener=_open_nonblocking) as file:
        if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            raise OSError(errno.EINVAL, "is not a regular file", str(path))
        return file.read()


def _open_nonblocking(path: str, flags: int) -> int:
    """Open without blocking: opening a pipe would otherwise wait for a writer."""
    return os.open(path, flags | getattr(os, "O_NONBLOCK", 0))


def write_json(path: Path, value: Any) -> Path:
    """Write JSON atomically and durably, and return the path."""
    write_atomically(path, json.dumps(value, indent=2).encode())
    return path


def is_json_file(path: str) -> bool:
    """Return whether a path has the suffix of a JSON file, with or without comments."""
    return path.lower().endswith((".json", ".jsonc"))
