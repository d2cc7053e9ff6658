"""Processes that run the agents of one machine without Flower's or Ray's processes (`symphony run --in-process`).

    python -m clients.worker_pool SOCKET FOLDER

This process, the template, loads the libraries and the base model once. It receives sockets over the Unix
socket with descriptor SOCKET and forks one worker for each. A worker shares libraries and model
copy-on-write. A worker serves any agent: like Flower's simulation it calls our ClientApp with one message
after another, and opens the agent from its state directory for each.

A request's word is "NODE/KIND", a reply's is "ok" or "error" (`edge/frames.py`); bodies are message contents.
Both end when their socket is closed, and a worker as soon as the run's process is gone (`watchdog.py`).

The template must not compute gradients: torch does not support autograd in a fork after that. So it loads no
model that is probed with gradients (4 bit). A model that does not exist yet is built by a child process. On
macOS, and for accelerators, whose drivers do not survive a fork, the template loads nothing and spawns the workers.
"""

from __future__ import annotations

import gc
import os
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from logging import ERROR, WARNING
from pathlib import Path
from typing import NoReturn

from symphony_fl.config.resources import read_resources
from symphony_fl.launch.processes import can_fork, spawn_module
from symphony_fl.launch.watchdog import die_with_launcher
from symphony_fl.learning.model.hardware import is_cpu

WORKER = "--worker"
MAX_REASON = 10_000  # maximum characters of an error reply


def main() -> None:
    """Start a worker for each socket received, or be the spawned worker of the socket on standard input."""
    connection = socket.socket(fileno=int(sys.argv[1]))
    folder = Path(sys.argv[2])
    connection.set_inheritable(False)
    if sys.argv[3:] == [WORKER]:
        serve(connection, folder)
        return
    forks = can_fork() and all(map(is_cpu, read_resources(folder).devices))
    if forks:
        gc.disable()  # collection takes a sixth of the loading time and would dirty shared pages
        _preload(folder)
        gc.freeze()
    while True:
        _, descriptors, _, _ = socket.recv_fds(connection, 1, 1)
        _reap(os.WNOHANG if descriptors else 0)
        if not descriptors:
            return
        with socket.socket(fileno=descriptors[0]) as worker:
            worker.set_inheritable(False)
            if not forks:
                spawn_module("clients.worker_pool", ["0", str(folder), WORKER], worker.fileno())
            elif _fork_is_child():
                connection.close()
                gc.enable()
                _run_and_exit(partial(serve, worker, folder))


def serve(connection: socket.socket, folder: Path) -> None:
    """Run the ClientApp on each message from the socket until it is closed. Exceptions become error replies."""
    die_with_launcher()
    from flwr.app import Context, Message, RecordDict
    from flwr.common import log

    from clients.client_app import app
    from clients.flower_patches.portable import set_task_identity
    from clients.protocol.content import from_bytes, to_bytes
    from symphony_fl.edge.frames import ERROR as REFUSED
    from symphony_fl.edge.frames import OK, Disconnected, receive_frame, send_frame

    set_task_identity(run_id=1, node_id=1)
    while True:
        try:
            word, body = receive_frame(connection)
        except Disconnected:
            return
        node, _, kind = word.partition("/")
        message = Message(from_bytes(body), int(node), kind)
        context = Context(1, int(node), {"partition-id": int(node)}, RecordDict(), {"run-dir": str(folder)})
        try:
            reply = OK, to_bytes(app(message, context).content)
        except Exception as error:  # as in Flower, any failure of a ClientApp becomes an error reply
            log(ERROR, "agents of node %s: %s failed", node, kind, exc_info=error)
            reply = REFUSED, f"{type(error).__name__}: {error}"[:MAX_REASON].encode()
        send_frame(connection, *reply)


def _preload(folder: Path) -> None:
    """Load the libraries and the model that all workers share. A load failure is left for the agents to report."""
    from flwr.common import log

    import clients.service.service  # noqa: F401
    from symphony_fl.build.learners import recipe_policy
    from symphony_fl.build.resources import set_local_resources
    from symphony_fl.config.recipe import recipe_from_json
    from symphony_fl.learning.model.base_model import ensure_built
    from symphony_fl.learning.model.model_check import ModelError

    recipe = recipe_from_json((folder / "recipe.json").read_text(encoding="utf-8"), files=True)
    if recipe.model.quantization != "none" or recipe.cohorts.models:
        return
    if _fork_is_child():
        _run_and_exit(partial(ensure_built, recipe.model.name))
    built = os.wait()[1] == 0
    # A fork of a process that has used OpenMP's thread pool hangs in its first parallel operation.
    set_local_resources(replace(read_resources(folder), threads=1))
    try:
        if built:
            recipe_policy(recipe)
    except ModelError as error:
        log(WARNING, "failed to load the model: %s", error)


def _fork_is_child() -> bool:
    """Flush the standard streams and fork. Return True in the child and False in the parent."""
    sys.stdout.flush()
    sys.stderr.flush()
    return os.fork() == 0


def _run_and_exit(work: Callable[[], None]) -> NoReturn:
    """Run `work` in a forked child, then exit with status 0, or log its exception and exit with 1."""
    status = 1
    try:
        work()
        status = 0
    except BaseException as error:  # a fork must never return into the template's stack
        from flwr.common import log

        log(ERROR, "a worker failed", exc_info=error)
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(status)


def _reap(options: int) -> None:
    """Reap the workers that have exited; with options 0, wait for all of them."""
    with suppress(ChildProcessError):
        while os.waitpid(-1, options)[0]:
            pass


if __name__ == "__main__":
    main()
