"""The client mod: gives the app the merged model, and replaces its trained model by a signed update."""

from __future__ import annotations

import math
from collections.abc import Callable

from flwr.app import ConfigRecord, Context, Message, RecordDict

from symphony_fl.exchange.codecs.floats import CodingError
from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.peer import GossipClient
from symphony_fl.flower.protocol import (
    KEY,
    MAX_EXAMPLES,
    Packet,
    Reply,
    Request,
    decode_record,
    encode_record,
)
from symphony_fl.flower.unsupported import check_mod_order

Handler = Callable[[Message, Context], Message]


def gossip_mod(*, allow_earlier_mods: bool = False) -> Callable[[Message, Context, Handler], Message]:
    """Create the mod for ``ClientApp(mods=[gossip_mod()])``.

    It must be listed first, so that other mods see whole models. Its settings come from `GossipStrategy`, and messages
    of other strategies pass through unchanged.

    Parameters
    ----------
    allow_earlier_mods : accept mods before this one, such as loggers. They cannot read or change the model.
    """
    return _handle_message if allow_earlier_mods else _handle_as_first_mod


def _handle_as_first_mod(message: Message, context: Context, call_next: Handler) -> Message:
    """Handle a message. For a gossip request inside another mod, raise GossipError before the app runs."""
    if KEY in message.content:
        check_mod_order()
    return _handle_message(message, context, call_next)


def _handle_message(message: Message, context: Context, call_next: Handler) -> Message:
    """Handle a gossip request, and pass any other message to the app. Gossip errors become an "invalid" reply."""
    if KEY not in message.content:
        return call_next(message, context)
    try:
        return _handle_request(decode_record(message.content, Request), message, context, call_next)
    except (GossipError, CodingError) as error:
        return _build_reply(message, Reply("invalid", error=str(error)[:1000]))


def _handle_request(request: Request, message: Message, context: Context, call_next: Handler) -> Message:
    """Merge the delivered updates, then run the app, return the model or sum packets, as the request asks.

    A trained model is replaced by its signed update. The client's state is saved unless the app fails. The reply is
    "lost" if the request needs a state that the client lacks.
    """
    peer = GossipClient.load(context.state, request, message.content)
    if peer is None:
        return _build_reply(message, Reply("lost"))
    peer.merge_deliveries(request)
    partition = context.node_config.get("partition-id")
    status = Reply("ok", partition if isinstance(partition, int) else 0, peer.rejected)
    if request.action == "fetch":
        weights, buffers = peer.model
        reply = _build_reply(message, status._replace(model=weights.astype("<f4").tobytes() + buffers))
    elif request.inputs is not None:
        total = peer.sum_packets(request.inputs)
        reply = _build_reply(message, status._replace(packet=total, rejected=peer.rejected))
    else:
        message.content = build_content(peer, message.content)
        reply = call_next(message, context)
        if reply.has_error():
            return reply
        # As under FedAvg, the strategy decides about a reply without a model or an example count.
        has_update = request.action == "train" and reply.content.array_records
        packet = extract_update(peer, reply.content, needs_examples=False) if has_update else None
        reply.content[KEY] = encode_record(status._replace(packet=packet))
    peer.save(context.state)
    return reply


def _build_reply(message: Message, reply: Reply) -> Message:
    """Build a reply to `message` that holds only the gossip protocol's record."""
    return Message(RecordDict({KEY: encode_record(reply)}), reply_to=message)


def build_content(peer: GossipClient, received: RecordDict) -> RecordDict:
    """Return the content that FedAvg would have sent: the app's records with the client's merged model.

    The config also gets ``shared-<metric>``, the shared metric's network average, if there is one.
    """
    settings = peer.settings
    content = RecordDict({name: record for name, record in received.items() if name != KEY})
    content[settings.arrayrecord_key] = peer.format.build_record(peer.model)
    if (average := peer.average_metric()) is not None:
        config = content.config_records[settings.configrecord_key]
        content[settings.configrecord_key] = ConfigRecord(
            {**config, f"shared-{settings.shared_metric}": average}
        )
    return content


def extract_update(peer: GossipClient, content: RecordDict, *, needs_examples: bool = True) -> Packet:
    """Remove the trained model from a train reply, and return its signed, compressed update. Other records stay.

    Raises GossipError if the model, a valid example count or the shared metric is missing. Without ``needs_examples``,
    a missing count gives an update of weight 0.
    """
    key = peer.settings.arrayrecord_key
    names = list(content.array_records)
    if key not in names and len(names) != 1:
        raise GossipError(
            f"the train reply must contain one ArrayRecord, or one named {key!r}; it has {names}"
        )
    name = key if key in names else names[0]
    arrays = content.array_records[name]
    metrics = {
        metric: value for record in content.metric_records.values() for metric, value in record.items()
    }

    def read_metric(key: str) -> float:
        """Return the train reply's metric `key`. Raises GossipError if it is missing or not a single number."""
        value = metrics.get(key)
        if not isinstance(value, int | float):
            raise GossipError(
                f"the train reply's MetricRecord needs the number {key!r}; it has {list(metrics)}"
            )
        return float(value)

    is_counted = needs_examples or peer.settings.weighted_by_key in metrics
    examples = read_metric(peer.settings.weighted_by_key) if is_counted else 0.0
    if not 0 <= examples <= MAX_EXAMPLES:
        raise GossipError(
            f"{peer.settings.weighted_by_key!r} is {examples}; report a number from 0 to {MAX_EXAMPLES:g}"
        )
    shared = (
        read_metric(peer.settings.shared_metric) if peer.settings.shared_metric and is_counted else math.nan
    )
    del content[name]
    return peer.seal_update(arrays, examples, shared if math.isfinite(shared) else None)
