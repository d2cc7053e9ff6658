"""Flower's SuperNode, for a device that runs its installed code only.

    python -m clients.device.supernode ...    the options of `flower-supernode --isolation process`

Flower's SuperNode fetches a bundle (FAB) with every run, opens it for its configuration, and passes it to the process
that runs the ClientApp. This one never asks for a bundle. A run of the installed app is registered with the node before
Flower would look for one, and messages of any other run are answered with an error (`run_admission.py`). Only the
messages themselves configure the app.

Here the process ends with the node's loop, so that its supervisor restarts it. Flower's own process stays alive after
its loop has ended: the thread that serves the local API keeps it, and it never takes a message again. That happens,
for example, when a wrong clock makes a certificate look expired (seen with flwr 1.41). A connection that was merely
interrupted is retried; see `clients/flower_patches/tls_retry.py`.
"""

from __future__ import annotations

import hashlib
import logging
import os
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

from flwr.app import Context, Error, Message, RecordDict, UserConfig
from flwr.common import log

from clients.device.doorbell import ring
from clients.device.run_admission import RunRefused, admit_run
from clients.flower_patches import internals as flower_internals
from clients.flower_patches.pinned_device import (
    Fab,
    NodeState,
    ObjectStore,
    ObjectTree,
    RunNotRunningException,
)
from clients.flower_patches.pinned_device import start_client_internal as node
from clients.flower_patches.portable import ErrorCode, Run
from clients.flower_patches.tls_retry import run_patiently
from symphony_fl.edge.frames import MAX_BODY
from symphony_fl.edge.refused_runs import count_refused_run

NO_FAB = Fab(hashlib.sha256(b"").hexdigest(), b"", {})
Received = tuple[Message, ObjectTree]


def main() -> int:
    """Run the SuperNode. Flower raises SystemExit for an intended exit. Return 3 for an unsupported Flower."""
    try:
        flower_internals.check()
    except flower_internals.UnknownFlower as error:
        print(error, file=sys.stderr)
        return 3
    sys.argv += ["--isolation", "process"]  # the last value wins, so Flower starts no process itself
    node._pull_and_store_message = InstalledAppOnly(node._pull_and_store_message)  # type: ignore[assignment]  # noqa: SLF001
    run_patiently("flower-supernode")
    print("the SuperNode has given up its connection to the SuperLink", file=sys.stderr, flush=True)
    logging.shutdown()
    os._exit(1)  # Flower's other threads would keep running


class InstalledAppOnly:
    """A replacement for Flower's function that pulls the next message, which never fetches or opens a bundle.

    Admitted messages are passed to Flower's function. By then the node's state holds the run, so Flower never takes
    its branch for unknown runs, which fetches and opens the bundle.

    Parameters
    ----------
    pull_and_store : Flower's original function
    """

    def __init__(self, pull_and_store: Callable[..., int | None]) -> None:
        self._pull_and_store = pull_and_store

    def __call__(
        self,
        state: NodeState,
        object_store: ObjectStore,
        node_config: UserConfig,
        receive: Callable[[], Received | None],
        get_run: Callable[[int], Run],
        get_fab: Callable[[str, int], Fab],
        pull_object: Callable[[int, str], bytes],
        confirm_message_received: Callable[[int, str], None],
        trusted_entities: dict[str, str] | None,
    ) -> int | None:
        """Pull and store the next message, wake the executor, and return the run id. The signature is Flower's.

        A message of another app is answered with an error. Return None without a message, or if its run has ended.

        An unsent reply takes precedence: its run id is returned without pulling, so that Flower sends it. Flower waits
        for one reply per message, so a reply to a message that it gave up on would delay every later one by a message.
        """
        if replies := state.get_messages_legacy(is_reply=True):
            state.delete_messages(message_ids=[reply.metadata.message_id for reply in replies])
            for reply in replies:  # reading marked it as retrieved
                state.store_message(reply)
            return replies[0].metadata.run_id
        received = receive()
        if received is None:
            return None
        ring(_locate_device(node_config))
        message = received[0]
        run_id = message.metadata.run_id
        try:
            if state.get_run(run_id) is None:
                self._register_run(get_run(run_id), state, node_config)
        except RunNotRunningException:
            log(logging.INFO, "run %d has ended; ignoring message %s", run_id, message.metadata.message_id)
            return None
        except RunRefused as error:
            log(logging.WARNING, "run %d rejected: %s", run_id, error)
            count_refused_run(_locate_device(node_config), error.name)
            answer = Message(Error(ErrorCode.INVALID_FAB, str(error)), reply_to=message)
            node._insert_message(answer, state, object_store)  # noqa: SLF001
            return run_id
        return self._pull_and_store(
            state=state,
            object_store=object_store,
            node_config=node_config,
            receive=lambda: received,
            get_run=get_run,
            get_fab=_reject_fab,
            pull_object=_limit_pull_size(pull_object),
            confirm_message_received=confirm_message_received,
            trusted_entities=None,
        )

    def _register_run(self, run: Run, state: NodeState, node_config: UserConfig) -> None:
        """Register a run of the installed app with the node. Raises RunRefused for any other."""
        admit_run(run)
        context = Context(
            run_id=run.run_id,
            node_id=state.get_node_id(),
            node_config=node_config,
            state=RecordDict(),
            run_config={},
            series_id=run.series_id,
        )
        state.set_run_series_context(run.series_id, context)
        # The node's local API returns a bundle with every task and checks its hash, so store an empty one.
        state.store_fab(NO_FAB)
        state.store_run(replace(run, fab_hash=NO_FAB.hash_str))


def _reject_fab(fab_hash: str, run_id: int) -> Fab:
    """Raise RuntimeError in place of Flower's `get_fab`, because devices never download app bundles."""
    raise RuntimeError(f"run {run_id}: Flower requested an app bundle, but devices never download bundles")


def _limit_pull_size(pull_object: Callable[[int, str], bytes]) -> Callable[[int, str], bytes]:
    """Wrap `pull_object` to reject a message whose objects exceed MAX_BODY bytes in total."""
    pulled = 0

    def bounded(run_id: int, object_id: str) -> bytes:
        nonlocal pulled
        content = pull_object(run_id, object_id)
        pulled += len(content)
        if pulled > MAX_BODY:
            raise ValueError(f"run {run_id}: a message exceeds the limit of {MAX_BODY} bytes")
        return content

    return bounded


def _locate_device(node_config: dict[str, Any]) -> Path:
    """Return the device's directory, which holds the agent process's socket."""
    return Path(str(node_config["socket"])).parent


if __name__ == "__main__":
    sys.exit(main())
