"""A process that imports the heavy libraries once and forks programs on request. `warm_start.py` is its client.

A program is forked twice. The intermediate process exits, and the requester, a subreaper for that moment, adopts the
program. Exit statuses, signals and the process tree are therefore those of an ordinary child. Linux only.
"""

from __future__ import annotations

import ctypes
import fcntl
import gc
import json
import os
import runpy
import signal
import socket
import sys
import tempfile
import threading
import time
from importlib import import_module
from pathlib import Path

import warm_start
from namespaces import enter, identify_namespace
from warm_start import Request

from symphony_fl.launch.prctl import end_with_parent

# Ray and the `flwr` command are missing because they read security settings at import.
PRELOADED = """
    clients.service.agent_process clients.service.service strategies.server_app strategies.grids.in_memory
    symphony_fl.cli.main symphony_fl.reports.plots symphony_fl.tracking.mlflow_store
    mlflow.store.tracking.sqlalchemy_store symphony_fl.learning.model.modules.lean_peft
    transformers.models.llama.modeling_llama symphony_fl.training.plan symphony_fl.serving.predictor
    symphony_fl.sources.databases.skill symphony_fl.sources.rows.inference
""".split()
MAX_DESCRIPTORS = 64
ARGUMENT_ADDRESSES = slice(45, 47)  # arg_start and arg_end in /proc/PID/stat, counted after the name


def main() -> None:
    """Load the libraries and serve requests. Only forks get past `serve`."""
    connection = socket.socket(fileno=int(sys.argv[1]))
    preload()
    connection.sendall(b"ready")
    request = serve(connection)
    while request.program in warm_start.LAUNCHERS:
        # A process can only adopt its descendants, so each launcher needs a template below it.
        launcher_end, template_end = socket.socketpair()
        if os.fork():
            template_end.close()
            warm_start.use_template(launcher_end)
            break
        launcher_end.close()
        release_descriptors(request.descriptors)
        request = serve(template_end)
    run(request)


def preload() -> None:
    """Import `PRELOADED`, and hide it from the garbage collector, which would copy its pages in every fork."""
    gc.disable()
    for module in PRELOADED:
        import_module(module)
    gc.freeze()
    gc.enable()
    assert threading.active_count() == 1, f"an import started a thread: {threading.enumerate()}"
    given = [sys.path[0], *os.environ["PYTHONPATH"].split(os.pathsep)]
    sys.path[:] = [path for path in sys.path if path not in given] + [str(warm_start.ROOT)]


def serve(connection: socket.socket) -> Request:
    """Fork for each request, and return it in the fork. Exit when the connection closes."""
    while True:
        _, received, _, _ = socket.recv_fds(connection, 1, MAX_DESCRIPTORS)
        if not received:
            os._exit(0)
        intermediate = os.fork()
        if not intermediate:
            connection.close()
            become_orphan()
            return accept(*received)
        for descriptor in received:
            os.close(descriptor)
        os.waitpid(intermediate, 0)


def become_orphan() -> None:
    """Fork and exit. Return in the fork once it has been adopted."""
    intermediate = os.getpid()
    if os.fork():
        os._exit(0)
    while os.getppid() == intermediate:
        time.sleep(0.001)


def accept(channel: int, namespace: int, *descriptors: int) -> Request:
    """Read a request, take on the state that a new process would inherit, and reply with the process id."""
    with socket.socket(fileno=channel) as requester, requester.makefile() as lines:
        request = Request(*json.loads(lines.readline()))
        if os.readlink(f"/proc/self/fd/{namespace}") != identify_namespace():
            enter(namespace)
        os.close(namespace)
        if request.new_session:
            os.setsid()
        if request.death_signal:
            end_with_parent(signal.Signals(request.death_signal))
        os.chdir(request.directory)
        os.umask(request.umask)
        os.environ.clear()
        os.environ.update(request.environment)
        requester.sendall(str(os.getpid()).encode())
    renumber(descriptors, request.descriptors)
    return request


def renumber(descriptors: tuple[int, ...], targets: list[int]) -> None:
    """Move each descriptor to its target. The two sets may overlap."""
    copies = [fcntl.fcntl(descriptor, fcntl.F_DUPFD, max(targets) + 1) for descriptor in descriptors]
    for descriptor in descriptors:
        os.close(descriptor)
    for copy, target in zip(copies, targets, strict=True):
        os.dup2(copy, target)
        os.close(copy)


def release_descriptors(descriptors: list[int]) -> None:
    """Point the descriptors at the null device, so that this process keeps no pipe open."""
    with open(os.devnull, "r+b") as null:
        for descriptor in descriptors:
            os.dup2(null.fileno(), descriptor, inheritable=False)


def run(request: Request) -> None:
    """Run the requested program as `__main__`."""
    set_command_line(request.command)
    tempfile.tempdir = None
    import_module("numpy.random").seed()
    import_module("torch").default_generator.seed()
    sys.path[:0] = request.import_path
    sys.argv = request.arguments
    if os.path.isabs(sys.argv[0]):
        runpy.run_path(sys.argv[0], run_name="__main__")
    else:
        sys.modules.pop(request.program, None)
        runpy.run_module(request.program, run_name="__main__", alter_sys=True)


def set_command_line(command: list[str]) -> None:
    """Overwrite the template's padded command line, because tests find processes by theirs."""
    fields = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    start, end = map(int, fields[ARGUMENT_ADDRESSES])
    text = os.fsencode("\0".join(command))[: end - start - 1]
    ctypes.memset(start, 0, end - start)
    ctypes.memmove(start, text, len(text))


if __name__ == "__main__":
    main()
