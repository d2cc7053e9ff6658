"""A run without Flower's processes: the same strategies and agents, on a grid in memory and a pool of workers.

    python -m strategies.in_process FOLDER [RECIPE]

RECIPE is a stored recipe, by default the one in FOLDER. The run can be resumed with or without Flower. Progress and the
log go to standard output.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path

from symphony_fl.environment import PYTHON
from symphony_fl.launch.watchdog import LAUNCHER, die_with_launcher

CLOSE_SECONDS = 5.0


class Template:
    """The process that starts the workers. It starts immediately and is restarted if it dies."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._lock = threading.Lock()
        self._closed = False
        self._hired = False
        self._start()

    def hire(self) -> PoolWorker:
        """Start a new worker. It answers as soon as the template has loaded the shared libraries and model.

        Raises
        ------
        ConnectionError
            The run is about to end.
        """
        parent_end, child_end = socket.socketpair()
        with self._lock, child_end:
            if self._closed:
                raise ConnectionError("the run is shutting down")
            self._hired = True
            if self._process.poll() is not None:
                self._start()
            with suppress(BrokenPipeError):  # it has died just now, and the worker is gone as well
                socket.send_fds(self._socket, [b"w"], [child_end.fileno()])
        return PoolWorker(parent_end)

    def close(self) -> None:
        """Wait briefly for the template, which exits with its workers; kill it if one is still busy.

        If the run failed before its first message, the template may still be loading and is killed at once.
        """
        with self._lock, self._socket:
            self._closed = True
            self._socket.close()
            if not self._hired:
                self._process.kill()
            try:
                self._process.wait(CLOSE_SECONDS)
            except subprocess.TimeoutExpired:
                self.kill()

    def kill(self) -> None:
        """Kill the template. Its workers exit with it."""
        self._closed = True
        self._process.kill()
        self._process.wait()

    def _start(self) -> None:
        """Start the `clients.worker_pool` process, with a new socket over which it receives its workers' sockets."""
        self._socket, child_end = socket.socketpair()
        with child_end:
            self._process = subprocess.Popen(
                [
                    *PYTHON,
                    "-m",
                    "clients.worker_pool",
                    str(child_end.fileno()),
                    str(self._folder),
                ],
                pass_fds=[child_end.fileno()],
                env=os.environ | {LAUNCHER: str(os.getpid())},
            )


class PoolWorker:
    """A worker process, at the other end of a socket."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection

    def ask(self, node: int, kind: str, content: bytes) -> tuple[bool, bytes]:
        """Send a serialized message for `node` to the worker, and wait. Return (success, reply or error).

        `kind` is the message type, and `content` the message's RecordDict as protobuf.
        """
        from symphony_fl.edge.frames import OK, receive_frame, send_frame

        send_frame(self._connection, f"{node}/{kind}", content)
        word, body = receive_frame(self._connection)
        return word == OK, body

    def close(self) -> None:
        self._connection.close()


def main() -> None:
    """Run the recipe in the run directory that the command line names, with a pool of worker processes."""
    folder = Path(sys.argv[1]).resolve()
    signal.signal(signal.SIGTERM, _exit_on_signal)
    die_with_launcher(grace=CLOSE_SECONDS)
    template = Template(folder)  # loads its libraries while we load ours
    try:
        _run(folder, sys.argv[2] if len(sys.argv) > 2 else str(folder / "recipe.json"), template)
    except BaseException as error:
        template.kill()
        if isinstance(error, SystemExit):  # the user is waiting, and Python's cleanup takes seconds
            os._exit(0)
        raise
    template.close()


def _exit_on_signal(signum: int, frame: object) -> None:
    """Exit with status 0 like Flower's own ServerApp, so that the run is closed as killed."""
    sys.exit(0)


def _run(folder: Path, recipe_file: str, template: Template) -> None:
    """Lock the run directory, and run all rounds of a stored recipe on an in-memory grid of `template`'s workers."""
    from strategies.grids.in_memory import InMemoryGrid
    from strategies.server_app import Run, claimed, one_node_each, run_rounds
    from symphony_fl.build.checks import check_recipe
    from symphony_fl.config.recipe import load_recipe
    from symphony_fl.config.resources import read_resources
    from symphony_fl.launch.run_directory import read_run_name
    from symphony_fl.launch.runtime import IN_PROCESS, cores

    recipe = check_recipe(load_recipe(recipe_file))
    if recipe.tracking.plots:  # import while the workers load, not at the end of the run
        import symphony_fl.reports.plots  # noqa: F401
    run = Run(recipe, read_run_name(folder), folder, IN_PROCESS)
    nodes = -(-recipe.places // recipe.agents_per_node)
    grid = InMemoryGrid(
        nodes, read_resources(folder).at_once or recipe.limits.at_once or cores(), template.hire
    )
    with claimed(run):
        run_rounds(one_node_each(grid, recipe, run.folder), run)
    grid.close()


if __name__ == "__main__":
    main()
