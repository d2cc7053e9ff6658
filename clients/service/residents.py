"""The choice of an agent's class from the recipe, and helpers common to all classes."""

from __future__ import annotations

from logging import WARNING

from flwr.app import ConfigRecord, RecordDict
from flwr.common import log

from clients.agents.agent import Agent
from clients.agents.trainer import Trainer
from clients.agents.worker import Worker
from clients.home.home import Home
from clients.protocol.greeting import Greeting
from clients.protocol.messages import (
    MAIL,
    NEWEST,
    PROOF,
    ROTATIONS,
    MessageError,
    config_value,
    unpack_envelopes,
)
from symphony_fl import __version__
from symphony_fl.build.centralized import TRAINER, is_centralized
from symphony_fl.config.options import Recipe
from symphony_fl.exchange.flat import digest
from symphony_fl.identity.proof_of_possession import prove

Resident = Agent | Trainer | Worker
"""An agent, trainer or worker that has a state directory and answers messages."""


def open_resident(home: Home, number: int, recipe: Recipe, run: str) -> Resident:
    """Open the gossip agent, trainer or rollout worker that the recipe calls for. The caller holds the lock."""
    if not is_centralized(recipe):
        return Agent(home, number, recipe, run)
    return (Trainer if number == TRAINER else Worker)(home, number, recipe, run)


def introduction_of(agent: Resident, greeting: Greeting) -> ConfigRecord:
    """Return the handshake reply's config: the agent's identity, digests and round, and its signature of the nonce."""
    introduction = ConfigRecord(
        {
            "agent": agent.number,
            "did": agent.did,
            "base": agent.base_digest,
            "start": "" if agent.lacks_start else digest(agent.initial).hex(),
            "round": agent.state.round,
            "version": __version__,
            PROOF: prove(agent.home.key(), greeting.run, greeting.nonce, agent.number),
        }
    )
    if agent.recipe.cohort:
        introduction["cohort"] = agent.recipe.cohort
    rotations = agent.home.rotations()
    if rotations:
        introduction[ROTATIONS] = rotations
    return introduction


def mail_of(agent: Resident, content: RecordDict) -> dict[str, bytes]:
    """Return a message's envelopes by label. An unreadable bundle is logged and counted, and gives none."""
    try:
        return unpack_envelopes(content, MAIL)
    except MessageError as error:
        log(WARNING, "agent %d: message rejected: %s", agent.number, error)
        agent.metrics["refused/message"] = 1.0
        return {}


def newest_round(agent: Agent, content: RecordDict, before: int) -> int:
    """Return the highest round that any agent can have finished when a message begins round ``before``.

    That is the previous round in a synchronous run, and otherwise the value of the strategy's clock. Raises
    MessageError if the message lacks it.
    """
    return before - 1 if agent.exchange.in_step else int(config_value(content, NEWEST, int))
