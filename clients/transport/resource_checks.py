"""Challenges by which neighbours verify each other's resources (`exchange.transport=iroh` with `ledger`).

After a round an agent challenges one neighbour that it has not checked in this run
(`symphony_fl/society/ledger/challenges.py`) and records the outcome in its ledger. A neighbour that cannot be reached
is left for another round. Each neighbour may ask once per round of this agent, since an answer costs memory and time.
"""

from __future__ import annotations

import secrets
from bisect import bisect_right
from collections.abc import Mapping
from itertools import accumulate
from logging import INFO

import torch
from flwr.common import log

from clients.agents.agent import Agent
from symphony_fl.mesh.endpoint import Endpoint
from symphony_fl.mesh.mail_handler import Destination
from symphony_fl.refusals import Crowded, Malformed
from symphony_fl.society.ledger.challenges import NONCE_BYTES, SECONDS, solve


class WeightBytes:
    """The bytes of a state dict, in the order of its names."""

    def __init__(self, state: Mapping[str, torch.Tensor]) -> None:
        flat = [state[name].detach().contiguous().reshape(-1).view(torch.uint8) for name in sorted(state)]
        self._flat = [tensor for tensor in flat if len(tensor)]
        self._ends = list(accumulate(map(len, self._flat)))

    @property
    def size(self) -> int:
        """The total number of bytes."""
        return self._ends[-1]

    def read(self, start: int, length: int) -> bytes:
        """Read up to `length` bytes from offset `start`, across tensor boundaries."""
        data = b""
        for index in range(bisect_right(self._ends, start), len(self._flat)):
            offset = max(0, start - (self._ends[index] - len(self._flat[index])))
            data += self._flat[index][offset : offset + length - len(data)].cpu().numpy().tobytes()
            if len(data) == length:
                break
        return data


class ResourceChecks:
    """One agent's side of resource checks: issuing challenges and answering them.

    Parameters
    ----------
    agent : the opened agent, with a ledger.
    endpoint : through which neighbours are reached.
    """

    def __init__(self, agent: Agent, endpoint: Endpoint) -> None:
        self._agent = agent
        self._endpoint = endpoint
        self._weights = WeightBytes(agent.policy.base.state)
        self._checked: set[str] = set()
        self._answered: set[str] = set()  # since this agent's last round

    def answer(self, did: str, question: bytes) -> bytes:
        """Return the proof for a neighbour's nonce, computed from the base model's weights on a worker thread.

        `question` is the nonce, `NONCE_BYTES` long.
        Raises Crowded for its second challenge in a round, and Malformed for a wrong length.
        """
        if did in self._answered:
            raise Crowded(f"{did} has already sent a challenge in this round")
        if len(question) != NONCE_BYTES:
            raise Malformed(f"the challenge has {len(question)} bytes, expected {NONCE_BYTES}")
        self._answered.add(did)
        return solve(question, self._agent.did, self._weights)

    def next(self, neighbours: Mapping[str, tuple[str, ...]]) -> None:
        """Challenge one unchecked neighbour, wait for its answer, and record the outcome in the ledger.

        `neighbours` maps did:keys to addresses. One that does not answer stays unchecked. Each call also lets every
        neighbour send this agent another challenge.
        """
        self._answered.clear()
        ledger = self._agent.ledger
        waiting = [did for did, addresses in neighbours.items() if addresses and did not in self._checked]
        if not waiting or ledger is None:
            return
        did = waiting[0]
        nonce = secrets.token_bytes(NONCE_BYTES)
        response = self._endpoint.ask(Destination(did, neighbours[did], nonce), SECONDS)
        if response is None:
            return
        self._checked.add(did)
        passed = response == solve(nonce, did, self._weights)
        log(INFO, "resource check of %s: %s", did, "passed" if passed else "failed")
        ledger.checked(did, passed, nonce)
