"""Synchronous rounds under the `tree` rule: after training, agents sum their updates level by level.

The server only routes. It holds each message until a relay has summed it, so a relay's failure loses nothing. A root
persists its result before replying, and a resumed run delivers that result instead of computing another.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import partial
from logging import INFO, WARNING

from flwr.app import ArrayRecord, ConfigRecord, Message, RecordDict
from flwr.common import log
from flwr.serverapp import Grid

from clients.protocol.addressing import CONTRIBUTION, RESULT, handed_over_by, label_for
from clients.protocol.messages import CONFIG, IS_RESULT, MAIL, ROUND, SUM, pack_envelopes
from strategies.gossip import Gossip
from strategies.mail_router import MailRouter
from strategies.mailbox import MAX_ENVELOPE
from strategies.recorder import Recorder
from strategies.roster import Roster
from symphony_fl.exchange.aggregation.tree import Tree, reduce_tree


class ResultRouter(MailRouter):
    """Collect the agents' updates, and deliver results with only their authors' keys."""

    def __init__(self, roster: Roster, recorder: Recorder, finished: int) -> None:
        super().__init__(None, roster, recorder, finished=finished)
        self.everybody = False
        self.updates: dict[int, dict[int, bytes]] = {}  # by round and agent

    def introduction(self, agent: int, number: int) -> dict[str, str | bytes]:
        """Return the keys and addresses of only the roots whose results are pending for the agent."""
        return self.roster.introduction({int(handed_over_by(label)) for label in self.mail(agent)})

    def post(self, agent: int, number: int, outbox: Mapping[str, bytes]) -> None:
        """Hold the agent's update of round `number` for summing, unless it is oversized. Nothing is delivered."""
        super().post(agent, number, {})
        if 0 < len(outbox.get(CONTRIBUTION, b"")) <= MAX_ENVELOPE:
            self.updates.setdefault(number, {})[agent] = outbox[CONTRIBUTION]

    def post_result(self, root: int, number: int, data: bytes) -> None:
        """Queue `data`, the message with the final sum of round `number`, signed by agent `root`, for every agent."""
        self.mailbox.post(root, number, range(self.roster.agents), {label_for(0): data})


class TreeGossip(Gossip):
    """Gossip with in-network aggregation. `fan_in` is the number of children per relay; see `Gossip` for the rest."""

    router: ResultRouter

    def __init__(
        self, fan_in: int, roster: Roster, recorder: Recorder, *, finished: int, silence: float
    ) -> None:
        router = ResultRouter(roster, recorder, finished)
        super().__init__(None, roster, recorder, finished=finished, silence=silence, router=router)
        self._build_tree = partial(Tree, roster.agents, fan_in)
        self._stored: dict[int, tuple[int, bytes]] = {}  # by round: the root and result from before a resume
        for round in sorted({round for member in roster.members() for round in member.outbox}):
            results = {
                m.agent: m.outbox[round][RESULT]
                for m in roster.members()
                if RESULT in m.outbox.get(round, ())
            }
            if results:  # a later root was asked only because the earlier one's reply was lost
                root = max(results, key=self._build_tree(round).locate)
                self._stored[round] = root, results[root]

    def summary(self) -> None:
        """Log the shape of the tree."""
        tree = self._build_tree(0)
        log(INFO, "\t└──> tree over %d agents: fan-in %d, depth %d", tree.agents, tree.fan_in, tree.depth)

    def configure_train(
        self, server_round: int, arrays: ArrayRecord, config: ConfigRecord, grid: Grid
    ) -> Iterable[Message]:
        """Complete the rounds that a resume interrupted, then continue as `Gossip` does."""
        self._grid = grid
        self._config = config
        if server_round == 1 and self.finished:
            for round in [round for round in self._stored if round < self.finished]:
                root, data = self._stored.pop(round)
                self.router.post_result(root, round, data)
            self._finish_exchange(self.finished)
        return super().configure_train(server_round, arrays, config, grid)

    def _finish_exchange(self, round: int) -> None:
        """Have the relays sum the round's updates, or reuse a sum from before a resume, and post it to all agents."""
        updates = self.router.updates.get(round, {})
        self.router.updates = {}
        result = self._stored.pop(round, None) or reduce_tree(
            self._build_tree(round), updates, partial(self._request_sums, round)
        )
        if result is not None:
            self.router.post_result(result[0], round, result[1])
        elif updates:
            log(
                WARNING,
                "symphony: warning: no root summed round %d; agents will resend their updates",
                round,
            )

    def _request_sums(
        self, round: int, groups: Mapping[int, Mapping[int, bytes]], is_result: bool
    ) -> dict[int, bytes]:
        """Send each connected relay its inputs, given as {relay: {author: message}}, and return the sums by relay.

        Relays that fail are left out. `is_result` requests the root's final sum.
        """
        messages = []
        for member in self.roster.present():
            if (inputs := groups.get(member.agent)) is None:
                continue
            config = {**self._config, ROUND: round, IS_RESULT: is_result, **self.roster.introduction(inputs)}
            mail = pack_envelopes({str(author): data for author, data in inputs.items()})
            messages.append(
                Message(RecordDict({CONFIG: ConfigRecord(config), MAIL: mail}), member.node, f"query.{SUM}")
            )
            self.recorder.message(member.agent, messages[-1])
        sums = {}
        replies = self._grid.send_and_receive(messages, timeout=self.silence) if messages else []
        for relay, reply in self._answers(replies):
            if relay not in groups or (report := self.recorder.read(SUM, round, relay, reply)) is None:
                continue
            self.recorder.count_rejections(relay, report.metrics)
            for author, data in groups[relay].items():
                self.recorder.edge(author, relay, len(data))
            data = self.router.outbox(round, relay, reply).get(RESULT if is_result else CONTRIBUTION, b"")
            if 0 < len(data) <= MAX_ENVELOPE:
                sums[relay] = data
        return sums
