"""The state that agents of a running network share, for one that joins them (`epidemic` with the pool `agents`).

What was said up to `settled` rounds ago has reached all agents, so up to there all of them have the same state, to the
last bit. What was said since travels as it was signed, and the newcomer opens it like any mail.
"""

from __future__ import annotations

from clients.exchange.equivocation import held_counts
from clients.exchange.exchange import Exchange
from clients.home.state_file import State
from symphony_fl.exchange.fixed_point import UNIT
from symphony_fl.exchange.messages.envelope import read_again
from symphony_fl.exchange.messages.state_message import SharedState
from symphony_fl.exchange.rules.epidemic import Epidemic
from symphony_fl.exchange.rules.rule import Received
from symphony_fl.refusals import TooLarge


def shared_state(exchange: Exchange, state: State) -> tuple[SharedState, list[bytes]]:
    """(what all agents have in common, the envelopes that came since) after the agent's last round."""
    rule, settled = exchange.rule, _settled(exchange, state.round)
    assert isinstance(rule, Epidemic) and exchange.forwarding is not None  # check_recipe sees to it
    later, counted = [], []
    for name, data in state.held.items():
        round, author = map(int, name.split("/"))
        if round > settled:
            later.append(data)
            if held_counts(state, author, round, data, exchange.forwarding.settled):
                counted.append(Received(author, 0.0, round, *read_again(data, exchange.session)))
    excluded = tuple(sorted((author, did, first) for did, (author, first) in state.excluded.items()))
    silent = {
        (author, round)  # nothing of these rounds counts, whichever agent heard it
        for author, _, first in excluded
        for round in range(first, first + exchange.forwarding.settled)
    }
    missing = tuple(
        (author, round)
        for author in range(exchange.forwarding.topology.agents)
        for round in range(max(1, state.round - rule.seen.window), settled + 1)
        if rule.seen.is_new(author, round) and (author, round) not in silent
    )
    return SharedState(settled, excluded, missing, rule.total(counted)), later


def go_on_from(exchange: Exchange, state: State, shared: SharedState, round: int) -> None:
    """Take the network's state for one's own, as of a round that the others have finished.

    Raises
    ------
    TooLarge
        An entry is beyond what so many rounds of training can change.
    """
    rule = exchange.rule
    assert isinstance(rule, Epidemic) and exchange.forwarding is not None
    places = exchange.forwarding.topology.agents
    most = places * max(1, shared.round) * exchange.bounds.largest(0) / UNIT
    if max(-float(shared.total.min()), float(shared.total.max())) > 1.01 * most:
        raise TooLarge(
            f"a parameter of the shared state exceeds {most * UNIT:.3g}, the limit after {shared.round} rounds"
        )
    missing: dict[int, set[int]] = {author: set() for author in range(places)}
    for author, old in shared.missing:
        missing.get(author, set()).add(old)
    rule.go_on_from(shared.total, shared.round, missing)
    state.round = round
    state.excluded = {did: [author, first] for author, did, first in shared.excluded}
    state.held, state.evidence, state.relay = {}, {}, {}
    state.last_seen = dict.fromkeys(state.roster.values(), shared.round)
    state.adapter = rule.merge(state.adapter, [], round)


def _settled(exchange: Exchange, round: int) -> int:
    """The newest round of which all agents have heard everything, once this one is finished; one less than that, since
    neighbours compare what they have heard of the newest."""
    assert exchange.forwarding is not None and exchange.forwarding.lag is not None
    return max(0, round - exchange.forwarding.lag - 1)
