"""Warm starts: `subprocess.Popen` forks this project's programs from `process_template.py`, which skips their imports.

They apply in tests marked `warm`, and to the programs that a forked launcher starts. Any other command starts cold, as
does one whose options or environment a fork cannot reproduce. `SYMPHONY_TEST_STARTS=cold` switches them off.

A fork has more modules loaded than a new process, and /proc shows the template's environment. Tests of imports, memory
or process isolation must start cold, and so must at least one test of each program.
"""

from __future__ import annotations

import atexit
import inspect
import json
import os
import shutil
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from namespaces import LIBC, OWN

from symphony_fl.launch.prctl import end_with_parent

ROOT = Path(__file__).resolve().parents[3]
SUPPORT = ROOT / "tests" / "support"
# Modules and scripts. Launchers start other programs.
LAUNCHERS = {"symphony", "symphony_fl.cli", "symphony_fl.cli.main", "strategies.in_process"}
PROGRAMS = LAUNCHERS | {
    "clients.service.agent_process",
    "clients.worker_pool",
    "in_this_process.py",
    "strategies.superlink.private",
}
# Prefixes of the variables that the loader, Python or a preloaded library reads only once.
READ_AT_START = ("HF_", "HOME", "LANG", "LC_", "LD_", "OMP_", "PYTHONHASH", "TORCH_", "TRANSFORMERS_", "XDG_")
NO_TELEMETRY = {"FLWR_TELEMETRY_ENABLED": "0", "MLFLOW_DISABLE_TELEMETRY": "true"}
INITIAL_ENVIRONMENT = dict(os.environ)
IS_ENABLED = sys.platform == "linux" and os.environ.get("SYMPHONY_TEST_STARTS") != "cold"
# Arguments of `Popen._execute_child` that a fork supports only with these values.
DEFAULT_OPTIONS = {
    "executable": None,
    "close_fds": True,
    "shell": False,
    "uid": None,
    "gid": None,
    "gids": None,
    "umask": -1,
    "process_group": -1,
}
PIPE_ENDS = ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")
CHILD_ENDS = ("p2cread", "c2pwrite", "errwrite")
COMMAND_LINE_BYTES = 2048
PR_SET_CHILD_SUBREAPER = 36

_execute_cold = subprocess.Popen._execute_child
_open_blocks: set[object] = set()  # those of different threads may overlap
_lock = threading.Lock()
_template: socket.socket | None = None


class Request(NamedTuple):
    """A program to fork.

    Attributes
    ----------
    program : its entry in `PROGRAMS`
    arguments : the module's name or the script's path, and the arguments after it
    import_path : the entries of `sys.path` before the standard library
    descriptors : the numbers under which it inherits descriptors
    death_signal : the signal that it receives when its parent dies, or 0
    """

    program: str
    command: list[str]
    arguments: list[str]
    import_path: list[str]
    environment: dict[str, str]
    directory: str
    umask: int
    descriptors: list[int]
    new_session: bool
    death_signal: int


@contextmanager
def warm_starts() -> Iterator[None]:
    """Fork the `PROGRAMS` that any thread starts during the block."""
    block = object()
    _open_blocks.add(block)
    if IS_ENABLED:
        subprocess.Popen._execute_child = _execute
    try:
        yield
    finally:
        _open_blocks.remove(block)


def use_template(connection: socket.socket) -> None:
    """Fork the `PROGRAMS` from a running template for the rest of this process's life."""
    global _template
    _template = connection
    _open_blocks.add(connection)
    subprocess.Popen._execute_child = _execute


def _execute(process: subprocess.Popen[Any], *arguments: Any) -> None:
    """Start the child of a `Popen`, warm if possible."""
    options = inspect.signature(_execute_cold).bind(process, *arguments).arguments
    request = _build_request(options) if _open_blocks else None
    if request is None:
        _execute_cold(process, *arguments)
        return
    descriptors = list(request.descriptors)
    for stream, name in enumerate(CHILD_ENDS):
        if options[name] != -1:
            descriptors[stream] = options[name]
    process.pid = _fork(request, descriptors)
    process._child_created = True
    process._close_pipe_fds(*(options[name] for name in PIPE_ENDS))


def _build_request(options: Mapping[str, Any]) -> Request | None:
    """Translate `Popen`'s options, or return None if the command must start cold."""
    if not _supports_options(options):
        return None
    variables = os.environ if options["env"] is None else options["env"]
    environment = {os.fsdecode(name): os.fsdecode(value) for name, value in variables.items()}
    command = [os.fsdecode(word) for word in options["args"]]
    directory = os.path.abspath(options["cwd"] or ".")
    arguments, import_path = _parse_command(command, environment, directory)
    if not arguments or Path(arguments[0]).name not in PROGRAMS:
        return None
    for entry in filter(None, environment.get("PYTHONPATH", "").split(os.pathsep)):
        import_path.append(os.path.join(directory, entry))
    if not _matches_template(environment, import_path):
        return None
    return Request(
        program=Path(arguments[0]).name,
        command=command,
        arguments=arguments,
        import_path=import_path,
        environment=environment,
        directory=directory,
        umask=_read_umask(),
        descriptors=[0, 1, 2, *options["pass_fds"]],
        new_session=options["start_new_session"],
        death_signal=options["preexec_fn"].args[0] if options["preexec_fn"] else 0,
    )


def _supports_options(options: Mapping[str, Any]) -> bool:
    """Return whether a fork can honour `Popen`'s options. The only known `preexec_fn` is `bind_to_parent`'s."""
    if not isinstance(options["args"], list | tuple):
        return False
    if options["preexec_fn"] and getattr(options["preexec_fn"], "func", None) is not end_with_parent:
        return False
    return all(options[name] == value for name, value in DEFAULT_OPTIONS.items())


def _parse_command(
    command: list[str], environment: Mapping[str, str], directory: str
) -> tuple[list[str], list[str]]:
    """Return the arguments and implicit import path of a module or script of this interpreter, or empty lists."""
    match command:
        case [sys.executable, "-P", "-m", *arguments]:
            return arguments, []
        case [sys.executable, "-m", *arguments]:
            return arguments, [directory]
        case [sys.executable, script, *_] if os.path.isabs(script):
            return command[1:], [os.path.dirname(script)]
    script = shutil.which(command[0], path=environment.get("PATH", os.defpath))
    if script and Path(script).parent == Path(sys.executable).parent:
        return [script, *command[1:]], [os.path.dirname(script)]
    return [], []


def _matches_template(environment: Mapping[str, str], import_path: list[str]) -> bool:
    """Return whether a new process would load the same code, with the same settings, as the template."""
    for name in {*environment, *INITIAL_ENVIRONMENT}:
        if name.startswith(READ_AT_START) and environment.get(name) != INITIAL_ENVIRONMENT.get(name):
            return False
    folders = {Path(entry).resolve() for entry in import_path}
    folders -= {ROOT, SUPPORT / "startup", Path(os.__file__).resolve().parent}
    return not any(
        (folder / name).exists() for folder in folders for name in ("sitecustomize.py", "symphony_fl")
    )


def _read_umask() -> int:
    """Return the umask without changing it, which would affect other threads."""
    return int(Path("/proc/self/status").read_text().partition("Umask:")[2].split()[0], 8)


def _fork(request: Request, descriptors: list[int]) -> int:
    """Have the template fork a program in this thread's network namespace, adopt it, and return its id."""
    global _template
    ours, theirs = socket.socketpair()
    with _lock, ours, theirs, open(OWN, "rb") as namespace:
        if _template is None:
            _template = _start_template()
        LIBC.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        try:
            socket.send_fds(_template, [b"f"], [theirs.fileno(), namespace.fileno(), *descriptors])
            theirs.close()
            ours.sendall(json.dumps(request).encode() + b"\n")
            reply = ours.recv(32)
        finally:
            LIBC.prctl(PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)
    if not reply:
        raise ChildProcessError(f"the template failed to fork {request.command}; see standard error")
    return int(reply)


def _start_template() -> socket.socket:
    """Start this process's template and wait for its imports. It ends with this process."""
    ours, theirs = socket.socketpair()
    script = Path(__file__).with_name("process_template.py")
    import_path = os.pathsep.join(map(str, (ROOT, SUPPORT, SUPPORT / "startup")))
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-u", script, str(theirs.fileno()), " " * COMMAND_LINE_BYTES],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            pass_fds=[theirs.fileno()],
            cwd=ROOT,
            env=INITIAL_ENVIRONMENT | NO_TELEMETRY | {"PYTHONPATH": import_path},
        )
    atexit.register(process.wait)
    atexit.register(process.kill)  # the last one registered runs first
    if not ours.recv(32):
        raise ChildProcessError("the template failed to load; see standard error")
    return ours
