"""Flower's executor of ServerApps, patched to run each one in a fork of itself.

    python -m strategies.superlink.executor ...    the options of `flower-superexec`

A new process takes two CPU-seconds to import Flower, which a fork avoids. Forking also keeps the task's token out of
the process list, which every user of the machine can read: Flower starts `flwr-serverapp --token TOKEN`. With a
running task's token, a process could take its messages and send others to its nodes. Where forking is unsafe, a
new process reads the token from its standard input.

Other task types (agents, connectors, models) are not started. A connection that was merely interrupted is retried
(`clients/flower_patches/tls_retry.py`).
"""

from __future__ import annotations

import json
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
from symphony_fl.launch.processes import can_fork, spawn_module

STARTED = ("flwr-serverapp", "flwr-simulation")  # program names, which are also Flower's task types
MODULE = "strategies.superlink.executor"
TASK = "--task"
OURS = ("clients", "strategies", "symphony_fl")


class Task(BaseException):
    """Raised in the forked child to unwind the executor's stack before the task runs.

    Parameters
    ----------
    command : the program and its options
    quiet : whether to discard its output
    """

    def __init__(self, command: list[str], quiet: bool) -> None:
        super().__init__(command[0])
        self.command = command
        self.quiet = quiet

    def run(self) -> int:
        """Run the Flower program in this process as if it had been newly started; return 0 unless it exits itself."""
        for signum in (signal.SIGINT, signal.SIGTERM, signal.SIGQUIT):
            signal.signal(signum, signal.default_int_handler if signum == signal.SIGINT else signal.SIG_DFL)
        go_as(self.command[0])
        if self.quiet:
            devnull = os.open(os.devnull, os.O_WRONLY)
            os.dup2(devnull, 1)
            os.dup2(devnull, 2)
        for module in [name for name in sys.modules if name.partition(".")[0] in OURS]:
            del sys.modules[module]  # the run has its own copy
        sys.argv = self.command
        (entry_point,) = entry_points(group="console_scripts", name=self.command[0])
        entry_point.load()()
        return 0


class Starter:
    """A launcher that starts one process per task."""

    def __init__(self) -> None:
        self._running: dict[int, Any] = {}  # process -> specification

    def start(self, spec: Any) -> bool:
        """Start a process for a Flower task specification. Return False if its type is not allowed.

        Raises
        ------
        Task
            In a forked process.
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
        sys.stdout.flush()
        if can_fork():
            assert threading.active_count() == 1, "cannot fork while other threads are running"
            process = os.fork()
        else:
            process = spawn_module(MODULE, [TASK], json.dumps([command, spec.suppress_output]).encode())
        if not process:
            raise Task(command, spec.suppress_output)
        self._running[process] = spec
        return True

    def clean(self) -> None:
        """Reap finished processes, and report failures to the SuperLink.

        A killed task cannot report itself, and the run would wait a minute or more for its heartbeat.
        """
        for process in list(self._running):
            ended, status = os.waitpid(process, os.WNOHANG)
            if ended:
                spec = self._running.pop(process)
                if status:
                    _report_failure(spec, ENDED + how_ended(os.waitstatus_to_exitcode(status)))


def _report_failure(spec: Any, reason: str) -> None:
    """Ask the SuperLink to mark a task as failed. It rejects this if the task has reported its own result."""
    import httpx

    from clients.flower_patches.pinned_executor import (
        PushTaskOutputRequest,
        SimulationIoConnection,
        SubStatus,
        validate_and_resolve_root_certificates,
    )

    authority = validate_and_resolve_root_certificates(spec.root_certificates_path, spec.insecure)
    connection = SimulationIoConnection(spec.runtime_api_address, spec.insecure, authority, token=spec.token)
    # Do not retry: Flower would interrupt this process, because a finished task's token is rejected.
    connection._retry_invoker.should_giveup = lambda error: True  # noqa: SLF001
    with suppress(httpx.HTTPError):  # an unreachable SuperLink misses the heartbeat
        connection._stub.PushTaskOutput(  # noqa: SLF001
            PushTaskOutputRequest(sub_status=SubStatus.FAILED, details=reason)
        )
    connection._disconnect()  # noqa: SLF001


def install() -> None:
    """Patch Flower's executor to launch tasks with a `Starter`. Raises UnknownFlower for an unsupported Flower."""
    check_shapes("executor")
    from clients.flower_patches.pinned_executor import ExecutionSpec, LaunchResult, SubprocessExecutor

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
    """Run the executor, or a task in its child. Return the exit status, which is 3 for an unsupported Flower."""
    # Some shells pass SIGCHLD on as ignored, which would hide the children's exit statuses.
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    try:
        install()
    except UnknownFlower as error:
        print(f"Error: {error}", file=sys.stderr)
        return 3
    if sys.argv[1:] == [TASK]:
        return Task(*json.load(sys.stdin)).run()
    sys.argv[0] = "flower-superexec"
    try:
        run_patiently("flower-superexec")
    except Task as task:
        started = task
    return started.run()


if __name__ == "__main__":
    sys.exit(main())
