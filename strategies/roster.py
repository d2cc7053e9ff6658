"""A run's participants: stable agent numbers and did:keys behind Flower's node ids, which change on restart."""

from __future__ import annotations

import json
import time
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from logging import INFO, WARNING

from flwr.app import ConfigRecord, Message, RecordDict
from flwr.common import log
from flwr.serverapp import Grid

from clients.protocol.messages import (
    ADDRESSES,
    CONFIG,
    NONCE,
    PROOF,
    ROTATIONS,
    MessageError,
    config_value,
)
from strategies.grids.progress import tell
from strategies.members.introduction import Member, read_introduction, same_agent
from symphony_fl.errors import printable
from symphony_fl.exchange.messages.header import ROUND_LIMIT
from symphony_fl.identity.did_key import IdentityError
from symphony_fl.identity.proof_of_possession import check_proof, new_nonce
from symphony_fl.launch.failure_causes import said
from symphony_fl.launch.progress import MARK, Step
from symphony_fl.refusals import BadSignature

HELLO = "query.hello"
NO_NODE = -1  # of a restored member that has not reconnected
POLL_SECONDS = 0.5
AGAIN_SECONDS = 15.0  # before a failed handshake is retried
GREETING_TIMEOUT = 600.0  # seconds; the first handshake loads the base model
MISSING_SECONDS = 20.0  # without a new agent, before the missing ones are logged again
UNHEARD_SECONDS = 60.0  # before an unanswered handshake is resent; its node may have restarted


class RosterError(RuntimeError):
    """The recipe's agents could not be gathered. The message names the missing ones and the reasons."""


@dataclass(frozen=True)
class _Handshake:
    """A pending handshake: its node, its send time (monotonic seconds) and the nonce that the reply must sign."""

    node: int
    sent: float
    nonce: bytes


class Roster:
    """The agents 0..N-1 of a run and their Flower nodes.

    Parameters
    ----------
    agents : N
    greeting : the handshake that is sent to every node
    last_round : the highest round that an agent may report
    places : the number of agents plus late joiners, which are numbered after them; None for no late joiners
    models : the number of base models

    Attributes
    ----------
    guests : the numbers of the active late joiners, maintained by `members/guests.py`
    """

    def __init__(
        self,
        agents: int,
        greeting: ConfigRecord,
        last_round: int = ROUND_LIMIT,
        places: int | None = None,
        models: int = 1,
    ) -> None:
        self._models = models
        self.agents = agents
        self.places = places or agents
        self.guests: set[int] = set()
        self._last_round = last_round
        self._handshake = greeting
        self._members: dict[int, Member] = {}
        self._agents: dict[int, int] = {}  # node -> its agent, which may have moved since
        self._greeted: set[int] = set()
        self._pending_handshakes: dict[str, _Handshake] = {}  # pending, by Flower's message id
        self._present: set[int] = set()
        self._faults: dict[int, str] = {}
        self._retry_at: dict[int, float] = {}  # failed node -> monotonic time of the retry
        self._bases: dict[int, str] = {}  # cohort -> base model digest, which later agents must match
        self._starts: dict[int, str] = {}  # agent -> required digest of its initial adapter

    def gather(self, grid: Grid, timeout: float, least: int = 0) -> None:
        """Send handshakes to all nodes until all N agents, or `least` of them, have replied.

        Agents load libraries and the model before they reply, which takes minutes on a busy machine. So
        `timeout` counts only the seconds in which no handshake is pending, and restarts with every new agent.

        Raises
        ------
        RosterError
            After `timeout` such seconds; when no agent has joined for `timeout` + `GREETING_TIMEOUT` seconds, even
            with pending handshakes; when enough nodes are connected and all have failed; or when two agents have
            different base models.
        """
        wanted = least or self.agents
        idle = 0.0
        logged_at = 0.0
        joined = -1
        last = joined_at = time.monotonic()
        while len(self._list_introduced()) < wanted:
            self.refresh(grid)
            now = time.monotonic()
            idle += 0.0 if self._has_pending_handshake() else now - last
            last = now
            if len(self._list_introduced()) > joined:
                idle = 0.0
                logged_at = 0.0
                joined_at = now
                joined = len(self._list_introduced())
                tell(Step("agents", joined, wanted))
            if joined >= wanted:
                break
            all_failed = len(self._present) >= wanted and set(self._faults) >= self._present
            if idle >= logged_at + MISSING_SECONDS:
                logged_at = idle
                log(INFO, "%s%s", MARK, self._describe_attendance())
            if all_failed or idle > timeout or now - joined_at > timeout + GREETING_TIMEOUT:
                loading = not all_failed and self._has_pending_handshake()
                hint = "; if the model is still loading, raise limits.wait_for_nodes" if loading else ""
                raise RosterError(
                    f"no new agent joined for {now - joined_at:.0f} s; {self._describe_attendance()}{hint}"
                )
            time.sleep(POLL_SECONDS)
        bases = {member.cohort: member.base for member in self.members()}
        if any(member.base != bases[member.cohort] for member in self.members()):
            listing = ", ".join(f"agent {m.agent}: {m.base}" for m in self.members())
            raise RosterError(f"the agents have different base models or calibrated bases ({listing})")
        self._bases = bases

    def restore(self, members: Iterable[Member]) -> None:
        """Add the members of an earlier server. They must return with the same key, base model and initial adapter."""
        for member in members:
            self._members[member.agent] = member
            self._starts[member.agent] = member.start
            self._bases[member.cohort] = member.base
            if member.agent >= self.agents:
                self.guests.add(member.agent)

    def _list_introduced(self) -> list[int]:
        """Return the members that have completed a handshake with this server, unlike those only restored."""
        return [member.agent for member in self.members() if member.node != NO_NODE]

    def begin_with(self, starts: Mapping[int, str]) -> None:
        """Exclude, from now on, any agent whose initial adapter has another digest than in `starts`."""
        self._starts = dict(starts)

    def _has_pending_handshake(self) -> bool:
        """Return whether a connected node has an unanswered handshake."""
        return any(
            g.node in self._present and g.node not in self._greeted for g in self._pending_handshakes.values()
        )

    def refresh(self, grid: Grid) -> None:
        """Update the connected nodes, send handshakes to new ones, and process the replies so far.

        New nodes are late joiners, or agents that are back under a new node id. This never blocks, because an
        agent may load its model before it replies, or be gone.
        """
        self._present = set(grid.get_node_ids())
        now = time.monotonic()
        for node in [node for node, when in self._retry_at.items() if now >= when]:
            self._retry_handshake(node)
        waiting = {g.node for g in self._pending_handshakes.values() if now - g.sent < UNHEARD_SECONDS}
        nodes = sorted(self._present - self._greeted - waiting)
        if nodes:
            log(INFO, "starting the handshake with %d node(s)", len(nodes))
            nonces = {node: new_nonce() for node in nodes}
            messages = [self._build_handshake(node, nonce) for node, nonce in nonces.items()]
            accepted = set(grid.push_messages(messages))
            for message in messages:  # Flower accepts none for a node that has just left
                if message.metadata.message_id in accepted:
                    node = message.metadata.dst_node_id
                    self._pending_handshakes[message.metadata.message_id] = _Handshake(
                        node, now, nonces[node]
                    )
        self.hear(grid)

    def hear(self, grid: Grid) -> bool:
        """Process the handshake replies that have arrived, and return whether there were any."""
        replies = list(grid.pull_messages(list(self._pending_handshakes))) if self._pending_handshakes else []
        for reply in replies:
            greeting = self._pending_handshakes.pop(reply.metadata.reply_to_message_id, None)
            if greeting is not None:
                self._process_reply(greeting, reply)
        return bool(replies)

    def greet_again(self, agent: int) -> None:
        """Repeat a member's handshake as soon as its node is connected, which recovers its stored outboxes."""
        member = self._members.get(agent)
        if member is not None:
            self._greeted.discard(member.node)

    def greet_spares(self) -> None:
        """Make the next `refresh` repeat the handshake with the nodes that have no agent in the run."""
        self._greeted &= self._agents.keys()

    def awaited(self) -> set[int]:
        """Return the members with an unanswered handshake."""
        agents = {
            self.agent_of(g.node) for g in self._pending_handshakes.values() if g.node not in self._greeted
        }
        return {agent for agent in agents if agent is not None}

    def _build_handshake(self, node: int, nonce: bytes) -> Message:
        """Build the first message to a Flower node: the run's settings and the `nonce` that it must sign."""
        config = ConfigRecord({**self._handshake, NONCE: nonce})
        return Message(RecordDict({CONFIG: config}), node, HELLO, ttl=GREETING_TIMEOUT)

    def _process_reply(self, greeting: _Handshake, reply: Message) -> None:
        """Admit the agent in a handshake reply, or record the node's failure and schedule a retry.

        The failure of an older handshake is ignored after a successful one.
        """
        node = greeting.node
        if reply.has_error() and node in self._greeted and node not in self._faults:
            return
        self._greeted.add(node)
        self._faults.pop(node, None)
        if reply.has_error():
            self._faults[node] = printable(said(str(reply.error.reason)))
            # Its disk may be full, or its agent away. A member may hold envelopes that were never delivered.
            self._retry_at[node] = time.monotonic() + (0.0 if node in self._agents else AGAIN_SECONDS)
            log(WARNING, "node %d cannot join: %s", node, self._faults[node])
        else:
            self._admit(node, reply.content, greeting.nonce)

    def _retry_handshake(self, node: int) -> None:
        """Schedule another handshake with a node. Its last failure stays on record until it replies."""
        self._greeted.discard(node)
        self._retry_at.pop(node, None)

    def moved(self, agent: int, addresses: tuple[str, ...]) -> None:
        """Update an agent's direct addresses, which change when it roams or restarts."""
        self._members[agent].addresses = addresses

    def present(self) -> list[Member]:
        """Return the members whose node is connected, in agent order."""
        return [member for member in self.members() if member.node in self._present]

    def members(self) -> list[Member]:
        """Return the agents that have completed the handshake, and the active late joiners, in agent order."""
        active = (agent for agent in self._members if agent < self.agents or agent in self.guests)
        return [self._members[agent] for agent in sorted(active)]

    def newcomers(self) -> list[Member]:
        """Return the connected late joiners that are not yet active, first evicting any with another model or start."""
        waiting = [m for agent, m in sorted(self._members.items()) if agent >= self.agents]
        waiting = [m for m in waiting if m.node in self._present and m.agent not in self.guests]
        for member in waiting:
            if self._describe_mismatch(member):  # it connected before the others agreed on a start
                self._reject_node(member.node, self._describe_mismatch(member))
                del self._members[member.agent]
                self._agents = {node: agent for node, agent in self._agents.items() if agent != member.agent}
        return [member for member in waiting if member.agent in self._members]

    def agent_of(self, node: int) -> int | None:
        """Return the agent behind a node id, or None for a node that does not take part."""
        agent = self._agents.get(node)
        return agent if agent is not None and self._members[agent].node == node else None

    def introduction(self, agents: Collection[int] | None = None) -> dict[str, str | bytes]:
        """Return the did:keys, key rotations and addresses of these agents (by default all), for a config record."""
        members = [m for m in self.members() if agents is None or m.agent in agents]
        dids = json.dumps({str(member.agent): member.did for member in members})
        rotations = b"".join(member.rotations for member in members)
        book = {str(member.agent): member.addresses for member in members if member.addresses}
        record: dict[str, str | bytes] = {"roster": dids}
        if rotations:
            record[ROTATIONS] = rotations
        if book:
            record[ADDRESSES] = json.dumps(book)
        return record

    def summary(self) -> dict[str, dict[str, object]]:
        """Return each agent's identity by agent number, for display."""
        return {
            str(m.agent): {"did": m.did, "node": str(m.node), "base": m.base, "version": m.version}
            | ({"cohort": m.cohort} if self._models > 1 else {})
            for m in self.members()
        }

    def _admit(self, node: int, content: RecordDict, nonce: bytes) -> None:
        """Verify a handshake reply, including its signature of `nonce`, and add or update its member.

        Spare nodes are ignored. An invalid reply, a key conflict or another model excludes the node without stopping
        the run.
        """
        try:
            agent = config_value(content, "agent", int)
            if not 0 <= agent < self.places or (agent >= self.agents and "did" not in content[CONFIG]):
                return  # a spare node: there may be more nodes than the recipe has agents
            member = read_introduction(node, content, self._last_round)
            proof = config_value(content, PROOF, bytes)
            check_proof(member.did, str(self._handshake.get("run", "")), nonce, member.agent, proof)
        except (MessageError, IdentityError, BadSignature) as error:
            return self._reject_node(node, str(error))
        existing = self._members.get(member.agent)
        if existing is not None and not same_agent(existing, member):
            # The first key received is the agent's. Another node that claims its number is rejected, unless
            # that key signed a rotation to the new one. The agents verify the roster themselves.
            log(
                WARNING,
                "ignoring node %d: it claims to be agent %d but has a different key",
                node,
                member.agent,
            )
            return
        if any(other.did == member.did and other.agent != member.agent for other in self._members.values()):
            # Results recorded by did:key, such as capabilities, must belong to one agent.
            return self._reject_node(
                node, f"agent {member.agent}: the key {member.did} belongs to another agent"
            )
        if self._describe_mismatch(member):
            return self._reject_node(node, self._describe_mismatch(member))
        self._members[member.agent] = member
        self._agents[node] = member.agent

    def _describe_mismatch(self, member: Member) -> str:
        """Describe how a member's base model or initial adapter differs from the run's; empty if neither does."""
        if not 0 <= member.cohort < self._models:
            return f"agent {member.agent}: has model {member.cohort}, but the run has {self._models}"
        # With several models, a joiner's start is known only from the cohort that it chose.
        others = self.members() if self._models > 1 else ()
        alike = (one.agent for one in others if one.cohort == member.cohort)
        start = self._starts.get(member.agent, self._starts.get(next(alike, -1), member.start))
        for component, actual, expected in (
            ("base model", member.base, self._bases.get(member.cohort, member.base)),
            ("initial adapter", member.start, start),
        ):
            if actual != expected:
                return f"agent {member.agent}: has {component} {actual}, but the other agents have {expected}"
        return ""

    def _reject_node(self, node: int, reason: str) -> None:
        """Log why a node cannot join, and record the reason for `gather`'s error message."""
        self._faults[node] = printable(reason)
        log(WARNING, "node %d cannot join: %s", node, self._faults[node])

    def _describe_attendance(self) -> str:
        """Describe the connected and the missing agents, such as `1 of 3 agents connected: 0; missing 1, 2`."""
        members = self._list_introduced()
        connected = ", ".join(map(str, members)) or "none"
        missing = ", ".join(str(agent) for agent in range(self.agents) if agent not in members)
        reasons = "; ".join(sorted(set(self._faults.values())))
        rejections = f"; rejected: {reasons}" if reasons else ""
        return f"{len(members)} of {self.agents} agents connected: {connected}; missing {missing}{rejections}"
