"""Synchronous gossip: Symphony's exchange between neighbours (the paper, section 5.1, eq. 3 and 4).

Each round every agent improves its own adapter, and its updates reach its neighbours on the graph G = (A, E)
with their next message (`mail_router.py`). The server is a mailbox: it opens no envelope, averages nothing
and holds no model. Flower's own round loop (`Strategy.start`) drives it; one round is one train message, and
on evaluation rounds one evaluate message, per agent.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from logging import INFO

from flwr.app import ArrayRecord, ConfigRecord, Message, MessageType, MetricRecord
from flwr.common import log
from flwr.serverapp import Grid
from flwr.serverapp.strategy import Strategy

from strategies.mail_router import MailRouter
from strategies.members.guests import Guests
from strategies.recorder import Recorder
from strategies.roster import POLL_SECONDS, Roster, RosterError
from symphony_fl.exchange.topology import Topology


class Gossip(Strategy):
    """Route envelopes between neighbours, round by round.

    Parameters
    ----------
    topology : the graph of each round, or None for agents that learn alone
    roster : the gathered agents and their nodes
    recorder : records reports and byte counts, and decides which rounds are evaluated
    finished : rounds that all agents have already finished, as after a resume; numbering continues from there
    everybody : send each agent the whole roster, as forwarding needs, instead of only its neighbours
    patience : seconds that a round waits for absent agents of the last round, at most once per absence
    silence : seconds to wait while no agent is connected, as while a SuperLink restarts
    guests_after : rounds that must finish before a late joiner is admitted
    router : replaces the router that follows `topology`
    """

    def __init__(
        self,
        topology: Topology | None,
        roster: Roster,
        recorder: Recorder,
        *,
        finished: int,
        everybody: bool = True,
        patience: float = 60.0,
        silence: float = 3600.0,
        guests_after: int = 0,
        router: MailRouter | None = None,
    ) -> None:
        self.roster = roster
        self.recorder = recorder
        self.finished = finished
        self.patience = patience
        self.silence = silence
        self.router = router or MailRouter(topology, roster, recorder, everybody=everybody, finished=finished)
        self.guests = Guests(roster, self.router, recorder, guests_after, silence)
        self._last_participants = {member.agent for member in roster.members()}  # in the last round
        for member in roster.members():  # envelopes in flight when the last run stopped
            self.router.post(member.agent, finished, member.outbox.get(finished, {}))

    def configure_train(
        self, server_round: int, arrays: ArrayRecord, config: ConfigRecord, grid: Grid
    ) -> Iterable[Message]:
        """Build a training message with its pending envelopes for every connected agent.

        First waits for absent agents and admits late joiners. Raises RunStopped if the run has stopped early.
        """
        round = self.finished + server_round
        self.recorder.stopping.begin_round(round)
        self._wait_for_agents(grid)
        self.guests.see(grid, round, config)
        for member in self.roster.members():
            self.router.catch_up(member, round)
        return self.router.messages(MessageType.TRAIN, round, config)

    def aggregate_train(
        self, server_round: int, replies: Iterable[Message]
    ) -> tuple[ArrayRecord | None, MetricRecord | None]:
        """Record the reports, post every agent's envelopes to its neighbours, and return (None, mean reward).

        Nothing is averaged. Agents without a valid reply get a new handshake.
        """
        round = self.finished + server_round
        for agent, reply in self._answers(replies):
            if self._record_reply("train", round, agent, reply):
                self.router.post(agent, round, self.router.outbox(round, agent, reply))
        for agent in self.router.unanswered():
            # The reply is lost, though the round may be done. A new handshake recovers its outbox.
            self.roster.greet_again(agent)
        self._finish_exchange(round)
        self.recorder.finish_training(round)
        if not self.recorder.evaluates(round):
            self.recorder.round_finished(round)
        return None, self.recorder.summarize_training(round)

    def configure_evaluate(
        self, server_round: int, arrays: ArrayRecord, config: ConfigRecord, grid: Grid
    ) -> Iterable[Message]:
        """Deliver the round's envelopes and ask for held-out accuracy, on evaluation rounds."""
        round = self.finished + server_round
        return (
            self.router.messages(MessageType.EVALUATE, round, config)
            if self.recorder.evaluates(round)
            else []
        )

    def aggregate_evaluate(self, server_round: int, replies: Iterable[Message]) -> MetricRecord | None:
        """Record the evaluations, log the round, and return its mean accuracy and bytes; None if not evaluated."""
        round = self.finished + server_round
        for agent, reply in self._answers(replies):
            self._record_reply("evaluate", round, agent, reply)
        if self.recorder.evaluates(round):
            self.recorder.round_finished(round)
        return self.recorder.summarize_evaluation(round)

    def summary(self) -> None:
        """Log the graph and its mixing rate."""
        self.router.summary()

    def _finish_exchange(self, round: int) -> None:
        """Run any steps that must follow a round's training before its envelopes are delivered."""

    def _wait_for_agents(self, grid: Grid) -> None:
        """Refresh the roster, and wait up to `patience` seconds for the last round's agents that have disconnected.

        A round never runs without participants: empty rounds would use up the run at once.

        Raises
        ------
        RosterError
            No agent has been connected for `silence` seconds. The run can be resumed.
        """
        start = time.monotonic()
        while True:
            self.roster.refresh(grid)
            agents = {member.agent for member in self.roster.present()} - self.roster.awaited()
            connected = agents - self.roster.guests  # late joiners are not waited for
            waited = time.monotonic() - start
            if connected and (self._last_participants <= connected or waited >= self.patience):
                break
            if waited >= self.silence:
                raise RosterError(f"no agent has been connected for {waited:.0f} s")
            time.sleep(POLL_SECONDS)
        if self._last_participants - connected:
            log(INFO, "continuing without agents %s", sorted(self._last_participants - connected))
        self._last_participants = connected

    def _answers(self, replies: Iterable[Message]) -> list[tuple[int, Message]]:
        """Return the members' replies in agent order, so that the order of arrival does not matter."""
        agent_replies = [(self.roster.agent_of(reply.metadata.src_node_id), reply) for reply in replies]
        return sorted(
            ((agent, reply) for agent, reply in agent_replies if agent is not None), key=lambda pair: pair[0]
        )

    def _record_reply(self, kind: str, round: int, agent: int, reply: Message) -> bool:
        """Record a reply and return whether it is valid.

        A valid one confirms the delivery of its message's envelopes. After an invalid one, a late joiner must join
        again.
        """
        if not self.recorder.report(kind, round, agent, reply):
            self.guests.leave(agent)
            return False
        self.router.answered(agent)
        return True
