"""Many agents behind one SuperNode: a node's message carries the messages of all its agents, and its reply the replies.

This is a ClientApp mod, transparent to the message handler. The handler is called once per agent, with that
agent's content and a context in which `partition-id` is the agent's number. A failing agent is reported as
such and affects no other. Each agent has its own state directory, inside the node's if one is configured. The
server's half is `strategies/grids/multiplex.py`; both take the format of a batch from here.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from flwr.app import Array, ArrayRecord, ConfigRecord, Context, Message, RecordDict
from google.protobuf.message import DecodeError

from clients.flower_patches.portable import decode_content, encode_content
from clients.protocol.messages import MessageError, config_value
from symphony_fl.exchange.messages.bundle import pack_bundle, unpack_bundle
from symphony_fl.refusals import Refusal

BATCH = "batch"
PER_NODE = "agents-per-node"
FAILED = "!"  # ends the label of an agent that failed; its bytes are the reason
MAX_AGENTS = 4096
MAX_REASON = 2000  # characters


def each_agent(
    message: Message, context: Context, call_next: Callable[[Message, Context], Message]
) -> Message:
    """Call the handler once per agent of a batch, or once for an ordinary message. This is a ClientApp mod.

    The agents' replies are returned as one batch, in which an exception becomes that agent's error text.
    """
    if BATCH not in message.content.array_records:
        return call_next(message, context)
    per_node = int(config_value(message.content, PER_NODE, int))
    replies: dict[str, bytes] = {}
    for slot, data in unpack_batch(message.content).items():
        message.content = unpack_content(data)
        try:
            reply = call_next(message, _build_agent_context(context, per_node, slot))
            replies[slot] = pack_content(reply.content)
        except Exception as error:
            # As in Flower, a failure becomes a reply, so it cannot affect the other agents. On a device, the
            # handler's error text is already safe to send (`error_replies.py`).
            replies[slot + FAILED] = f"{type(error).__name__}: {error}"[:MAX_REASON].encode()
    return Message(pack_batch(replies), reply_to=message)


def pack_batch(parts: Mapping[str, bytes]) -> RecordDict:
    """Pack serialized contents, keyed by each agent's index on its node (its slot), into one message content."""
    data = pack_bundle(parts)
    return RecordDict(
        {BATCH: ArrayRecord({BATCH: Array(dtype="uint8", shape=(len(data),), stype="opaque", data=data)})}
    )


def batch_for(parts: Mapping[str, bytes], per_node: int) -> RecordDict:
    """Pack a batch for a node, with the agents per node that it needs to number its agents."""
    content = pack_batch(parts)
    content["config"] = ConfigRecord({PER_NODE: per_node})
    return content


def unpack_batch(content: RecordDict) -> dict[str, bytes]:
    """Return a batch's serialized contents by each agent's index on its node. Raises MessageError if malformed."""
    record = content.array_records.get(BATCH)
    if record is None or BATCH not in record:
        raise MessageError(f"{BATCH}: missing")
    try:
        return unpack_bundle(record[BATCH].data, MAX_AGENTS)
    except Refusal as error:
        raise MessageError(f"{BATCH}: {error}") from None


def pack_content(content: RecordDict) -> bytes:
    """Serialize one agent's content in Flower's format."""
    return bytes(encode_content(content).SerializeToString())


def unpack_content(data: bytes) -> RecordDict:
    """Deserialize one agent's content from a RecordDict protobuf. Raises MessageError if it is malformed."""
    try:
        return decode_content(data)
    except (DecodeError, ValueError, TypeError, KeyError) as error:
        raise MessageError(f"{BATCH}: {str(error)[:200]}") from None


def _build_agent_context(context: Context, per_node: int, slot: str) -> Context:
    """Return the context of the node's agent with index `slot`, with its own `partition-id` and state directory.

    Its id is the node's `partition-id` * `per_node` + `slot`. Raises MessageError for an invalid slot.
    """
    if not slot.isdecimal() or len(slot) > 4 or not int(slot) < per_node <= MAX_AGENTS:
        raise MessageError(
            f"{BATCH}: invalid slot {slot!r:.80} of {per_node}; the slot must be below {PER_NODE}, "
            f"which is limited to {MAX_AGENTS}"
        )
    agent_id = int(context.node_config["partition-id"]) * per_node + int(slot)
    config = {**context.node_config, "partition-id": agent_id}
    if context.node_config.get("home"):
        config["home"] = f"{context.node_config['home']}/{agent_id:04d}"
    return Context(context.run_id, context.node_id, config, context.state, context.run_config)
