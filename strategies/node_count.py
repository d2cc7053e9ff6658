"""The number of SuperNodes available to a run."""

from __future__ import annotations

import time
from logging import INFO

from flwr.app import Message, RecordDict
from flwr.common import log
from flwr.serverapp import Grid

from clients.protocol.messages import NUM_PARTITIONS, MessageError, config_value
from strategies.roster import RosterError

PARTITIONS_QUERY = "query.partitions"
POLL_SECONDS = 0.1
STABLE_POLLS = 20


def count_simulated_nodes(grid: Grid, wanted: int, timeout: float) -> int:
    """Return `num-supernodes`, or `wanted` if that is less.

    Flower does not pass the setting to the ServerApp, and registers the nodes on another thread after starting it.
    A count below `wanted` is therefore final only once it stops growing.
    """
    count = len(_wait_for_nodes(grid, timeout))
    stable = 0
    while count < wanted and stable < STABLE_POLLS:
        time.sleep(POLL_SECONDS)
        previous = count
        count = len(list(grid.get_node_ids()))
        stable = stable + 1 if count == previous else 0
    return min(count, wanted)


def count_deployed_nodes(grid: Grid, wanted: int, timeout: float) -> int:
    """Return the largest `num-partitions` of the connected SuperNodes, or `wanted` if that is less or none sets it.

    Unlike the number of connections, this does not depend on when each node starts.
    """
    nodes = _wait_for_nodes(grid, timeout)
    if len(nodes) >= wanted:
        return wanted
    queries = [Message(RecordDict(), node, PARTITIONS_QUERY) for node in nodes]
    declared = max(map(_read_partitions, grid.send_and_receive(queries, timeout=timeout)), default=0)
    return min(declared, wanted) if declared > 0 else wanted


def _read_partitions(reply: Message) -> int:
    """Return the `num-partitions` in a node's reply, or 0 for an error or a malformed reply."""
    try:
        return 0 if reply.has_error() else config_value(reply.content, NUM_PARTITIONS, int)
    except MessageError:
        return 0


def _wait_for_nodes(grid: Grid, timeout: float) -> list[int]:
    """Wait for the first SuperNode, and return the connected node ids. Raises RosterError after `timeout` seconds."""
    deadline = time.monotonic() + timeout
    if not list(grid.get_node_ids()):
        log(INFO, "waiting for the first SuperNode")
    while not (nodes := list(grid.get_node_ids())):
        if time.monotonic() > deadline:
            raise RosterError(f"no SuperNode connected within limits.wait_for_nodes = {timeout:g} s")
        time.sleep(POLL_SECONDS)
    return nodes
