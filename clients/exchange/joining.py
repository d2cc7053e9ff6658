"""Transfer of the shared state to a late joiner (`epidemic` with the `agents` combiner).

Updates up to the settled round have reached all agents, whose states are bit-identical up to there. Later updates are
sent as signed envelopes, which the late joiner verifies and merges as usual.
"""

from __future__ import annotations

from clients.exchange.equivocation import is_excluded
from clients.exchange.exchange import Exchange
from clients.home.state_file import State
from symphony_fl.exchange.fixed_point import UNIT
from symphony_fl.exchange.messages.envelope import read_again
from symphony_fl.exchange.messages.state_message import SharedState
from symphony_fl.exchange.rules.epidemic import Epidemic
from symphony_fl.exchange.rules.rule import Received
from symphony_fl.refusals import TooLarge


def shared_state(exchange: Exchange, state: State) -> tuple[SharedState, list[bytes]]:
    """Return the state that all agents share after this agent's last round, and the envelopes of later rounds."""
    rule = exchange.rule
    settled = _find_settled_round(exchange, state.round)
    assert isinstance(rule, Epidemic) and exchange.forwarding is not None  # ensured by check_recipe
    later = []
    counted = []
    for name, data in state.held.items():
        round, author = map(int, name.split("/"))
        if round > settled:
            later.append(data)
            if not is_excluded(state, author, round):
                counted.append(Received(author, 0.0, round, *read_again(data, exchange.session)))
    excluded = tuple(sorted((author, did, first) for did, (author, first) in state.excluded.items()))
    missing = tuple(
        (author, round)
        for author in range(exchange.forwarding.topology.agents)
        for round in range(max(1, state.round - rule.seen.window), settled + 1)
        if rule.seen.is_new(author, round) and not is_excluded(state, author, round)
    )
    return SharedState(settled, excluded, missing, rule.total(counted)), later


def go_on_from(exchange: Exchange, state: State, shared: SharedState, round: int) -> None:
    """Load the network's shared state into a late joiner's rule and `state`, as if it had finished `round`.

    Raises
    ------
    TooLarge
        A coordinate changed more than that many rounds of training allow.
    """
    rule = exchange.rule
    assert isinstance(rule, Epidemic) and exchange.forwarding is not None
    agents = exchange.forwarding.topology.agents
    limit = agents * max(1, shared.round) * exchange.bounds.largest(0) / UNIT
    if max(-float(shared.total.min()), float(shared.total.max())) > 1.01 * limit:
        raise TooLarge(
            f"a parameter of the shared state exceeds {limit * UNIT:.3g}, the limit after {shared.round} rounds"
        )
    missing: dict[int, set[int]] = {author: set() for author in range(agents)}
    for author, old in shared.missing:
        missing.get(author, set()).add(old)
    rule.go_on_from(shared.total, shared.round, missing)
    state.round = round
    state.excluded = {did: [author, first] for author, did, first in shared.excluded}
    state.held = {}
    state.evidence = {}
    state.relay = {}
    state.last_seen = dict.fromkeys(state.roster.values(), shared.round)
    state.adapter = rule.merge(state.adapter, [], round)


def _find_settled_round(exchange: Exchange, round: int) -> int:
    """Return the last round that all agents have fully received after `round`, minus one.

    The newest such round is left out because neighbours still compare their digests of it.
    """
    assert exchange.forwarding is not None and exchange.forwarding.lag is not None
    return max(0, round - exchange.forwarding.lag - 1)
