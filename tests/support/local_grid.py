"""A Grid that calls a real ClientApp in this process. Message contents pass through Flower's serialization."""

from flwr.app import Context, Error, Message, RecordDict
from flwr.common.serde import recorddict_from_proto, recorddict_to_proto

try:
    from flwr.supercore.task_identity import TaskIdentity
except ImportError:  # older releases of Flower need no identity
    TaskIdentity = type("TaskIdentity", (), {})


class LocalGrid:
    """Node i + 1 has partition i. Set `intercept(message, deliver)` to drop or change messages."""

    def __init__(self, app, nodes):
        TaskIdentity.run_id = TaskIdentity.node_id = TaskIdentity.task_id = 1  # Flower's runtime sets these
        self.app = app
        self.contexts = {}
        self.bytes = 0
        self.intercept = lambda message, deliver: deliver(message)
        for partition in range(nodes):
            self.start_node(partition + 1, partition, nodes)

    def start_node(self, node_id, partition, partitions=0):
        config = {"partition-id": partition, "num-partitions": partitions}
        self.contexts[node_id] = Context(
            run_id=1, node_id=node_id, node_config=config, state=RecordDict(), run_config={}
        )

    def get_node_ids(self):
        return list(self.contexts)

    def send_and_receive(self, messages, *, timeout=None):
        replies = [self.intercept(message, self._deliver) for message in messages]
        return [reply for reply in replies if reply is not None]

    def _deliver(self, message):
        node_id = message.metadata.dst_node_id
        copy = Message(
            self._transfer(message.content), dst_node_id=node_id, message_type=message.metadata.message_type
        )
        try:
            reply = self.app(copy, self.contexts[node_id])
        except Exception as error:
            return Message(Error(2, repr(error)), reply_to=message)
        if reply.has_content():
            reply.content = self._transfer(reply.content)
        return reply

    def _transfer(self, content):
        proto = recorddict_to_proto(content)
        self.bytes += proto.ByteSize()
        return recorddict_from_proto(proto)
