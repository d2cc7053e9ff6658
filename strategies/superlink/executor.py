"""Flower's executor of ServerApps, which runs each in a copy of its own process.

    python -m strategies.superlink.executor ...    the options of `flower-superexec`

A process that is started anew takes two seconds of CPU to load Flower; a forked one has it loaded. Nor does a task's
token stand in the list of processes, which every user of the machine can read: Flower starts `flwr-serverapp --token
TOKEN`. With the token of a running task, a process can take its messages and send others to its nodes.

Tasks of another kind (agents, connectors, models) are not started. A connection that merely broke off is tried again
(`clients/flower_patches/tls_retry.py`).
"""

from __future__ import annotations

import os
import signal
import sys
import threading
from contextlib import suppress
from importlib.metadata import entry_points
from typing import Any

from clients.flower_patches.internals import UnknownFlower, check_shapes
from clients.flower_patches.tls_retry import run_patiently
from symphony_fl.launch.failure_causes import ENDED, how_ended
from symphony_fl.launch.prctl import go_as

STARTED = ("flwr-serverapp", "flwr-simulation")  # programs, which are also Flower's names of kinds of tasks
OURS = ("clients", "strategies", "symphony_fl")


class Task(BaseException):
    """Raised in the copy of the process that is to run a task, so that it leaves all that the executor was doing.

    Parameters
    ----------
    command : the program and its options
    quiet : whether what it prints is dropped
    """

    def __init__(self, command: list[str], quiet: bool) -> None:
        super().__init__(command[0])
        self.command = command
        self.quiet = quiet

    def run(self) -> int:
        """The program in this process, as if it had been started anew; its exit status."""
        for sign in (signal.SIGINT, signal.SIGTERM, signal.SIGQUIT):
            signal.signal(sign, signal.default_int_handler if sign == signal.SIGINT else signal.SIG_DFL)
        go_as(self.command[0])
        if self.quiet:
            nowhere = os.open(os.devnull, os.O_WRONLY)
            os.dup2(nowhere, 1)
            os.dup2(nowhere, 2)
        for module in [name for name in sys.modules if name.partition(".")[0] in OURS]:
            del sys.modules[module]  # the run brings its own
        sys.argv = self.command
        (found,) = entry_points(group="console_scripts", name=self.command[0])
        found.load()()
        return 0


class Starter:
    """Starts a process per task."""

    def __init__(self) -> None:
        self._running: dict[int, Any] = {}  # process -> specification

    def start(self, spec: Any) -> bool:
        """The process of Flower's specification of a task; False if tasks of its kind are not started.

        Raises
        ------
        Task
            In the new process.
        """
        program = str(spec.task_type)
        if program not in STARTED:
            return False
        command = [program, "--runtime-api-address", spec.runtime_api_address, "--token", spec.token]
        if spec.insecure:
            command.append("--insecure")
        elif spec.root_certificates_path is not None:
            command += ["--root-certificates", spec.root_certificates_path]
        if spec.parent_pid is not None:
            command += ["--parent-pid", str(spec.parent_pid)]
        assert threading.active_count() == 1, "cannot fork while other threads are running"
        sys.stdout.flush()
        process = os.fork()
        if not process:
            raise Task(command, spec.suppress_output)
        self._running[process] = spec
        return True

    def clean(self) -> None:
        """Take note of processes that have ended. Of one that failed the SuperLink is told: if it was killed, it could
        not do so itself, and the run would wait a minute or more for its heartbeat."""
        for process in list(self._running):
            ended, status = os.waitpid(process, os.WNOHANG)
            if ended:
                spec = self._running.pop(process)
                if status:
                    _tell(spec, ENDED + how_ended(os.waitstatus_to_exitcode(status)))


def _tell(spec: Any, why: str) -> None:
    """Have the SuperLink end a task as failed. It refuses where the task has said itself how it ended."""
    import httpx
    from flwr.common.constant import SubStatus
    from flwr.proto.runtime_pb2 import PushTaskOutputRequest
    from flwr.simulation.simulationio_connection import SimulationIoConnection
    from flwr.supercore.tls import validate_and_resolve_root_certificates

    authority = validate_and_resolve_root_certificates(spec.root_certificates_path, spec.insecure)
    connection = SimulationIoConnection(spec.runtime_api_address, spec.insecure, authority, token=spec.token)
    # Tried once. Flower would also interrupt this process: after a task's last word its token is refused.
    connection._retry_invoker.should_giveup = lambda error: True  # noqa: SLF001
    with suppress(httpx.HTTPError):  # a SuperLink that is away misses the heartbeat
        connection._stub.PushTaskOutput(  # noqa: SLF001
            PushTaskOutputRequest(sub_status=SubStatus.FAILED, details=why)
        )
    connection._disconnect()  # noqa: SLF001


def install() -> None:
    """Have Flower's executor start processes by a `Starter`. Raises UnknownFlower if that is not
    as expected."""
    check_shapes("executor")
    from flwr.supercore.superexec.executor import ExecutionSpec, LaunchResult, SubprocessExecutor

    starter = Starter()

    def launch(self: SubprocessExecutor, spec: ExecutionSpec) -> LaunchResult:
        if starter.start(spec):
            return LaunchResult.accepted()
        return LaunchResult.failed(f"this network does not allow tasks of type {spec.task_type}")

    def reconcile(self: SubprocessExecutor) -> None:
        starter.clean()

    SubprocessExecutor.launch = launch  # type: ignore[method-assign]
    SubprocessExecutor.reconcile = reconcile  # type: ignore[method-assign]


def main() -> int:
    """Entry point."""
    # Ignored, as some shells hand it on, it would hide how children end.
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    try:
        install()
    except UnknownFlower as error:
        print(f"Error: {error}", file=sys.stderr)
        return 3
    sys.argv[0] = "flower-superexec"
    try:
        run_patiently("flower-superexec")
    except Task as task:
        started = task
    return started.run()


if __name__ == "__main__":
    sys.exit(main())
