"""Where theta_0 is trained, another processor may round it differently: such an agent takes a neighbour's, once.

It does so before its first round only, and from a key of the roster. The other adapter may be at most twice as far from
the untrained one as its own. Every envelope names the digest of theta_0 as part of its base: an agent that was given
another one than the others have is refused by them, and refuses them.
"""

from __future__ import annotations

import numpy as np
from flwr.app import ConfigRecord, RecordDict

from clients.agents.agent import Agent
from clients.agents.base_agent import START, BaseAgent
from clients.protocol.messages import CONFIG, MAIL, OUTBOX, pack_envelopes, unpack_envelopes, unpack_roster
from clients.protocol.report import AgentError
from symphony_fl.exchange.flat import digest
from symphony_fl.exchange.messages.start_message import open_start, seal_start

FARTHEST = 2.0
"""How long the way to a neighbour's theta_0 may be, as a multiple of the way to one's own."""


def answer_start(agent: BaseAgent, content: RecordDict) -> RecordDict:
    """The agent's theta_0, signed; or, where the message brings a neighbour's, the digest of what it begins with now.

    Raises
    ------
    AgentError
        The agent does not gossip; or see `take_start`.
    """
    if not isinstance(agent, Agent) or not agent.recipe.gossips:
        raise agent.not_served()
    brought = unpack_envelopes(content, MAIL)
    if not brought:
        return RecordDict({OUTBOX: pack_envelopes({START: show_start(agent)})})
    start = take_start(agent, brought.get(START, b""), unpack_roster(content))
    return RecordDict({CONFIG: ConfigRecord({START: digest(start).hex()})})


def show_start(agent: Agent) -> bytes:
    """The agent's theta_0, signed."""
    return seal_start(_bound(agent), agent.key, agent.initial)


def take_start(agent: Agent, data: bytes, roster: dict[int, str]) -> np.ndarray:
    """Begin with the theta_0 in a neighbour's message, float32 [P]. It is on disk when this returns, and acts once the
    agent is opened anew.

    Raises
    ------
    AgentError
        The agent has begun already, or the adapter is too far away.
    Refusal
        See `open_start`.
    """
    if agent.state.round:
        raise AgentError(f"cannot replace the initial adapter: round {agent.state.round} is already finished")
    agent.admit(roster, b"")
    others = [did for did in agent.state.roster.values() if did != agent.did]
    start = open_start(data, _bound(agent), agent.initial.size, others)
    untrained = agent.policy.initial(agent.recipe.seed)
    way, most = _distance(start, untrained), FARTHEST * _distance(agent.initial, untrained)
    if way > most:
        raise AgentError(
            f"a neighbour's initial adapter is at distance {way:.3g} from the untrained adapter; "
            f"the limit is {most:.3g}"
        )
    agent.begin_with(start)
    return start


def _bound(agent: Agent) -> bytes:
    return agent.exchange.session.run + agent.policy.base.digest + agent.policy.layout.digest


def _distance(one: np.ndarray, other: np.ndarray) -> float:
    return float(np.linalg.norm(one.astype(np.float64) - other))
