"""State transfer to an agent that joins a running network.

The server only relays messages. Each agent signs the digest of the shared state
(`clients/exchange/joining.py`), and one of them sends the state itself. The late joiner requires signatures
from more than half of the recipe's agents, under keys that it knows. So neither a minority of agents nor the
server can give it a false state.

A large state is sent in chunks. The late joiner stores them on disk and replies with the offset to resume
from.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from flwr.app import ConfigRecord, RecordDict

from clients.agents.agent import Agent
from clients.agents.base_agent import BaseAgent
from clients.exchange.joining import go_on_from, shared_state
from clients.protocol.addressing import mail_label
from clients.protocol.messages import (
    CHECKSUM,
    CHUNK,
    CONFIG,
    LENGTH,
    MAIL,
    MAX_ENVELOPES,
    OFFSET,
    OUTBOX,
    ROUND,
    SIZE,
    VOUCH,
    WHOLE,
    config_value,
    pack_envelopes,
    unpack_envelopes,
    unpack_roster,
    unpack_rotations,
)
from clients.protocol.report import AgentError
from symphony_fl.exchange.messages.bundle import pack_bundle, unpack_bundle
from symphony_fl.exchange.messages.state_message import open_vouch, read_digest, read_state, seal_vouch
from symphony_fl.exchange.replication.downloads import Downloads
from symphony_fl.exchange.replication.packets import CHECKPOINT, BlobId, Chunk, hash_blob
from symphony_fl.refusals import Refusal, WrongState
from symphony_fl.storage.folders import write_atomically

STATE, LATER = "state", "later"  # label prefixes
SNAPSHOT = "state-transfer"  # file in the sender's state directory
MAX_TRANSFER_BYTES = 1 << 30


def answer_state(agent: BaseAgent, content: RecordDict) -> RecordDict:
    """Answer a `state` message.

    An existing agent replies with its signature of the shared state or, on request, the state itself. A late
    joiner loads the state in the message and replies with the digest of its new adapter.

    Raises
    ------
    AgentError
        The run allows no late joiners, or the agent is not at the requested round.
    WrongState, TooLarge
        See `take_state`.
    """
    if not isinstance(agent, Agent) or not agent.recipe.guests.most:
        raise agent.not_served()
    round = config_value(content, ROUND, int)
    agent.admit(unpack_roster(content), unpack_rotations(content), round)
    received = unpack_envelopes(content, MAIL)
    if CHUNK in received:
        blob = BlobId(round, CHECKPOINT, config_value(content, CHECKSUM, bytes)[:20])
        chunk = Chunk(
            blob, config_value(content, OFFSET, int), config_value(content, SIZE, int), received.pop(CHUNK)
        )
        downloads = Downloads(agent.home.folder / "downloads")
        downloads.discard_before(round)
        data = downloads.add(chunk, MAX_TRANSFER_BYTES)
        if data is None:
            return RecordDict({CONFIG: ConfigRecord({OFFSET: downloads.read_offset(blob)})})
        received = unpack_bundle(data, MAX_ENVELOPES) | received
    elif OFFSET in content.config_records[CONFIG]:
        return _send_chunk(
            agent, round, config_value(content, OFFSET, int), config_value(content, LENGTH, int)
        )
    if received:
        take_state(agent, received, round)
        return RecordDict({CONFIG: ConfigRecord({"adapter": agent.adapter_digest()})})
    return RecordDict({OUTBOX: pack_envelopes(show_state(agent, round, config_value(content, WHOLE, bool)))})


def _send_chunk(agent: Agent, round: int, offset: int, length: int) -> RecordDict:
    """Return a reply with `length` bytes of the shared state from `offset`, or with all of it if it fits.

    The request for offset 0 writes a snapshot to disk, and the last chunk deletes it.
    """
    path = agent.home.folder / SNAPSHOT
    if offset <= 0 or not path.exists():
        parts = show_state(agent, round, whole=True)
        data = pack_bundle(parts)
        if len(data) <= length:
            return RecordDict({OUTBOX: pack_envelopes(parts)})
        write_atomically(path, data)
    data = path.read_bytes()
    if offset + length >= len(data):
        path.unlink()
    config = ConfigRecord({SIZE: len(data), CHECKSUM: hash_blob(data)})
    return RecordDict({CONFIG: config, OUTBOX: pack_envelopes({CHUNK: data[offset : offset + length]})})


def show_state(agent: Agent, round: int, whole: bool) -> dict[str, bytes]:
    """Return, by label, the signed digest of the shared state after `round`.

    If `whole`, return the state itself and the signed updates that it does not include yet.

    Raises AgentError if the agent is at another round.
    """
    if agent.state.round != round:
        raise AgentError(
            f"cannot share the state of round {round}: this agent is at round {agent.state.round}"
        )
    shared, later = shared_state(agent.exchange, agent.state)
    vouch = seal_vouch(agent.key, agent.exchange.session.run, round, shared.digest)
    if not whole:
        return {VOUCH: vouch}
    return {STATE: shared.to_bytes()} | {f"{LATER}/{index}": data for index, data in enumerate(later)}


def take_state(agent: Agent, brought: Mapping[str, bytes], round: int) -> None:
    """Load and commit the received state, as if the agent had taken part in all rounds up to `round`.

    Raises
    ------
    AgentError
        The agent is one of the recipe's initial agents, whose progress is never overwritten.
    WrongState, TooLarge
        No majority signed the state, or it is too large. Corrupt bytes raise the errors of `read_digest`.
    """
    agents = agent.recipe.agents
    if agent.number < agents:
        raise AgentError(
            f"agent {agent.number} cannot join late: agents 0 to {agents - 1} are the recipe's initial agents"
        )
    if agent.state.round > round:
        raise AgentError(
            f"cannot load the state of round {round}: this agent has already finished round {agent.state.round}"
        )
    digest, head, total = read_digest(brought.get(STATE, b""), agent.exchange.layout.size)
    initial_dids = {did for agent_id, did in agent.state.roster.items() if int(agent_id) < agents}
    digests_by_signer: dict[str, bytes] = {}
    for label, data in brought.items():
        if label.startswith(VOUCH):
            try:
                did, signed_digest = open_vouch(data, agent.exchange.session.run, round)
            except Refusal as error:
                agent.count({f"refused/{error.name}": 1.0})
                continue
            if did in initial_dids:
                digests_by_signer.setdefault(did, signed_digest)
    votes = Counter(digests_by_signer.values())[digest]
    if votes <= agents // 2:
        raise WrongState(
            f"only {votes} of {agents} agents confirmed this state; {agents // 2 + 1} are required"
        )
    go_on_from(agent.exchange, agent.state, read_state(head, total), round)
    later = [data for label, data in brought.items() if label.startswith(LATER)]
    messages = {mail_label(agent.number, round, index): data for index, data in enumerate(later)}
    agent.merge(messages, {}, keep=False, newest=round)
    agent.commit()
