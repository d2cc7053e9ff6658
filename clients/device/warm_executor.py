"""Runs the installed ClientApp for the messages of a device's SuperNode: one forked child per message.

    python -m clients.device.warm_executor --runtime-api-address HOST:PORT --secret-file FILE

Under `flower-supernode --isolation process`, Flower leaves it to a separate `flower-superexec` to start a
`flwr-clientapp` for every message. That process loads Flower each time, which takes seconds, and then installs and
imports the bundle (FAB) that came with the run. This one loads Flower and the installed ClientApp once, asks the node
for tasks as `flower-superexec` does, and answers each in a forked child. It pulls and pushes by Flower's own
functions and opens no bundle: the code that runs is the code installed here. A ClientApp that fails takes only its
child with it. Where forking is unsafe, the children are spawned.

`internals.py` lists the Flower internals used here, and checks them at startup.
"""

from __future__ import annotations

import argparse
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from logging import ERROR, INFO
from pathlib import Path
from typing import Any

from flwr.app import Error, Message
from flwr.clientapp import ClientApp
from flwr.common import log

from clients.device.doorbell import Doorbell
from clients.device.run_admission import admit_run
from clients.flower_patches import internals as flower_internals
from clients.flower_patches.pinned_device import (
    AcquireTaskRequest,
    HeartbeatSender,
    RuntimeHttpClient,
    RuntimeTokenHttpInterceptor,
    RuntimeVersionHttpInterceptor,
    SubStatus,
    SuperExecAuthHttpInterceptor,
    TaskType,
    make_simple_http_retry_invoker,
    make_task_heartbeat_fn_http,
    start_parent_process_monitor,
)
from clients.flower_patches.pinned_device import run_clientapp as flower
from clients.flower_patches.portable import ErrorCode
from symphony_fl.launch.prctl import end_with_parent
from symphony_fl.launch.processes import can_fork, spawn_module

POLL_SECONDS = 0.1  # for ALERT_SECONDS after the doorbell rang
ALERT_SECONDS = 3.0
IDLE_POLL_SECONDS = 3.0
PULL_SECONDS = 0.05  # initial backoff for pulling a message's missing parts


def main() -> int:
    """Run the executor. Print the reason and return 3 for an unsupported Flower."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0] if __doc__ else None)
    parser.add_argument("--runtime-api-address", metavar="HOST:PORT", required=True)
    parser.add_argument(
        "--secret-file",
        metavar="FILE",
        type=Path,
        required=True,
        help="File with the node's SuperExec secret.",
    )
    parser.add_argument(
        "--task", action="store_true", help="Answer the task whose token is on standard input."
    )
    options = parser.parse_args()
    try:
        flower_internals.check()
    except flower_internals.UnknownFlower as error:
        print(error, file=sys.stderr)
        return 3
    from clients.client_app import app  # loaded once, for all children

    # A fork asks for the message while the node is still fetching it; Flower would then wait a whole second.
    pull = flower.pull_and_inflate_object_from_tree  # type: ignore[attr-defined]
    flower.pull_and_inflate_object_from_tree = partial(pull, initial_backoff=PULL_SECONDS)  # type: ignore[attr-defined]
    if options.task:
        answer_task(options.runtime_api_address, sys.stdin.read(), app, os.getppid())
    else:
        serve(
            options.runtime_api_address,
            options.secret_file.read_bytes(),
            app,
            Doorbell(options.secret_file.parent),
        )
    return 0


def serve(address: str, secret: bytes, app: ClientApp, doorbell: Doorbell | None = None) -> None:
    """Start a child for every task of the node at `address`, forever. Starts no threads, which forks would lose.

    `secret` is the content of the node's SuperExec secret file, which authenticates the polls for tasks.
    With a `doorbell`, an idle executor polls less often until it rings.
    """
    acquire = _build_task_source(address, secret)
    log(INFO, "executor: polling %s for messages", address)
    alert_until = time.monotonic() + ALERT_SECONDS
    while True:
        answer = acquire()
        if not (answer.HasField("task") and answer.token):
            if doorbell is None or time.monotonic() < alert_until:
                time.sleep(POLL_SECONDS)
            elif doorbell.wait(IDLE_POLL_SECONDS):
                alert_until = time.monotonic() + ALERT_SECONDS
        elif can_fork():
            _fork(partial(answer_task, address, answer.token, app, os.getpid()))
        else:
            spawn_module("clients.device.warm_executor", [*sys.argv[1:], "--task"], answer.token.encode())
        _reap_children()


def answer_task(address: str, token: str, app: ClientApp, parent: int) -> None:
    """Pull a task's message, call the app and push its reply, like `flwr-clientapp` without the bundle.

    Parameters
    ----------
    address : the address of the SuperNode's local API
    token : the task's token
    app : the installed ClientApp
    parent : the id of the process whose exit ends this one
    """
    end_with_parent(signal.SIGKILL)  # Flower's monitor signals only once, and the pull can ignore it
    start_parent_process_monitor(parent)
    client = _build_client(
        address, [RuntimeVersionHttpInterceptor("flwr-clientapp"), RuntimeTokenHttpInterceptor(token)]
    )
    heartbeat = HeartbeatSender(make_task_heartbeat_fn_http(client))
    heartbeat.start()
    message, context, run, _ = flower.pull_task_input(client)
    status = SubStatus.COMPLETED
    details = ""
    try:
        admit_run(run)
        reply = app(message, context)
    except Exception as error:  # as Flower does: whatever a ClientApp raises is the reply
        log(ERROR, "executor: the ClientApp failed", exc_info=error)
        status = SubStatus.FAILED
        details = f"{type(error).__name__}: {error}"
        reply = Message(Error(ErrorCode.CLIENT_APP_RAISED_EXCEPTION, details), reply_to=message)
    flower.push_message(client, reply, context)
    flower.push_task_output(client=client, context=context, sub_status=status, details=details)
    heartbeat.stop()
    client.close()


def _fork(work: Callable[[], None]) -> None:
    """Run `work` in a child process that always exits afterwards."""
    assert threading.active_count() == 1, "cannot fork while other threads are running"
    if os.fork():
        return
    status = 1
    try:
        work()
        status = 0
    except BaseException as error:  # a child must end here
        log(ERROR, "executor: failed to handle a message", exc_info=error)
    finally:
        with suppress(OSError):  # the child must exit even if the log's disk is full
            sys.stdout.flush()
            sys.stderr.flush()
        os._exit(status)


def _reap_children() -> None:
    """Reap finished children and log their CPU time."""
    try:
        while True:
            child, _, used = os.wait4(-1, os.WNOHANG)
            if not child:
                return
            log(INFO, "executor: a message took %.2f s of CPU time", used.ru_utime + used.ru_stime)
    except ChildProcessError:
        return


def _build_task_source(address: str, secret: bytes) -> Callable[[], Any]:
    """Return a function that polls the SuperNode once for a ClientApp task; its response may hold none.

    `secret` is the node's SuperExec secret, which authenticates each poll.
    """
    auth = SuperExecAuthHttpInterceptor(
        master_secret=secret, protected_methods=frozenset({"/flwr.proto.Runtime/AcquireTask"})
    )
    client = _build_client(address, [RuntimeVersionHttpInterceptor(component_name="SuperExec"), auth])
    return partial(client.AcquireTask, AcquireTaskRequest(supported_task_types=[TaskType.CLIENT_APP]))


def _build_client(address: str, interceptors: list[Any]) -> RuntimeHttpClient:
    """Build a client for the node's local API. It is on loopback and requires tokens, so it uses no TLS."""
    return RuntimeHttpClient.from_server_address(
        server_address=address,
        insecure=True,
        root_certificates=None,
        interceptors=interceptors,
        retry_invoker=make_simple_http_retry_invoker(),
    )


if __name__ == "__main__":
    sys.exit(main())
