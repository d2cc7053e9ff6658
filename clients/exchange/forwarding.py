"""Forwarding of `epidemic` updates, with anti-entropy between neighbours.

An envelope travels along a tree, so each agent receives it once. That is cheap, but an agent that drops it, or an
author that sends its neighbours different updates, would make the shared states diverge permanently. So neighbours
compare their received updates (Demers et al. 1987, "Epidemic Algorithms for Replicated Database Maintenance"):

- An envelope carries a 4-byte digest of the envelopes that its author holds for the round `lag` rounds earlier, all
  of which have reached every agent by then. The digest is salted with that of the author's adapter, so collisions
  cannot be prepared.
- A neighbour whose digest differs is sent that round's envelopes, and merges those it lacked.
- Two different envelopes of one author for one round are evidence against it; see `equivocation.py`.
- A late envelope goes to all neighbours instead of along the tree, and every forwarder countersigns it.
- Envelopes are held for as long as another of their round may arrive, so evidence is never too late.

A late update must count for all agents or for none. Byzantine agents could withhold one and send it to a single agent
at the last moment, so the deadline depends on the number of signatures (Dolev and Strong 1983, "Authenticated
Algorithms for Byzantine Agreement"). Each signature extends it by the rounds that an update needs to reach everyone.
An update that one honest agent accepts in time thus reaches the others in time, with one more signature. At the last
deadline an update has more signatures than there are colluders, so an honest signer has sent it to everyone.

This tolerates two colluders if the window is three times that propagation time, and one otherwise. An agent that was
absent counts as a colluder. The remaining agents must stay connected.

Everything but the tree needs a round barrier and a fixed graph. In other runs, envelopes are only forwarded.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from logging import ERROR, WARNING, getLogger
from typing import NamedTuple

from clients.exchange.equivocation import contradict, exclude, is_excluded
from clients.home.state_file import State
from clients.protocol.addressing import handed_over_by, label_for, mail_order, recipients_in
from clients.protocol.report import AgentError
from symphony_fl.exchange.messages.countersigned import MOST, countersign
from symphony_fl.exchange.messages.envelope import read_again
from symphony_fl.exchange.messages.session import Session, Update
from symphony_fl.exchange.rules.epidemic import Epidemic
from symphony_fl.exchange.rules.rule import Received, Rule
from symphony_fl.exchange.topology import Topology
from symphony_fl.identity.signatures import SIGNATURE_BYTES
from symphony_fl.refusals import Equivocation, TooStale

log = getLogger("flwr").log  # Flower's logger, without importing Flower


class Came(NamedTuple):
    """A received envelope and its countersigners. `data` includes their signatures, and `envelope` does not."""

    label: str
    data: bytes
    envelope: bytes
    signers: frozenset[int]


class Forwarding:
    """One agent's side of forwarding and anti-entropy.

    Parameters
    ----------
    number, key : the agent's index and private key.
    topology, session : the run's graph and wire settings.
    along_tree : whether to forward along a tree, so that agents receive an update once, instead of flooding.
    in_step : whether agents share a round barrier.
    window : the rounds for which an update may be late and is forwarded.
    """

    def __init__(
        self,
        number: int,
        key: bytes,
        topology: Topology,
        session: Session,
        along_tree: bool,
        in_step: bool,
        window: int,
    ) -> None:
        self.number = number
        self.key = key
        self.topology = topology
        self.session = session
        self.along_tree = along_tree
        self.window = window
        self.lag = topology.diameter() if in_step else None
        # A conflict spreads for `lag` rounds, is detected two rounds later, and reaches everyone after `lag` more.
        self.settled = 0 if self.lag is None else 2 * self.lag + 4

    def heard(self, state: State, round: int, adapter: bytes) -> int:
        """Return the 4-byte digest of the envelopes stored for `round - lag`, which neighbours compare with theirs.

        It is salted with the digest `adapter`, and is 0 without such envelopes or without anti-entropy.
        """
        return (
            0 if self.lag is None else _hash_envelopes(self._list_counted(state, round - self.lag), adapter)
        )

    def may_speak(self, state: State, round: int, signer: bytes) -> bool:
        """Return whether this agent is not excluded for equivocation in `round`. `signer` is ignored."""
        return not is_excluded(state, self.number, round)

    def hold(self, state: State, author: int, round: int, data: bytes) -> None:
        """Store an author's first envelope of a round for anti-entropy, if that is on, and evict expired ones."""
        if self.lag is None:
            return
        state.held.setdefault(_format_key(round, author), data)
        for name in [
            name for name in state.held if _parse_round(name) <= state.round - self.window - self.settled
        ]:
            del state.held[name]

    def take(self, state: State, author: int, round: int, came: Came, contradictions: Contradictions) -> None:
        """Store a newly received envelope, and note in `contradictions` if it conflicts with its author's first.

        Raises
        ------
        TooStale
            It was forwarded too late to count.
        Equivocation
            Its author is excluded, or another envelope of this round is held.
        """
        self._check_deadline(state, author, round, came)
        contradictions.see(author, round, came)
        if is_excluded(state, author, round):
            raise Equivocation(f"agent {author} is excluded; ignoring its update for round {round}")
        if contradict(state.held.get(_format_key(round, author), came.envelope), came.envelope):
            raise Equivocation(f"agent {author} signed conflicting updates for round {round}")
        self.hold(state, author, round, came.envelope)

    def look(self, state: State, author: int, round: int, came: Came, contradictions: Contradictions) -> None:
        """Note in `contradictions` if a duplicate envelope conflicts with the first one, unless it is too late."""
        with suppress(TooStale):
            self._check_deadline(state, author, round, came)
            contradictions.see(author, round, came)

    def pass_on(self, state: State, origin: int, round: int, came: Came, newest: int | None) -> None:
        """Queue a new envelope of agent `origin` in `state.relay`, for the neighbours that still need it.

        These are its children in the broadcast tree. When flooding, and for a late envelope, they are all but its
        author and deliverer. A late envelope is countersigned.

        Parameters
        ----------
        newest : see `Exchange.merge`; it is ahead of an agent that was absent
        """
        next_round = state.round + 1
        late = self.lag is not None and max(state.round, newest or 0) - round >= self.lag
        if self.along_tree and not late:
            recipients = self.topology.children(self.number, origin, next_round)
        else:
            holders = {str(origin), handed_over_by(came.label)}
            near = self.topology.neighbours(self.number, next_round)
            recipients = tuple(n for n in near if str(n) not in holders)
        if late:
            self._forward_late(state, recipients, [came.data])
        else:
            _queue_relay(state, recipients, [came.data])

    def relayed(self, state: State, round: int) -> dict[str, bytes]:
        """Return the envelopes to forward in a round, except those only for late joiners that have not joined."""
        if not self.topology.guests:
            return state.relay
        agents = self.topology.agents - self.topology.guests
        near = self.topology.neighbours(self.number, round)
        present = [n for n in near if n < agents or str(n) in state.roster]
        return {label: data for label, data in state.relay.items() if recipients_in(label, present)}

    def compare(self, state: State, updates: Sequence[tuple[int, Update]]) -> dict[str, float]:
        """Queue the stored envelopes for each neighbour whose anti-entropy digest differs from this agent's.

        Return the number of such digests as the metric `differ`, or no metric if there are none.

        Parameters
        ----------
        updates : the updates just received, with their authors' indices
        """
        if self.lag is None:
            return {}
        near = self.topology.neighbours(self.number, state.round + 1)
        differ = 0
        for author, update in updates:
            round = update.round - self.lag
            if author not in near or round <= max(0, state.round - self.settled):
                continue
            envelopes = self._list_counted(state, round)
            if _hash_envelopes(envelopes, update.adapter) != update.heard:
                to_send = [data for agent_id, data in envelopes.items() if agent_id != author]
                self._forward_late(state, [author], [*to_send, *state.evidence.values()])
                differ += 1
        return {"differ": float(differ)} if differ else {}

    def exclude(self, state: State, rule: Rule, contradictions: Contradictions) -> bool:
        """Exclude equivocating authors, revert their updates from that round on, and send the neighbours the evidence.

        Return whether any update was reverted.

        Raises
        ------
        AgentError
            This agent joined after that round, so its state includes updates that it cannot revert.
        """
        changed = False
        for author, (first, both, countersigned) in sorted(contradictions.found.items()):
            assert isinstance(rule, Epidemic)  # the only rule that forwards
            if self._predates_joining(state, rule, author, first):
                raise AgentError(
                    f"agent {author} was excluded from round {first} onward, before this agent joined"
                )
            rounds = sorted({_parse_round(name) for name in state.held if _parse_round(name) >= first})
            before = [self._list_counted(state, round) for round in rounds]
            if not exclude(state, author, first, both):
                continue
            log(WARNING, "agent %d signed conflicting updates for round %d and is excluded", author, first)
            if author == self.number and state.roster[str(author)] in state.excluded:
                log(
                    ERROR,
                    "this agent's key is also in use elsewhere; replace it with: symphony key DIR --rotate",
                )
            for round, counted in zip(rounds, before, strict=True):
                remaining = self._list_counted(state, round)
                if len(remaining) < len(counted):
                    rule.replace(
                        round, self._decode_updates(round, counted), self._decode_updates(round, remaining)
                    )
                    changed = True
            self._forward_late(
                state, self.topology.neighbours(self.number, state.round + 1), [both[0], countersigned]
            )
        return changed

    def _predates_joining(self, state: State, rule: Epidemic, author: int, first: int) -> bool:
        """Return whether this is a late joiner whose initial state included an author's updates from round `first` on.

        It has only their sum, so it cannot revert them.
        """
        merged_rounds = (
            r for r in range(first, rule.seen.newest.get(author, 0) + 1) if not rule.seen.is_new(author, r)
        )
        is_late_joiner = self.number >= self.topology.agents - self.topology.guests
        return is_late_joiner and any(_format_key(r, author) not in state.held for r in merged_rounds)

    def _forward_late(self, state: State, recipients: Sequence[int], envelopes: Sequence[bytes]) -> None:
        """Countersign late envelopes and queue them."""
        _queue_relay(state, recipients, [countersign(data, self.session.run, self.key) for data in envelopes])

    def _check_deadline(self, state: State, author: int, round: int, arrival: Came) -> None:
        """Raise TooStale if an envelope arrived after its deadline, which countersignatures extend up to `window`."""
        if self.lag is None:
            return
        spread = 2 * self.lag + 2  # rounds for an update to reach everyone
        colluders = max(1, min(MOST, self.window // spread - 1))
        lacking = max(0, colluders - len(arrival.signers - {author}))
        max_delay = max(self.lag, self.window - lacking * spread)
        delay = max(mail_order(arrival.label)[0], state.round) - round
        if delay > max_delay:
            raise TooStale(
                f"the update for round {round} was forwarded {delay} rounds late; the limit is {max_delay}"
            )

    def _list_counted(self, state: State, round: int) -> dict[int, bytes]:
        """Return a round's stored envelopes by author in ascending order, without those of excluded authors."""
        stored = {
            author: state.held.get(_format_key(round, author)) for author in range(self.topology.agents)
        }
        return {
            author: data
            for author, data in stored.items()
            if data is not None and not is_excluded(state, author, round)
        }

    def _decode_updates(self, round: int, held: Mapping[int, bytes]) -> list[Received]:
        """Decode a round's stored envelopes, given by author, into updates of weight 0."""
        return [
            Received(author, 0.0, round, *read_again(data, self.session)) for author, data in held.items()
        ]


class Contradictions:
    """Detect authors that equivocate within one delivery, or between it and the stored envelopes.

    Parameters
    ----------
    state : the agent's state
    """

    def __init__(self, state: State) -> None:
        self._held = state.held
        self._received: dict[str, bytes] = {}
        self.found: dict[int, tuple[int, tuple[bytes, bytes], bytes]] = {}

    def see(self, author: int, round: int, came: Came) -> None:
        """Record the evidence if a verified envelope conflicts with the first one of its author and round.

        Only each author's earliest conflicting round is retained.
        """
        name = _format_key(round, author)
        data = came.envelope
        first = self._held.get(name) or self._received.setdefault(name, data)
        if contradict(first, data) and (author not in self.found or round < self.found[author][0]):
            self.found[author] = round, (first, data), came.data


def _format_key(round: int, author: int) -> str:
    return f"{round}/{author}"


def _parse_round(name: str) -> int:
    """Return the round of a "<round>/<author>" key."""
    return int(name.partition("/")[0])


def _queue_relay(state: State, recipients: Sequence[int], envelopes: Sequence[bytes]) -> None:
    """Queue envelopes to be sent with the agent's next update."""
    for data in envelopes if recipients else ():
        state.relay[label_for(len(state.relay) + 1, recipients)] = data


def _hash_envelopes(held: Mapping[int, bytes], salt: bytes) -> int:
    """Return a salted 4-byte digest of the envelopes without their signatures, or 0 if there are none."""
    if not held:
        return 0
    hasher = hashlib.sha256(salt)
    for data in held.values():
        hasher.update(hashlib.sha256(data[:-SIGNATURE_BYTES]).digest())
    return int.from_bytes(hasher.digest()[:4], "big")
