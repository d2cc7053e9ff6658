"""Adoption of a neighbour's theta_0, when theta_0 is trained and this agent's CPU rounded it differently.

An agent adopts one only before its first round, and only from a key in the roster. The adopted adapter may be
at most twice as far from the untrained adapter as its own, unless it
lacks the earlier run that the recipe starts from. Every envelope includes the digest of theta_0 in
its base, so agents with different initial adapters reject each other's updates.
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
"""Maximum distance of a neighbour's theta_0 from the untrained adapter, as a multiple of the agent's own
distance.
"""


def answer_start(agent: BaseAgent, content: RecordDict) -> RecordDict:
    """Reply with the signed initial adapter (theta_0), or adopt the one in the message and reply with its digest.

    Raises
    ------
    AgentError
        The agent does not gossip; or see `take_start`.
    """
    if not isinstance(agent, Agent) or not agent.recipe.gossips:
        raise agent.not_served()
    received = unpack_envelopes(content, MAIL)
    if not received:
        return RecordDict({OUTBOX: pack_envelopes({START: show_start(agent)})})
    start = take_start(agent, received.get(START, b""), unpack_roster(content))
    return RecordDict({CONFIG: ConfigRecord({START: digest(start).hex()})})


def show_start(agent: Agent) -> bytes:
    """Return a signed message with the agent's initial adapter (theta_0), for `take_start` on another agent."""
    return seal_start(_build_signing_context(agent), agent.key, agent.initial)


def take_start(agent: Agent, data: bytes, roster: dict[int, str]) -> np.ndarray:
    """Adopt and return the initial adapter (theta_0) in a neighbour's signed message, float32 [P].

    `data` is the output of `seal_start`, which `open_start` validates. `roster` maps agent ids to did:keys.
    The adapter is persisted before this returns, and takes effect when the agent is reopened.

    Raises
    ------
    AgentError
        The agent has already finished a round, or the adapter is too far away.
    """
    if agent.state.round:
        raise AgentError(f"cannot replace the initial adapter: round {agent.state.round} is already finished")
    agent.admit(roster, b"")
    others = [did for did in agent.state.roster.values() if did != agent.did]
    start = open_start(data, _build_signing_context(agent), agent.initial.size, others)
    untrained = agent.policy.initial(agent.recipe.seed)
    distance = _distance(start, untrained)
    limit = FARTHEST * _distance(agent.initial, untrained)
    if distance > limit and not agent.lacks_start:
        raise AgentError(
            f"a neighbour's initial adapter is at distance {distance:.3g} from the untrained adapter; "
            f"the limit is {limit:.3g}"
        )
    agent.begin_with(start)
    return start


def _build_signing_context(agent: Agent) -> bytes:
    """Return the digests of the run, base model and adapter layout, which bind a signed initial adapter to them."""
    return agent.exchange.session.run + agent.policy.base.digest + agent.policy.layout.digest


def _distance(one: np.ndarray, other: np.ndarray) -> float:
    """Return the Euclidean distance of two vectors, computed in float64."""
    return float(np.linalg.norm(one.astype(np.float64) - other))
