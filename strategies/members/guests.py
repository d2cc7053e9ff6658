"""Agents beyond the recipe's number join a running network, and leave it.

Before a round a guest that has come is given what the others have in common: one of them shows its state, all of them
sign its digest, and the guest decides (`clients/agents/joining.py`). From that round on it learns and shares like any
agent. One whose node has gone has left. If it comes back it joins anew, and so does one whose round failed: the others
may have taken back what its state has in it (`clients/exchange/forwarding.py`).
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
HOSTS = 3  # agents that are asked for the state itself, one after the other, before a guest has to wait
SECONDS = 120.0  # for one reply
CHUNK_BYTES = 2 << 20  # halved after each timeout
ATTEMPTS = 3  # consecutive timeouts that end a transfer


class Guests:
    """Those of one run.

    Parameters
    ----------
    roster, router, recorder : of the run
    after : rounds that are over before the first guest is let in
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
        self._failures: dict[int, int] = {}  # by agent, in a row: a node that is started again is another one
        self._next: dict[int, int] = {}  # agent -> the round before which it is not tried again

    def see(self, grid: Grid, number: int, config: ConfigRecord) -> None:
        """Before round `number`: forget who has left, let in who has come."""
        for agent in sorted(self._roster.guests - {member.agent for member in self._roster.present()}):
            log(INFO, "agent %d has left after round %d", agent, number - 1)
            self.leave(agent)
        if number > self._after:
            for guest in self._roster.newcomers():
                if number < self._next.get(guest.agent, 0):
                    continue
                if self._welcome(grid, guest, number, config):
                    self._failures.pop(guest.agent, None)
                else:
                    failures = self._failures[guest.agent] = self._failures.get(guest.agent, 0) + 1
                    self._next[guest.agent] = number + 2**failures

    def leave(self, agent: int) -> None:
        """Forget an agent if it is a guest."""
        if agent in self._roster.guests:
            self._roster.guests.discard(agent)
            self._router.mailbox.forget(agent)

    def _welcome(self, grid: Grid, guest: Member, number: int, config: ConfigRecord) -> bool:
        """Give a guest the state after the last round, of the first agent whose state it takes; whether it took one."""
        told = ConfigRecord({**config, ROUND: number - 1, **self._roster.introduction()})
        near = () if self._router.topology is None else self._router.topology.neighbours(guest.agent, number)
        hosts = [member for member in self._roster.present() if member.agent < self._roster.agents]
        hosts.sort(key=lambda member: (member.agent not in near, member.agent))
        vouches: dict[str, bytes] = {}
        for agent, reply in self._ask(grid, hosts, ConfigRecord({**told, WHOLE: False})).items():
            try:
                parts = unpack_envelopes(_read_content(reply), OUTBOX)
            except MessageError as error:
                log(WARNING, "agent %d, shared state: %s", agent, printable(str(error)))
                continue
            vouches |= {f"{VOUCH}/{agent}": data for label, data in parts.items() if label == VOUCH}
        deadline = time.monotonic() + self._timeout
        for host in hosts[:HOSTS]:
            try:
                size = self._transfer(grid, host, guest, told, vouches, deadline)
            except (MessageError, TimeoutError) as error:
                reason = printable(str(error))
                log(
                    WARNING,
                    "agent %d did not load the state of agent %d: %s",
                    guest.agent,
                    host.agent,
                    reason,
                )
                if isinstance(error, TimeoutError):  # another host would not help
                    break
                continue
            log(INFO, "agent %d joins after round %d: %d bytes of state", guest.agent, number - 1, size)
            self._find_member(guest).outbox = {}  # of rounds that the state has, or that count no more
            self._roster.guests.add(guest.agent)
            self._router.mailbox.copy(host.agent, [guest.agent])  # what the host has not heard yet
            return True
        return False

    def _transfer(
        self,
        grid: Grid,
        host: Member,
        guest: Member,
        config: ConfigRecord,
        vouches: Mapping[str, bytes],
        deadline: float,
    ) -> int:
        """Relay the host's state chunk by chunk, from the offset that the guest names. Return the bytes relayed.

        Raises
        ------
        MessageError
            The host failed, or the guest rejected the state.
        TimeoutError
            The guest stopped answering, or the deadline passed.
        """
        offset = total = timeouts = restarts = 0
        length = CHUNK_BYTES
        while time.monotonic() < deadline:
            request = ConfigRecord({**config, WHOLE: True, OFFSET: offset, LENGTH: length})
            sent, received = self._ask(grid, [host], request).get(host.agent), None
            if sent is not None:
                content, header = _read_content(sent), ConfigRecord({**config})
                parts = unpack_envelopes(content, OUTBOX)
                if not parts:
                    raise MessageError("the state is empty")
                if CHUNK in parts:
                    size = config_value(content, SIZE, int)
                    header.update(
                        {OFFSET: offset, SIZE: size, CHECKSUM: config_value(content, CHECKSUM, bytes)}
                    )
                    log(INFO, "agent %d: received %d of %d bytes of state", guest.agent, offset, size)
                parts |= vouches
                relayed = sum(map(len, parts.values()))
                self._recorder.edge(host.agent, guest.agent, relayed)
                total += relayed
                received = self._ask(grid, [guest], header, parts).get(guest.agent)
            if received is None:
                timeouts, length = timeouts + 1, max(length // 2, CHUNK_BYTES // 32)
                if timeouts == ATTEMPTS:
                    raise (MessageError if sent is None else TimeoutError)(f"no reply in {ATTEMPTS} attempts")
                self._roster.refresh(grid)
                host, guest = self._find_member(host), self._find_member(guest)
                continue
            content = _read_content(received)
            if OFFSET not in content.config_records.get(CONFIG, ()):
                return total
            previous, offset, timeouts = offset, config_value(content, OFFSET, int), 0
            restarts += offset <= previous  # as when the reply to the last chunk was lost
            if restarts == ATTEMPTS:
                raise MessageError("the transfer makes no progress")
        raise TimeoutError("the transfer exceeds limits.round_timeout")

    def _find_member(self, member: Member) -> Member:
        """Return the roster's current entry for an agent, whose node changes when it restarts."""
        current = [*self._roster.present(), *self._roster.newcomers()]
        return next((other for other in current if other.agent == member.agent), member)

    def _ask(
        self,
        grid: Grid,
        members: Sequence[Member],
        config: ConfigRecord,
        mail: Mapping[str, bytes] | None = None,
    ) -> dict[int, Message]:
        """Return the replies that arrive in time, by agent."""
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
    if reply.has_error():
        raise MessageError(said(str(reply.error.reason)))
    return reply.content
