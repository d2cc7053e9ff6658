"""Late joiners: agents beyond the recipe's number that join and leave a running network.

Before a round, a late joiner receives the shared state: one agent sends it, all agents sign its digest, and the
joiner verifies it (`clients/agents/joining.py`). From then on it trains and shares like any agent. A joiner whose
node disconnects has left, and must join again if it returns. So must one whose round failed, because the others may
have reverted updates that its state includes (`clients/exchange/forwarding.py`).
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from logging import INFO, WARNING

from flwr.app import ConfigRecord, Message, RecordDict
from flwr.common import log
from flwr.serverapp import Grid

from clients.protocol.messages import (
    CHECKSUM,
    CHUNK,
    CONFIG,
    LENGTH,
    MAIL,
    OFFSET,
    OUTBOX,
    ROUND,
    SIZE,
    VOUCH,
    WHOLE,
    MessageError,
    config_value,
    pack_envelopes,
    unpack_envelopes,
)
from strategies.mail_router import MailRouter
from strategies.members.introduction import Member
from strategies.recorder import Recorder
from strategies.roster import Roster
from symphony_fl.errors import printable
from symphony_fl.launch.failure_causes import said

STATE_QUERY = "query.state"
HOSTS = 3  # agents asked for the state, in turn, before the joiner has to wait
SECONDS = 120.0  # timeout for one reply
CHUNK_BYTES = 2 << 20  # halved after each timeout
ATTEMPTS = 3  # consecutive timeouts that end a transfer


class Guests:
    """The late joiners of one run.

    Parameters
    ----------
    roster, router, recorder : the run's components
    after : rounds to complete before admitting the first joiner
    timeout : seconds for which a round waits for a whole transfer
    """

    def __init__(
        self, roster: Roster, router: MailRouter, recorder: Recorder, after: int, timeout: float = 3600.0
    ) -> None:
        self._timeout = timeout
        self._roster = roster
        self._router = router
        self._recorder = recorder
        self._after = after
        self._failures: dict[
            int, int
        ] = {}  # consecutive failures by agent, since a restarted node has a new id
        self._next_attempt: dict[int, int] = {}  # agent -> first round of its next attempt

    def see(self, grid: Grid, number: int, config: ConfigRecord) -> None:
        """Remove departed joiners and admit new ones before round `number`, with exponential backoff after failures."""
        for agent in sorted(self._roster.guests - {member.agent for member in self._roster.present()}):
            log(INFO, "agent %d has left after round %d", agent, number - 1)
            self.leave(agent)
        if number > self._after:
            for joiner in self._roster.newcomers():
                if number < self._next_attempt.get(joiner.agent, 0):
                    continue
                if self._admit(grid, joiner, number, config):
                    self._failures.pop(joiner.agent, None)
                else:
                    failures = self._failures[joiner.agent] = self._failures.get(joiner.agent, 0) + 1
                    self._next_attempt[joiner.agent] = number + 2**failures

    def leave(self, agent: int) -> None:
        """Remove an agent from the run if it is a late joiner."""
        if agent in self._roster.guests:
            self._roster.guests.discard(agent)
            self._router.mailbox.forget(agent)

    def _admit(self, grid: Grid, joiner: Member, round: int, config: ConfigRecord) -> bool:
        """Transfer the last round's shared state to a late joiner and activate it. Return whether that succeeded.

        The connected initial agents sign the state's digest. Up to `HOSTS` of them, neighbours first, are tried as its
        source.
        """
        state_config = ConfigRecord({**config, ROUND: round - 1, **self._roster.introduction()})
        near = () if self._router.topology is None else self._router.topology.neighbours(joiner.agent, round)
        hosts = [member for member in self._roster.present() if member.agent < self._roster.agents]
        hosts.sort(key=lambda member: (member.agent not in near, member.agent))
        vouches: dict[str, bytes] = {}
        for agent, reply in self._query_agents(
            grid, hosts, ConfigRecord({**state_config, WHOLE: False})
        ).items():
            try:
                parts = unpack_envelopes(_read_content(reply), OUTBOX)
            except MessageError as error:
                log(WARNING, "agent %d, shared state: %s", agent, printable(str(error)))
                continue
            vouches |= {f"{VOUCH}/{agent}": data for label, data in parts.items() if label == VOUCH}
        deadline = time.monotonic() + self._timeout
        for host in hosts[:HOSTS]:
            try:
                size = self._transfer_state(grid, host, joiner, state_config, vouches, deadline)
            except (MessageError, TimeoutError) as error:
                reason = printable(str(error))
                log(
                    WARNING,
                    "agent %d did not load the state of agent %d: %s",
                    joiner.agent,
                    host.agent,
                    reason,
                )
                if isinstance(error, TimeoutError):  # another host would not help
                    break
                continue
            log(INFO, "agent %d joins after round %d: %d bytes of state", joiner.agent, round - 1, size)
            self._find_member(joiner).outbox = {}  # its rounds are in the state or no longer count
            self._roster.guests.add(joiner.agent)
            self._router.mailbox.copy(host.agent, [joiner.agent])  # updates the host has not merged yet
            return True
        return False

    def _transfer_state(
        self,
        grid: Grid,
        host: Member,
        joiner: Member,
        config: ConfigRecord,
        vouches: Mapping[str, bytes],
        deadline: float,
    ) -> int:
        """Relay the host's state chunk by chunk, from the offset that the joiner requests. Return the bytes relayed.

        Raises
        ------
        MessageError
            The host failed, or the joiner rejected the state.
        TimeoutError
            The joiner stopped answering, or the deadline passed.
        """
        offset = total = timeouts = restarts = 0
        length = CHUNK_BYTES
        while time.monotonic() < deadline:
            request = ConfigRecord({**config, WHOLE: True, OFFSET: offset, LENGTH: length})
            sent = self._query_agents(grid, [host], request).get(host.agent)
            received = None
            if sent is not None:
                content = _read_content(sent)
                header = ConfigRecord({**config})
                parts = unpack_envelopes(content, OUTBOX)
                if not parts:
                    raise MessageError("the state is empty")
                if CHUNK in parts:
                    size = config_value(content, SIZE, int)
                    header.update(
                        {OFFSET: offset, SIZE: size, CHECKSUM: config_value(content, CHECKSUM, bytes)}
                    )
                    log(INFO, "agent %d: received %d of %d bytes of state", joiner.agent, offset, size)
                parts |= vouches
                relayed = sum(map(len, parts.values()))
                self._recorder.edge(host.agent, joiner.agent, relayed)
                total += relayed
                received = self._query_agents(grid, [joiner], header, parts).get(joiner.agent)
            if received is None:
                timeouts = timeouts + 1
                length = max(length // 2, CHUNK_BYTES // 32)
                if timeouts == ATTEMPTS:
                    raise (MessageError if sent is None else TimeoutError)(f"no reply in {ATTEMPTS} attempts")
                self._roster.refresh(grid)
                host = self._find_member(host)
                joiner = self._find_member(joiner)
                continue
            content = _read_content(received)
            if OFFSET not in content.config_records.get(CONFIG, ()):
                return total
            previous = offset
            offset = config_value(content, OFFSET, int)
            timeouts = 0
            restarts += offset <= previous  # as when the reply to the last chunk was lost
            if restarts == ATTEMPTS:
                raise MessageError("the transfer makes no progress")
        raise TimeoutError("the transfer exceeds limits.round_timeout")

    def _find_member(self, member: Member) -> Member:
        """Return the roster's current entry for an agent, whose node changes when it restarts."""
        current = [*self._roster.present(), *self._roster.newcomers()]
        return next((other for other in current if other.agent == member.agent), member)

    def _query_agents(
        self,
        grid: Grid,
        members: Sequence[Member],
        config: ConfigRecord,
        mail: Mapping[str, bytes] | None = None,
    ) -> dict[int, Message]:
        """Send the members a `state` query, and return the replies that arrive within `SECONDS`, by agent."""
        content = RecordDict({CONFIG: config})
        if mail is not None:
            content[MAIL] = pack_envelopes(mail)
        messages = [Message(content, member.node, STATE_QUERY) for member in members]
        replies = grid.send_and_receive(messages, timeout=SECONDS)
        return {
            agent: reply
            for reply in replies
            if (agent := self._roster.agent_of(reply.metadata.src_node_id)) is not None
        }


def _read_content(reply: Message) -> RecordDict:
    """Return a reply's content. Raises MessageError with the agent's reason if the reply is an error."""
    if reply.has_error():
        raise MessageError(said(str(reply.error.reason)))
    return reply.content
