"""Updates that are passed on (`epidemic`), and how agents notice that they have not heard the same.

An envelope travels along a tree, so each agent gets it once. That is cheap. But an agent that drops it, or an author
that tells its neighbours different things, would leave the shared states apart for ever. So neighbours compare what
they have heard (anti-entropy: Demers et al. 1987, "Epidemic Algorithms for Replicated Database Maintenance"):

 - An envelope carries 4 bytes of a digest over the envelopes of an earlier round that its author holds. That round is
   `lag` rounds back: by then all of them have reached every agent. The digest is salted with that of the author's
   adapter, so two envelopes with the same digest cannot be prepared.
 - A neighbour whose digest differs from one's own is sent the envelopes of that round. It takes what it lacked.
 - Two different envelopes of one author for one round are evidence against it: `equivocation.py`.
 - What comes later than it should goes to all neighbours, not along the tree, and all who pass it on sign it.
 - Envelopes are held for as long as one of their round may still come, so no proof comes too late.

A late update counts for all agents or for none. Hostile agents may hold one back and tell a single agent at the last
moment. So the deadline depends on how many agents signed (Dolev and Strong 1983, "Authenticated Algorithms for
Byzantine Agreement"): it is later with each signature, by the rounds in which an update reaches everyone. What one
honest agent takes in time then reaches the others in time, with one signature more. At the last deadline an update has
more signatures than there are agents acting together, so an honest one was among them and has told everyone.

This holds against two agents that act together where the window is three times those rounds, else against one. An agent
that was away counts as one of them. Without them the others must still be connected.

All but the tree needs a round barrier and a graph that stays the same. Elsewhere envelopes are only passed on.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from logging import ERROR, WARNING, getLogger
from typing import NamedTuple

from clients.exchange.equivocation import contradict, counts, exclude, held_counts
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

log = getLogger("flwr").log  # Flower's own, without loading Flower


class Came(NamedTuple):
    """An envelope as it came, and the agents that countersigned it; data: with their signatures."""

    label: str
    data: bytes
    envelope: bytes
    signers: frozenset[int]


class Forwarding:
    """Of one agent.

    Parameters
    ----------
    number, key : the agent's.
    topology, session : of the run.
    along_tree : an agent gets an update once; else from every neighbour.
    in_step : agents have rounds in common.
    window : rounds for which an update may be late, and is passed on.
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
        # A contradiction is told after `lag` rounds, found two later, and known to all after `lag` more.
        self.settled = 0 if self.lag is None else 2 * self.lag + 4

    def heard(self, state: State, round: int, adapter: bytes) -> int:
        """What the envelope of a round says of those the agent holds; 0 for nothing."""
        return 0 if self.lag is None else _digest(self._counted(state, round - self.lag), adapter)

    def may_speak(self, state: State, round: int, signer: bytes) -> bool:
        """Whether others count what this agent says; see `equivocation.py`."""
        return counts(state, self.number, round, signer, self.settled)

    def hold(self, state: State, author: int, round: int, data: bytes) -> None:
        """Keep an envelope, one's own included, and let go of old ones."""
        if self.lag is None:
            return
        state.held.setdefault(_name(round, author), data)
        for name in [name for name in state.held if _round(name) <= state.round - self.window - self.settled]:
            del state.held[name]

    def take(self, state: State, author: int, round: int, came: Came, contradictions: Contradictions) -> None:
        """Hold an envelope that is new.

        Raises
        ------
        TooStale
            It was handed over too late to count.
        Equivocation
            Nothing counts any more that its author says, or another envelope of this round is held.
        """
        self._check_time(state, author, round, came)
        contradictions.see(author, round, came)
        if not held_counts(state, author, round, came.envelope, self.settled):
            raise Equivocation(f"agent {author} is excluded; ignoring its update for round {round}")
        if contradict(state.held.get(_name(round, author), came.envelope), came.envelope):
            raise Equivocation(f"agent {author} signed conflicting updates for round {round}")
        self.hold(state, author, round, came.envelope)

    def look(self, state: State, author: int, round: int, came: Came, contradictions: Contradictions) -> None:
        """Compare an envelope of a round that was heard before with the one that is held."""
        with suppress(TooStale):
            self._check_time(state, author, round, came)
            contradictions.see(author, round, came)

    def pass_on(self, state: State, origin: int, round: int, came: Came, newest: int | None) -> None:
        """Keep an envelope that was new to us for the neighbours that do not have it from elsewhere.

        Parameters
        ----------
        newest : as of `Exchange.merge`; an agent that was away is behind it
        """
        next_round = state.round + 1
        late = self.lag is not None and max(state.round, newest or 0) - round >= self.lag
        if self.along_tree and not late:
            recipients = self.topology.children(self.number, origin, next_round)
        else:
            had = {str(origin), handed_over_by(came.label)}
            near = self.topology.neighbours(self.number, next_round)
            recipients = tuple(n for n in near if str(n) not in had)
        if late:
            self._tell(state, recipients, [came.data])
        else:
            _send(state, recipients, [came.data])

    def relayed(self, state: State, round: int) -> dict[str, bytes]:
        """What is passed on with a round's envelope, without that for guests who are not there."""
        if not self.topology.guests:
            return state.relay
        agents = self.topology.agents - self.topology.guests
        near = self.topology.neighbours(self.number, round)
        there = [n for n in near if n < agents or str(n) in state.roster]
        return {label: data for label, data in state.relay.items() if recipients_in(label, there)}

    def compare(self, state: State, updates: Sequence[tuple[int, Update]]) -> dict[str, float]:
        """Show neighbours that have heard something else what was heard here; figures: differ, to how many.

        Parameters
        ----------
        updates : that have just come, with the numbers of their authors
        """
        if self.lag is None:
            return {}
        near = self.topology.neighbours(self.number, state.round + 1)
        differ = 0
        for author, update in updates:
            round = update.round - self.lag
            if author not in near or round <= max(0, state.round - self.settled):
                continue
            held = self._counted(state, round)
            if _digest(held, update.adapter) != update.heard:
                shown = [data for number, data in held.items() if number != author]
                self._tell(state, [author], [*shown, *state.evidence.values()])
                differ += 1
        return {"differ": float(differ)} if differ else {}

    def exclude(self, state: State, rule: Rule, contradictions: Contradictions) -> bool:
        """Exclude authors that contradicted themselves, take back what they said from that round on, and tell the
        neighbours. Whether anything was taken back.

        Raises
        ------
        AgentError
            This guest joined after that round, with a state that has in it what the others take back.
        """
        changed = False
        for author, (first, both, piece) in sorted(contradictions.found.items()):
            assert isinstance(rule, Epidemic)  # no other passes updates on
            if self._before_joining(state, rule, author, first):
                raise AgentError(
                    f"agent {author} was excluded from round {first} onward, before this agent joined"
                )
            rounds = sorted({_round(name) for name in state.held if _round(name) >= first})
            before = [self._counted(state, round) for round in rounds]
            if not exclude(state, author, first, both):
                continue
            log(WARNING, "agent %d signed conflicting updates for round %d and is excluded", author, first)
            if author == self.number and state.roster[str(author)] in state.excluded:
                log(
                    ERROR,
                    "this agent's key is also in use elsewhere; replace it with: symphony key DIR --rotate",
                )
            for round, counted in zip(rounds, before, strict=True):
                left = self._counted(state, round)
                if len(left) < len(counted):
                    rule.replace(round, self._read(round, counted), self._read(round, left))
                    changed = True
            self._tell(state, self.topology.neighbours(self.number, state.round + 1), [both[0], piece])
        return changed

    def _before_joining(self, state: State, rule: Epidemic, author: int, first: int) -> bool:
        """Whether this is a guest whose state came with updates of an author from that round on: it does not have them
        one by one, and cannot take them back."""
        heard = (
            r for r in range(first, rule.seen.newest.get(author, 0) + 1) if not rule.seen.is_new(author, r)
        )
        guest = self.number >= self.topology.agents - self.topology.guests
        return guest and any(_name(r, author) not in state.held for r in heard)

    def _tell(self, state: State, recipients: Sequence[int], pieces: Sequence[bytes]) -> None:
        """Send what is late, countersigned."""
        _send(state, recipients, [countersign(data, self.session.run, self.key) for data in pieces])

    def _check_time(self, state: State, author: int, round: int, came: Came) -> None:
        """Raises TooStale where an envelope was handed over too late to count."""
        if self.lag is None:
            return
        spread = 2 * self.lag + 2  # rounds until all have heard
        together = max(1, min(MOST, self.window // spread - 1))  # hostile agents
        lacking = max(0, together - len(came.signers - {author}))
        most = max(self.lag, self.window - lacking * spread)
        late = max(mail_order(came.label)[0], state.round) - round
        if late > most:
            raise TooStale(
                f"the update for round {round} was forwarded {late} rounds late; the limit is {most}"
            )

    def _counted(self, state: State, round: int) -> dict[int, bytes]:
        """The envelopes of a round that count, by author in ascending order."""
        found = {author: state.held.get(_name(round, author)) for author in range(self.topology.agents)}
        return {
            author: data
            for author, data in found.items()
            if data is not None and held_counts(state, author, round, data, self.settled)
        }

    def _read(self, round: int, held: Mapping[int, bytes]) -> list[Received]:
        return [
            Received(author, 0.0, round, *read_again(data, self.session)) for author, data in held.items()
        ]


class Contradictions:
    """Finds, in one delivery of mail, authors that contradict themselves: in it, or what is held of them.

    Parameters
    ----------
    state : of the agent
    """

    def __init__(self, state: State) -> None:
        self._held = state.held
        self._came: dict[str, bytes] = {}
        self.found: dict[int, tuple[int, tuple[bytes, bytes], bytes]] = {}

    def see(self, author: int, round: int, came: Came) -> None:
        """Look at an envelope whose signature holds."""
        name, data = _name(round, author), came.envelope
        known = self._held.get(name) or self._came.setdefault(name, data)
        if contradict(known, data) and (author not in self.found or round < self.found[author][0]):
            self.found[author] = round, (known, data), came.data


def _name(round: int, author: int) -> str:
    return f"{round}/{author}"


def _round(name: str) -> int:
    return int(name.partition("/")[0])


def _send(state: State, recipients: Sequence[int], pieces: Sequence[bytes]) -> None:
    """Along with the agent's next envelope."""
    for data in pieces if recipients else ():
        state.relay[label_for(len(state.relay) + 1, recipients)] = data


def _digest(held: Mapping[int, bytes], salt: bytes) -> int:
    """4 bytes over what the envelopes say; 0 for none."""
    if not held:
        return 0
    whole = hashlib.sha256(salt)
    for data in held.values():
        whole.update(hashlib.sha256(data[:-SIGNATURE_BYTES]).digest())
    return int.from_bytes(whole.digest()[:4], "big")
