"""The ClientApp.

On a device, the node's configuration names the `socket` of a long-lived agent process (`agent_process.py`),
and this app only forwards messages. Flower may restart it for every message, so it loads no model.
Simulations and stock SuperNodes have no agent process, and the service runs in this one.
"""

from __future__ import annotations

import gc
import os
import sys
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

_APP_FOLDER = Path(__file__).resolve().parent.parent
if os.path.basename(sys.argv[0]) == "flwr-simulation":
    # Simulated ClientApps import from the local SuperLink's working folder ahead of this bundle: with two
    # checkouts on one machine, the other one's code would run. The first import of ours decides, so do it here.
    os.chdir(_APP_FOLDER)
    sys.path.insert(0, str(_APP_FOLDER))

    # This is also the last opportunity to secure Ray, which starts in this thread right after this module is
    # loaded.
    from clients.flower_patches.ray_security import secure_ray

    secure_ray()

from flwr.app import ConfigRecord, Context, Message, RecordDict  # noqa: E402
from flwr.clientapp import ClientApp  # noqa: E402

from clients.protocol.error_replies import NodeError, on_device, refusing  # noqa: E402
from clients.protocol.messages import CONFIG, NUM_PARTITIONS  # noqa: E402
from clients.protocol.multiplex import each_agent  # noqa: E402
from clients.transport.agent_client import call_agent  # noqa: E402
from symphony_fl.storage.folders import closed_folder, home_folder, run_folder, symphony_folder  # noqa: E402

if TYPE_CHECKING:
    from clients.service.service import Service

app = ClientApp(mods=[refusing, each_agent, refusing])  # wraps the batch and each agent


@app.query("partitions")
def report_partitions(message: Message, context: Context) -> Message:
    """Return the node config's `num-partitions`, or 0 if it is unset."""
    config = ConfigRecord({NUM_PARTITIONS: _read_node_integer(context, NUM_PARTITIONS, 0)})
    return Message(RecordDict({CONFIG: config}), reply_to=message)


@app.query("hello")
def hello(message: Message, context: Context) -> Message:
    """Answer the handshake with the agent's identity."""
    return _answer("hello", message, context)


@app.query("start")
def start(message: Message, context: Context) -> Message:
    """Return the agent's initial adapter, or adopt a neighbour's."""
    return _answer("start", message, context)


@app.query("state")
def state(message: Message, context: Context) -> Message:
    """Return the shared state for a late joiner, or load it."""
    return _answer("state", message, context)


@app.query("adapter")
def adapter(message: Message, context: Context) -> Message:
    """Return the agent's current adapter, FedAvg's starting point."""
    return _answer("adapter", message, context)


@app.query("sum")
def sum_updates(message: Message, context: Context) -> Message:
    """Sum the updates of the agent's subtree."""
    return _answer("sum", message, context)


@app.query("launch")
def launch(message: Message, context: Context) -> Message:
    """Start the agent's own training loop in an autonomous run, or update its roster if it is running."""
    return _answer("launch", message, context)


@app.query("sync")
def sync(message: Message, context: Context) -> Message:
    """Return an autonomous agent's reports, and exchange the packets that need the mailbox."""
    return _answer("sync", message, context)


@app.train()
def train(message: Message, context: Context) -> Message:
    """Merge the received updates, train one round and return the outbox."""
    return _answer("train", message, context)


@app.evaluate()
def evaluate(message: Message, context: Context) -> Message:
    """Merge the received updates, then answer the held-out tasks of all skills."""
    return _answer("evaluate", message, context)


def _answer(kind: str, message: Message, context: Context) -> Message:
    """Forward the message to the device's agent process if a `socket` is configured, or else handle it here."""
    socket = context.node_config.get("socket")
    if socket:
        content = call_agent(Path(str(socket)), kind, message.content)
    else:
        content = _answer_here(kind, message.content, context)
    return Message(content, reply_to=message)


@cache
def _import_service() -> type[Service]:
    """Import and return `Service`, and thus torch, with garbage collection off: it would waste a sixth of the time."""
    gc.disable()
    try:
        from clients.service.service import Service
    finally:
        gc.freeze()
        gc.enable()
    return Service


def _answer_here(kind: str, content: RecordDict, context: Context) -> RecordDict:
    """Handle a message in this process, with the state directory and resources of a SuperNode or a simulation."""
    Service = _import_service()
    from symphony_fl.build.placement import claim_resources
    from symphony_fl.build.resources import set_local_resources
    from symphony_fl.launch.agent_warnings import show_agent_warnings

    agent_id = _read_node_integer(context, "partition-id")
    if on_device(context):  # never `run-dir`: the author of a run must not choose a folder on this device
        from clients.service.stock_node import answer_on_node

        node = context.node_config.get("home") or closed_folder(symphony_folder()) / "nodes" / str(agent_id)
        return answer_on_node(agent_id, Path(str(node)).expanduser(), context.node_config, kind, content)
    folder = run_folder(str(context.run_config.get("run-dir", "")), context.run_id)
    with show_agent_warnings():
        set_local_resources(claim_resources(folder))
        return Service.in_process(agent_id, home_folder(folder, agent_id)).answer(kind, content)


def _read_node_integer(context: Context, key: str, default: int | None = None) -> int:
    """Return a non-negative integer from the node config. Raises NodeError if it is invalid, or required and unset."""
    value = str(context.node_config.get(key, default))
    if not value.isdecimal():
        problem = (
            f"--node-config: {key} must be a non-negative integer, as in 'partition-id=0 num-partitions=2'"
        )
        raise NodeError(problem, problem)
    return int(value)
