"""The `launch` and `sync` messages of an autonomous run: one in flight per agent, and no agent waits for another."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from logging import WARNING

from flwr.app import ConfigRecord, Message, RecordDict
from flwr.common import log
from flwr.serverapp import Grid
from pydantic import ValidationError

from clients.flower_patches.portable import ErrorCode
from clients.protocol.autonomy import (
    CONFIRMED,
    FINAL,
    LAUNCH,
    MAX_REPORTS_BYTES,
    PROBLEM,
    PROGRESS,
    RECORDS,
    REPORTS,
    SYNC,
    Progress,
)
from clients.protocol.messages import (
    ADDRESSES,
    CONFIG,
    MAIL,
    MAX_DETAILS,
    OUTBOX,
    MessageError,
    config_value,
    content_bytes,
    pack_envelopes,
    unpack_addresses,
    unpack_envelopes,
)
from strategies.autonomy.collector import CARRIED, MAILBOX, Collector
from strategies.autonomy.members import Members
from strategies.mailbox import Mailbox
from strategies.members.introduction import Member
from strategies.recorder import Report
from strategies.roster import Roster
from symphony_fl.edge.problems import KINDS, OTHER
from symphony_fl.errors import printable
from symphony_fl.exchange.replication.packets import MAX_PACKET_BYTES
from symphony_fl.launch.failure_causes import said
from symphony_fl.refusals import Refusal

SYNC_SECONDS = 5.0  # between a reply and the next message, unless packets or reports are waiting
REPLY_SECONDS = 60.0  # doubled after each timeout, up to 32-fold
MAILBOX_BYTES = 8 << 20  # per recipient; replication recovers dropped packets
MAX_COUNT = 2**31


@dataclass
class Link:
    """The server's connection to one agent. Times are monotonic seconds."""

    contact: float  # its last valid reply, or the server's start
    progress: Progress | None = None
    final: tuple[int, Report] | None = None
    failure: str = ""
    keys: tuple[str, ...] = ()  # the roster that it has acknowledged
    due: float = -math.inf
    unanswered: Counter[str] = field(default_factory=Counter)  # consecutive messages of each kind
    sync_next: bool = False  # a failing launch must not starve the reports
    problem: str = ""  # the kind of the device's own failure, as it reports it


@dataclass(frozen=True)
class _Request:
    agent: int
    node: int
    kind: str
    keys: tuple[str, ...]
    expiry: float


class Poller:
    """Launch agents, pass their reports to the collector, and carry packets between them.

    Parameters
    ----------
    build_config : returns the run's part of a message's config, given the message's kind
    members : receives the devices' records. A revoked agent gets nothing but the records, and is not listened to.
    """

    def __init__(
        self,
        grid: Grid,
        roster: Roster,
        collector: Collector,
        build_config: Callable[[str], ConfigRecord],
        now: float,
        members: Members | None = None,
    ) -> None:
        self._members = members
        self.links = {member.agent: Link(now) for member in roster.members()}
        self._grid = grid
        self._roster = roster
        self._collector = collector
        self._build_config = build_config
        self._mailbox = Mailbox(MAILBOX_BYTES)
        self._requests: dict[str, _Request] = {}
        self._posts = 0
        self._refresh = now

    def poll(self, now: float) -> list[int]:
        """Process the available replies and send the due messages. Return the agents that replied."""
        if now >= self._refresh:
            self._refresh = now + SYNC_SECONDS
            self._roster.refresh(self._grid)
        replied = []
        for reply in self._grid.pull_messages(list(self._requests)) if self._requests else ():
            request = self._requests.pop(reply.metadata.reply_to_message_id, None)
            if request is not None and self._receive(request, reply, now):
                replied.append(request.agent)
        for name, request in list(self._requests.items()):
            if now > request.expiry or self._roster.agent_of(request.node) != request.agent:
                del self._requests[name]
        busy = {request.agent for request in self._requests.values()}
        for member in self._roster.present():
            link = self.links.setdefault(member.agent, Link(now))
            has_mail = link.progress is not None and not link.failure and self._mailbox.mail(member.agent)
            if member.agent not in busy and (now >= link.due or has_mail):
                self._send(member, link, now)
        return replied

    def _is_revoked(self, agent: int) -> bool:
        return self._members is not None and agent in self._members.log.schedule.removed

    def _send(self, member: Member, link: Link, now: float) -> None:
        """Push `launch` if the agent has not acknowledged the current roster, or else `sync` with its pending packets.

        A `sync` follows every `launch`. Packets leave the mailbox once sent, and the timeout doubles with each
        unanswered message.
        """
        keys = tuple(m.did for m in self._roster.members())
        introduction = self._roster.introduction()
        is_revoked = self._is_revoked(member.agent)
        kind = SYNC if link.keys == keys or link.sync_next or is_revoked else LAUNCH
        config = self._build_config(kind)
        counts = self._collector.counts[member.agent]
        content = RecordDict({CONFIG: config})
        if kind == LAUNCH:
            config.update(introduction)
        else:
            config[CONFIRMED] = self._collector.confirmed[member.agent]
            config[ADDRESSES] = "{}" if is_revoked else introduction.get(ADDRESSES, "{}")
            if (mail := self._mailbox.mail(member.agent)) and not is_revoked:
                content[MAIL] = pack_envelopes(mail)
            for sender, size in self._mailbox.confirm(member.agent, mail).items():
                counts.update({f"{MAILBOX}{sender}": size, f"{CARRIED}superlink": size})
        counts[f"{CARRIED}flower"] += content_bytes(content)
        seconds = REPLY_SECONDS * 2 ** min(link.unanswered[kind], 5)
        link.unanswered[kind] += 1
        link.due = now + SYNC_SECONDS
        link.sync_next = kind == LAUNCH
        message = Message(content, member.node, f"query.{kind}", ttl=seconds)
        for name in filter(None, self._grid.push_messages([message])):
            self._requests[name] = _Request(member.agent, member.node, kind, keys, now + seconds)

    def _receive(self, request: _Request, reply: Message, now: float) -> bool:
        """Apply a reply to the agent's link. Return whether it is valid and confirms a launch, progress or a problem.

        Errors are recorded on the link, not raised. A revoked agent's reply is ignored.
        """
        agent = request.agent
        link = self.links[request.agent]
        link.due = now + SYNC_SECONDS
        if self._is_revoked(agent):
            link.unanswered.clear()
            return False
        if reply.has_error():
            if reply.error.code == ErrorCode.CLIENT_APP_RAISED_EXCEPTION:
                link.unanswered[request.kind] = 0
            reason = printable(said(str(reply.error.reason)))
            if not link.failure:
                log(WARNING, "symphony: agent %d: %s failed, retrying: %s", agent, request.kind, reason)
            link.failure = reason
            if request.kind == LAUNCH:  # the device may have lost the run's recipe
                self._roster.greet_again(agent)
            return False
        link.unanswered[request.kind] = 0
        self._collector.counts[agent][f"{CARRIED}flower"] += content_bytes(reply.content)
        try:
            if request.kind == LAUNCH:
                link.keys = request.keys
                link.due = now
            else:
                config = reply.content.config_records.get(CONFIG, ConfigRecord())
                problem = config.pop(PROBLEM, "")
                link.problem = str(problem) if problem in ("", *KINDS) else OTHER
                if not config:  # its agent is closed
                    link.keys = ()
                    link.progress = None
                    link.final = None
                    return bool(link.problem)
                self._read_sync(agent, link, reply.content, now)
            self._roster.moved(agent, unpack_addresses(reply.content))
        except (MessageError, Refusal) as error:
            self._collector.reject(agent, MessageError(str(error)))
            link.failure = printable(str(error))
            return False
        link.contact = now
        link.failure = ""
        return True

    def _read_sync(self, agent: int, link: Link, content: RecordDict, now: float) -> None:
        """Store a `sync` reply's records, reports and progress, and post its packets.

        Raises if the progress, a membership record or a size is invalid. An invalid report is only counted.
        """
        progress = _read_progress(content)
        reports = config_value(content, REPORTS, list)
        limit = max(MAX_REPORTS_BYTES, MAX_DETAILS)
        if not all(isinstance(text, str) and text for text in reports) or sum(map(len, reports)) > limit:
            raise MessageError(f"{REPORTS}: must be strings of at most {limit} characters in total")
        if self._members is not None and RECORDS in content.config_records[CONFIG]:
            self._members.merge(agent, config_value(content, RECORDS, bytes))
        confirmed = self._collector.confirmed[agent]
        self._collector.store(agent, reports)
        finished = progress.phase == "finished"
        link.final = self._collector.read_final(config_value(content, FINAL, str)) if finished else None
        link.progress = progress
        if self._collector.confirmed[agent] > confirmed and (finished or progress.backlog > len(reports)):
            link.due = now
        outbox = unpack_envelopes(content, OUTBOX)
        if any(len(data) > MAX_PACKET_BYTES for data in outbox.values()):
            raise MessageError(f"{OUTBOX}: a packet exceeds {MAX_PACKET_BYTES} bytes")
        self._collector.counts[agent][f"{CARRIED}superlink"] += sum(map(len, outbox.values()))
        self._posts += 1
        recipients = [member.agent for member in self._roster.present() if member.agent != agent]
        self._mailbox.post(agent, self._posts, recipients, outbox)


def _read_progress(content: RecordDict) -> Progress:
    """Parse the progress in a `sync` reply. Raises MessageError if it is malformed or a count is too large."""
    text = config_value(content, PROGRESS, str)
    try:
        progress = Progress.model_validate_json(text[:MAX_DETAILS])
    except ValidationError:
        raise MessageError(f"{PROGRESS}: is malformed or too long") from None
    if max(progress.round, progress.backlog, progress.dropped) >= MAX_COUNT:
        raise MessageError(f"{PROGRESS}: counts must be below {MAX_COUNT}")
    return progress
