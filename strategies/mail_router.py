"""Routing of envelopes between neighbours, for the strategies that gossip.

A reply's envelopes are posted to the sender's neighbours in the graph of its round. An agent's next message
carries its pending envelopes, its neighbours' addresses for direct connections, and the key rotations. The
envelopes are dropped once a reply to that message has arrived.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from logging import INFO

from flwr.app import ConfigRecord, Message, RecordDict
from flwr.common import log

from clients.protocol.messages import (
    CONFIG,
    MAIL,
    OUTBOX,
    ROUND,
    MessageError,
    pack_envelopes,
    unpack_addresses,
    unpack_envelopes,
)
from strategies.mailbox import Mailbox, posted_bytes
from strategies.members.introduction import Member
from strategies.recorder import Recorder
from strategies.roster import Roster
from symphony_fl.exchange.topology import Topology


class MailRouter:
    """Posts the agents' envelopes and builds the messages that deliver them.

    Parameters
    ----------
    topology : the graph of each round, or None for agents that learn alone
    roster : the agents, their nodes, addresses and rotations
    recorder : counts messages, delivered bytes and rejections
    everybody : send each agent the whole roster, as forwarding needs; otherwise only its neighbours, because the
        cost of whole rosters is quadratic in the number of agents
    finished : rounds that were already posted for all agents, as after a resume
    """

    def __init__(
        self,
        topology: Topology | None,
        roster: Roster,
        recorder: Recorder,
        *,
        everybody: bool = True,
        finished: int = 0,
    ) -> None:
        self.topology = topology
        self.roster = roster
        self.recorder = recorder
        self.everybody = everybody or topology is None
        self.mailbox = Mailbox()
        self._delivered: dict[int, list[str]] = {}  # agent -> labels in its unanswered message
        self._posted: dict[int, int] = dict.fromkeys(range(roster.places), finished)  # agent -> newest round

    def summary(self) -> None:
        """Log the graph and its mixing rate."""
        if self.topology is None:
            log(INFO, "\t└──> no edges: %d agents learn alone", self.roster.agents)
            return
        log(INFO, "\t├──> %s over %d agents", self.topology.name, self.roster.agents)
        log(INFO, "\t├──> spectral gap: %.4f", self.topology.spectral_gap())
        log(INFO, "\t└──> rounds to shrink disagreement 1000x: %.0f", self.topology.rounds_to_agreement())

    def mail(self, agent: int) -> Mapping[str, bytes]:
        """Return the agent's pending envelopes by label, oldest first."""
        return self.mailbox.mail(agent)

    def messages(self, kind: str, number: int, config: ConfigRecord) -> list[Message]:
        """Build a message of round `number` for every connected agent, with its pending envelopes and peers' keys.

        Their bytes are counted. The envelopes stay in the mailbox until `answered`.
        """
        everybody = self.roster.introduction() if self.everybody else None
        return [
            self._build_message(
                kind, member, number, config, everybody or self.introduction(member.agent, number)
            )
            for member in self.roster.present()
        ]

    def introduction(self, agent: int, number: int) -> dict[str, str | bytes]:
        """Return the did:keys, addresses and rotations of the agent's neighbours in rounds `number` - 1 to + 1.

        With `everybody`, return those of all agents.
        """
        if self.topology is None or self.everybody:
            return self.roster.introduction()
        rounds = (number - 1, number, number + 1)
        return self.roster.introduction({n for r in rounds for n in self.topology.neighbours(agent, r)})

    def outbox(self, number: int, agent: int, reply: Message) -> dict[str, bytes]:
        """Return the envelopes in a reply of round `number`, and record the agent's addresses.

        A malformed reply is logged and counted, and gives none.
        """
        try:
            self.roster.moved(agent, unpack_addresses(reply.content))
            return unpack_envelopes(reply.content, OUTBOX)
        except MessageError as error:
            self.recorder.refused(number, agent, error)
            return {}

    def post(self, agent: int, number: int, outbox: Mapping[str, bytes]) -> None:
        """Queue an agent's outbox of round `number` for its neighbours, except late joiners that are not active."""
        self._posted[agent] = max(number, self._posted[agent])
        if self.topology is not None and outbox:
            neighbours = self.topology.neighbours(agent, number)
            recipients = [n for n in neighbours if n < self.roster.agents or n in self.roster.guests]
            self.mailbox.post(agent, number, recipients, outbox)

    def posted_bytes(self, agent: int, number: int, outbox: Mapping[str, bytes]) -> int:
        """Return the total bytes of an outbox of round `number`, counted once per neighbour that it addresses."""
        return 0 if self.topology is None else posted_bytes(self.topology.neighbours(agent, number), outbox)

    def catch_up(self, member: Member, number: int) -> None:
        """Post a reconnected agent's outboxes of the rounds before `number` whose replies were lost."""
        for round in sorted(member.outbox):
            if self._posted[member.agent] < round < number:
                log(INFO, "agent %d reconnected with its updates for round %d", member.agent, round)
                self.post(member.agent, round, member.outbox[round])

    def answered(self, agent: int) -> None:
        """Confirm the delivery of the envelopes in the message that the agent has answered."""
        self.confirm(agent, self._delivered.pop(agent, []))

    def unanswered(self) -> list[int]:
        """Return the agents whose message has no reply."""
        return list(self._delivered)

    def confirm(self, agent: int, labels: Iterable[str]) -> None:
        """Drop envelopes that the agent has received, and count their bytes by edge."""
        for sender, size in self.mailbox.confirm(agent, labels).items():
            self.recorder.edge(sender, agent, size)

    def _build_message(
        self, kind: str, member: Member, number: int, config: ConfigRecord, peers: Mapping[str, str | bytes]
    ) -> Message:
        """Build a member's message of round `number`, note its envelopes as awaiting a reply, and count its bytes."""
        mail = self.mailbox.mail(member.agent)
        self._delivered[member.agent] = list(mail)
        content = RecordDict(
            {CONFIG: ConfigRecord({**config, ROUND: number, **peers}), MAIL: pack_envelopes(mail)}
        )
        message = Message(content, member.node, kind)
        self.recorder.message(member.agent, message)
        return message
