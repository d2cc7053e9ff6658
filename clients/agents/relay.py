"""An agent's answer as a relay of the `tree` rule in a synchronous run."""

from __future__ import annotations

from flwr.app import RecordDict

from clients.agents.agent import Agent
from clients.agents.base_agent import BaseAgent
from clients.exchange.tree import TreeExchange
from clients.protocol.addressing import CONTRIBUTION, RESULT
from clients.protocol.messages import (
    IS_RESULT,
    MAIL,
    OUTBOX,
    ROUND,
    SUM,
    MessageError,
    config_value,
    pack_envelopes,
    pack_report,
    unpack_envelopes,
    unpack_roster,
    unpack_rotations,
)


def answer_sum(agent: BaseAgent, content: RecordDict) -> RecordDict:
    """Answer a `sum` message with the signed aggregate of the updates that it carries (`tree` rule).

    The root's result is committed first, so that the agent never signs two for one round. Raises MessageError if the
    server does not route sums in this run, or the agent has no update for the round.
    """
    if (
        not isinstance(agent, Agent)
        or not isinstance(agent.exchange, TreeExchange)
        or agent.recipe.autonomous
    ):
        raise MessageError(f"{SUM}: the server does not route sums in this run")
    round = config_value(content, ROUND, int)
    is_result = config_value(content, IS_RESULT, bool)
    if round not in agent.state.outbox:
        raise MessageError(f"{SUM}: the agent has no update for round {round}")
    agent.admit(unpack_roster(content), unpack_rotations(content), round)
    outbox = agent.state.outbox[round]
    inputs = unpack_envelopes(content, MAIL).values()
    data, counts = agent.exchange.combine(agent.state, round, inputs, is_result=is_result)
    if is_result and data is not None:
        data = outbox.setdefault(RESULT, data)
        agent.commit()
    answer = RecordDict(pack_report({}, {"metrics": agent.metrics | counts}))
    answer[OUTBOX] = pack_envelopes({} if data is None else {RESULT if is_result else CONTRIBUTION: data})
    return answer
