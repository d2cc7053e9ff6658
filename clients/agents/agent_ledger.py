"""An agent's ledger records (`ledger`; appendix A): its contribution in each round and its evaluated
capabilities.

The agent's state is the source of truth. A round is committed together with its record, which is appended to
the ledger afterwards, or on reopening if the process was killed in between. So every round is recorded
exactly once. Messages carry only records that are already appended, so neighbours see a round's record one
round later.

Each neighbour gets one ledger message along with the envelopes, through the mailbox or directly.
`symphony_fl/society/ledger/` validates them, and rejections are counted by reason.
"""

from __future__ import annotations

import hashlib
import time
from collections import Counter
from collections.abc import Mapping

import numpy as np
import psutil

from clients.exchange.exchange import Exchange
from clients.home.home import Home
from clients.home.state_file import State
from clients.protocol.addressing import handed_over_by, recipients_in
from symphony_fl.build.components import held_out_tasks
from symphony_fl.config.options import Recipe
from symphony_fl.exchange.flat import digest
from symphony_fl.identity.capabilities import (
    MAX_LIFETIME,
    MAX_MEASUREMENTS,
    Capabilities,
    Resources,
    open_capabilities,
    seal_capabilities,
)
from symphony_fl.identity.did_key import public_key_from_did
from symphony_fl.identity.endorsements import DIGEST_BYTES, Measurement, seal_endorsement
from symphony_fl.identity.signatures import sender_hint
from symphony_fl.refusals import Refusal, UnknownSender
from symphony_fl.society.ledger.audit import audit
from symphony_fl.society.ledger.copies import LEDGER_FILE, read_copies
from symphony_fl.society.ledger.gossip import LedgerGossip
from symphony_fl.society.ledger.profiles import evidence_of
from symphony_fl.society.ledger.records import (
    MAX_MERGED,
    MAX_SKILLS,
    CapabilityRecord,
    Contribution,
    EndorsementRecord,
    decode,
    encode,
)
from symphony_fl.society.ledger.store import Ledger
from symphony_fl.society.ledger.wire import is_ledger_message
from symphony_fl.society.offers.accounts import Account, accounts
from symphony_fl.society.offers.settlements import Settlements

# Arrays in the agent's state:
RECORD = "ledger/record"  # of the last round, uint8
PLACE = "ledger/place"  # int64 [1]: records in the log before it
MERGED = "ledger/merged"  # int64 [k, 2]: sender and round of every update merged since


class AgentLedger:
    """One agent's ledger during a run.

    Parameters
    ----------
    home : locked by the caller. The ledger is stored next to the key, so a device has one for all its runs.
    recipe : the run's recipe.
    exchange : provides the agent's number, key, run and graph.
    state : the agent's state. If a crash left its record out of the ledger, the record is appended now.
    """

    def __init__(self, home: Home, recipe: Recipe, exchange: Exchange, state: State) -> None:
        self._recipe = recipe
        self._exchange = exchange
        self._ledger = Ledger(home.identity / LEDGER_FILE, exchange.key, home.rotations())
        self.settle(state)

    def close(self) -> None:
        self._ledger.close()

    def open(self, state: State, mail: Mapping[str, bytes]) -> tuple[dict[str, bytes], dict[str, float]]:
        """Process the ledger messages. Return the other messages and the rejection counts.

        Only each neighbour's last message is read. It subsumes the earlier ones, and this bounds the time per
        neighbour.
        """
        gossip = self._create_gossip(state)
        rest = {}
        last = {}
        for label, data in mail.items():
            sender = state.roster.get(handed_over_by(label))
            if not is_ledger_message(data):
                rest[label] = data
            elif sender is None:
                gossip.refused[UnknownSender.name] += 1
            else:
                last[sender] = data
        for sender, data in last.items():
            gossip.receive(sender, data)
        return rest, {f"refused/{name}": float(count) for name, count in gossip.refused.items()}

    def merged(self, state: State, sender: int, round: int) -> None:
        """Note in `state` that `sender`'s update of `round` was merged, for this agent's next ledger record."""
        rows = state.arrays.get(MERGED, np.zeros((0, 2), np.int64))
        state.arrays[MERGED] = np.concatenate([rows, [[sender, round]]])[-MAX_MERGED:]

    def seal(
        self, state: State, round: int, outbox: Mapping[str, bytes], earned: Mapping[str, tuple[float, int]]
    ) -> tuple[dict[str, bytes], dict[str, float]]:
        """Put the round's contribution record into `state`, and return (ledger messages by label, metrics).

        The record is appended to the ledger only after the next commit; see `settle`.

        Parameters
        ----------
        outbox : the agent's other outgoing messages.
        earned : skill -> mean reward and attempts of the round.
        """
        topology = self._exchange.topology
        neighbours = () if topology is None else topology.neighbours(self._exchange.number, round)
        merged = state.arrays.pop(MERGED, np.zeros((0, 2), np.int64)).tolist()
        rewards = [(skill, float(mean), count) for skill, (mean, count) in earned.items()]
        record = Contribution(
            run=self._exchange.session.run,
            round=round,
            sent=sum(len(data) * len(recipients_in(label, neighbours)) for label, data in outbox.items()),
            adapter=digest(state.adapter),
            rewards=tuple(rewards[:MAX_SKILLS]),
            merged=tuple(
                (sender_hint(public_key_from_did(state.roster[str(sender)])), of) for sender, of in merged
            ),
        )
        state.arrays[RECORD] = np.frombuffer(encode(record), np.uint8)
        state.arrays[PLACE] = np.array([self._ledger.history(self._ledger.log).size])
        gossip = self._create_gossip(state)
        messages = {}
        for neighbour in neighbours:
            if str(neighbour) in state.roster:
                message = gossip.message_for(state.roster[str(neighbour)], time.time())
                messages[f"ledger>{neighbour}"] = message
        return messages, {"ledger_bytes": float(sum(map(len, messages.values())))}

    def settle(self, state: State) -> None:
        """Append the contribution record of the last committed round to the ledger, unless it is there already."""
        if RECORD in state.arrays:
            self._ledger.append_once(state.arrays[RECORD].tobytes(), int(state.arrays[PLACE][0]))

    def evaluated(self, state: State, figures: Mapping[str, float], solved: str) -> None:
        """Append a signed record of the held-out scores, unless the last record is one for this adapter.

        Parameters
        ----------
        figures : "accuracy/<skill>", mean reward on the run's held-out tasks.
        solved : a 1 or a 0 for each held-out task.
        """
        size = self._ledger.history(self._ledger.log).size
        adapter = digest(state.adapter)
        for last in map(decode, self._ledger.records(self._ledger.log, size - 1)):
            if isinstance(last, CapabilityRecord) and adapter in last.statement:
                return
        tasks = Counter(task.skill for task in held_out_tasks(self._recipe))
        outcomes = hashlib.sha256(solved.encode()).digest()[:DIGEST_BYTES]
        skills = [
            Measurement(skill, "heldout", float(figures[f"accuracy/{skill}"]), count, outcomes)
            for skill, count in tasks.most_common(MAX_MEASUREMENTS)
        ]
        now = int(time.time())
        memory = psutil.virtual_memory().total >> 20
        machine = Resources(self._recipe.model.device, memory, self._exchange.session.base, adapter)
        statement = seal_capabilities(self._exchange.key, size, now, now + MAX_LIFETIME, machine, skills)
        self._ledger.append([encode(CapabilityRecord(statement))])

    def capabilities(self) -> Capabilities | None:
        """Return the last recorded capabilities; None if they have expired or are for another base model or key."""
        for record in map(decode, reversed(self._ledger.records(self._ledger.log))):
            if isinstance(record, CapabilityRecord):
                try:
                    capabilities = open_capabilities(record.statement, time.time())
                except Refusal:  # expired
                    return None
                exchange = self._exchange
                is_current = (
                    capabilities.resources.base == exchange.session.base
                    and capabilities.issuer == exchange.did
                )
                return capabilities if is_current else None
        return None

    def checked(self, did: str, passed: bool, nonce: bytes) -> None:
        """Append a signed endorsement of whether the neighbour `did` passed the resource challenge `nonce`.

        See `clients/transport/resource_checks.py`.
        """
        digest = hashlib.sha256(nonce).digest()[:DIGEST_BYTES]
        outcome = Measurement("resources", "challenges", float(passed), 1, digest)
        base = self._exchange.session.base
        now = int(time.time())
        statement = seal_endorsement(self._exchange.key, did, base, now, outcome)
        self._ledger.append([encode(EndorsementRecord(statement))])

    def settled(self, settlements: Settlements) -> dict[str, Account]:
        """Append the credit given to other agents for their answers, and return each agent's account.

        The accounts combine `settlements` with the evidence in the local copies of other agents' logs.
        """
        if records := settlements.records(self._exchange.key, time.time()):
            self._ledger.append(records)
        evidence = evidence_of([audit(copy) for copy in read_copies(self._ledger.path)])
        others = [one for one in evidence if one.checker != self._ledger.log]
        own_evidence = settlements.evidence(self._ledger.log)
        return accounts([*others, *own_evidence], self._ledger.log, settlements.done)

    def _create_gossip(self, state: State) -> LedgerGossip:
        return LedgerGossip(self._ledger, self._exchange.key, frozenset(state.roster.values()))
