"""The node's face: Flower's messages in, answers out.

On a device the node's configuration names the `socket` of a lasting agent process (`agent_process.py`), and this app
only hands mail over: Flower may start it anew for every message, so it loads no model. Simulations and stock
SuperNodes have no such process, and the service answers right here.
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

    # And the last moment before Ray starts: in this thread, right after this module is loaded.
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

app = ClientApp(mods=[refusing, each_agent, refusing])  # around all, and around each


@app.query("partitions")
def report_partitions(message: Message, context: Context) -> Message:
    """Return the node config's `num-partitions`, or 0 if it is unset."""
    config = ConfigRecord({NUM_PARTITIONS: _read_node_integer(context, NUM_PARTITIONS, 0)})
    return Message(RecordDict({CONFIG: config}), reply_to=message)


@app.query("hello")
def hello(message: Message, context: Context) -> Message:
    """Introduce the agent."""
    return _answer("hello", message, context)


@app.query("start")
def start(message: Message, context: Context) -> Message:
    """The adapter that the agent begins with; or it takes a neighbour's."""
    return _answer("start", message, context)


@app.query("state")
def state(message: Message, context: Context) -> Message:
    """What the agents have in common, for one that joins them; or it takes that for its own."""
    return _answer("state", message, context)


@app.query("adapter")
def adapter(message: Message, context: Context) -> Message:
    """The agent's adapter as it stands: FedAvg's starting point."""
    return _answer("adapter", message, context)


@app.query("sum")
def sum_updates(message: Message, context: Context) -> Message:
    """Sum the updates of the agent's subtree."""
    return _answer("sum", message, context)


@app.query("launch")
def launch(message: Message, context: Context) -> Message:
    """Start the agent's own loop in an autonomous run."""
    return _answer("launch", message, context)


@app.query("sync")
def sync(message: Message, context: Context) -> Message:
    """Return an autonomous agent's reports, and exchange the packets that need the mailbox."""
    return _answer("sync", message, context)


@app.train()
def train(message: Message, context: Context) -> Message:
    """One round: merge the mail received, train, and return what is shared."""
    return _answer("train", message, context)


@app.evaluate()
def evaluate(message: Message, context: Context) -> Message:
    """Merge what came, then answer the held-out tasks of all skills."""
    return _answer("evaluate", message, context)


def _answer(kind: str, message: Message, context: Context) -> Message:
    socket = context.node_config.get("socket")
    if socket:
        content = call_agent(Path(str(socket)), kind, message.content)
    else:
        content = _answer_here(kind, message.content, context)
    return Message(content, reply_to=message)


@cache
def _service() -> type[Service]:
    """Loads torch. What is loaded stays: looking through it for garbage meanwhile takes a sixth of the time."""
    gc.disable()
    try:
        from clients.service.service import Service
    finally:
        gc.freeze()
        gc.enable()
    return Service


def _answer_here(kind: str, content: RecordDict, context: Context) -> RecordDict:
    Service = _service()
    from symphony_fl.build.resources import set_local_resources
    from symphony_fl.config.resources import Resources, read_resources

    number = _read_node_integer(context, "partition-id")
    if on_device(context):  # never `run-dir`: the author of a run must not choose a folder on this device
        node = context.node_config.get("home") or closed_folder(symphony_folder()) / "nodes" / str(number)
        set_local_resources(Resources(at_once=1), private=True)
        return Service.on_supernode(number, Path(str(node)).expanduser()).answer(kind, content)
    folder = run_folder(str(context.run_config["run-dir"]), context.run_id)
    set_local_resources(read_resources(folder))
    return Service.in_process(number, home_folder(folder, number)).answer(kind, content)


def _read_node_integer(context: Context, key: str, default: int | None = None) -> int:
    value = str(context.node_config.get(key, default))
    if not value.isdecimal():
        problem = (
            f"--node-config: {key} must be a non-negative integer, as in 'partition-id=0 num-partitions=2'"
        )
        raise NodeError(problem, problem)
    return int(value)
