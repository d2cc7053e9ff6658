"""Strategies that push and pull their messages, on Flower's in-memory grid."""

import time
from contextlib import contextmanager

import pytest
from flwr.app import ConfigRecord, Message, RecordDict
from flwr.serverapp.strategy import FedAvg, Result
from gossip_app import assert_close, create_grid, run, to_arrays
from loopback import Loopback

from symphony_fl.flower import GossipStrategy
from symphony_fl.flower.baseline import CountingGrid


def pull(grid, ids):
    pending, replies, deadline = set(ids), [], time.monotonic() + 60
    while pending:
        assert time.monotonic() < deadline, "a reply never came"
        time.sleep(0.002)
        replies += grid.pull_messages(pending)
        pending -= {reply.metadata.reply_to_message_id for reply in replies}
    return replies


class Polling(FedAvg):
    def exchange(self, grid, messages):
        return pull(grid, grid.push_messages(messages))

    def start(self, grid, initial_arrays, num_rounds=3):
        result, config = Result(arrays=initial_arrays), ConfigRecord()
        for number in range(1, num_rounds + 1):
            replies = self.exchange(grid, self.configure_train(number, result.arrays, config, grid))
            result.arrays = self.aggregate_train(number, replies)[0]
            replies = self.exchange(grid, self.configure_evaluate(number, result.arrays, config, grid))
            result.evaluate_metrics_clientapp[number] = self.aggregate_evaluate(number, replies)
        return result


class OneByOne(Polling):
    def exchange(self, grid, messages):
        replies = []
        for message in messages:
            grid.push_messages([message])
            replies += pull(grid, [message.metadata.message_id])
        return replies


class Impatient(Polling):
    """Ends round 2 without partition 0, whose reply it pulls afterwards."""

    def exchange(self, grid, messages):
        if messages[0].content["config"]["server-round"] != 2:
            return super().exchange(grid, messages)
        if messages[0].metadata.message_type == "evaluate":
            (self.late_reply,) = pull(grid, [self.late_id])
            return super().exchange(grid, messages)
        self.late_id, *ids = grid.push_messages(
            sorted(messages, key=lambda one: one.metadata.dst_node_id != grid.first)
        )
        return pull(grid, ids)


@contextmanager
def open_grid():
    """Yield a grid of four nodes, of which one loses its state in round 3."""
    clients = create_grid()

    def handle(partition, message):
        if (
            (partition, message.metadata.message_type) == (1, "train")
            and ("evaluate", 2, 1) in clients.seen
            and not lost
        ):
            lost.append(clients.contexts[2].state)
            clients.contexts[2].state = RecordDict()
        (reply,) = clients.send_and_receive(
            [Message(message.content, partition + 1, message.metadata.message_type)]
        )
        return Message(reply.content, reply_to=message)

    loop, lost = Loopback(handle), []
    loop.grid.first, *_ = map(loop.join, range(4))
    loop.grid.pull_interval = 0.002
    with loop.working() as grid:
        yield grid


@pytest.mark.parametrize("custom", [Polling, OneByOne, Impatient])
@pytest.mark.parametrize("rule", ["epidemic", "tree", "average"])
def test_the_result_is_that_of_fedavg(custom, rule, caplog):
    gossip, results = type("Gossip", (custom, GossipStrategy), {})(rule=rule, density=1), []
    for strategy in (gossip, custom()):
        with open_grid() as grid:
            result = run(strategy, grid, 4)
        results.append(to_arrays(result.arrays) | dict(result.evaluate_metrics_clientapp[4]))
        del results[-1]["bn.num_batches_tracked"]  # FedAvg makes it a float
    assert_close(*results)
    assert "download whole models" not in caplog.text and "has lost its state" in caplog.text
    assert custom is not Impatient or gossip.late_reply.has_error()


def test_a_watched_strategy_counts_the_same_bytes_either_way():
    with open_grid() as grid:
        pushed, sent = CountingGrid(grid), CountingGrid(grid)
        run(Polling(), pushed, 2)
        run(FedAvg(), sent, 2)
    assert pushed.traffic == sent.traffic and sent.traffic.sent
