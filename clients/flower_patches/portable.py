"""Flower's private names that exist in every supported release.

`flwr run`, in-process runs and stock SuperNodes use no others, so a new release of Flower is adapted to here.
"""

from __future__ import annotations

from typing import Any

from flwr.app import Message, RecordDict
from flwr.common.constant import SUPERLINK_NODE_ID, ErrorCode
from flwr.common.serde import recorddict_from_proto, recorddict_to_proto
from flwr.proto.recorddict_pb2 import RecordDict as RecordDictProto
from flwr.serverapp import Grid
from flwr.supercore.inflatable.inflatable_utils import ObjectPushError
from flwr.supercore.run import Run
from flwr.supercore.task_identity import TaskIdentity

__all__ = [
    "SUPERLINK_NODE_ID",
    "ErrorCode",
    "ObjectPushError",
    "Run",
    "decode_content",
    "encode_content",
    "get_retry_invoker",
    "set_message_id",
    "set_task_identity",
]


def encode_content(content: RecordDict) -> Any:
    """Return a message's content as a protobuf message."""
    return recorddict_to_proto(content)


def decode_content(data: bytes) -> RecordDict:
    """Parse serialized protobuf as a message's content."""
    return recorddict_from_proto(RecordDictProto.FromString(data))


def set_message_id(message: Message, message_id: str) -> None:
    """Assign a message's id, as Flower's grids do."""
    message.metadata.__dict__["_message_id"] = message_id


def set_task_identity(run_id: int, node_id: int) -> None:
    """Set Flower's process-wide run and node ids, so that a process that Flower did not start can create messages."""
    TaskIdentity.run_id = run_id
    TaskIdentity.node_id = node_id
    TaskIdentity.task_id = 1


def get_retry_invoker(grid: Grid) -> Any:
    """Return the retry policy of a deployment's grid, or None for a simulation's."""
    from flwr.superlink.grid.http_grid import HttpGrid  # slow to import, and not needed in-process

    return grid._retry_invoker if isinstance(grid, HttpGrid) else None  # noqa: SLF001
