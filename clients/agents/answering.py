"""An agent's bids and answers for other agents' requests (`requests`; section 5.4.2).

Requests are answered between training steps, with the adapter of the last completed round and the updates
merged since. The agent advertises the capabilities that it measured on held-out tasks and recorded
(`agent_ledger.py`).
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Sequence

from clients.agents.agent import Agent
from symphony_fl.edge.control import read_control
from symphony_fl.exchange.flat import digest
from symphony_fl.identity.capabilities import Capabilities
from symphony_fl.learning.feedback.store import FILE
from symphony_fl.learning.prompts.guidance import Experts
from symphony_fl.refusals import Refusal
from symphony_fl.requests.payload import read_question
from symphony_fl.serving.confidence import read_curve
from symphony_fl.serving.responder import Order, Responder
from symphony_fl.society.beacons.contract import Terms
from symphony_fl.society.discovery.lease import seal_lease
from symphony_fl.society.offers.settlements import price
from symphony_fl.society.requirements import Requirements
from symphony_fl.storage.private import EdgeError

MOST = 16  # pending requests, beyond which the agent does not bid
FIRST = 1.0  # initial estimate of the seconds per answer
RECENT = 0.2  # weight of the newest answer in that estimate


class RequestAnswering:
    """One agent's answers to others.

    Parameters
    ----------
    agent : open, with a ledger.

    Attributes
    ----------
    capabilities : as last measured. The endpoint's thread reads it, so it is replaced and never changed.
    waiting : digests of the awards that this agent has not answered.
    took : seconds that the last answer took; 0 before the first.
    """

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self._seconds = FIRST
        self.capabilities: Capabilities | None = None
        self.waiting: set[bytes] = set()
        self.took = 0.0
        self.evaluated()

    def evaluated(self) -> None:
        """Reload the capabilities and the calibration curve after an evaluation."""
        assert self._agent.ledger is not None  # ensured by check_recipe
        self.capabilities = self._agent.ledger.capabilities()
        self._curve = read_curve(self._agent.home.folder)

    def lease(self, addresses: Sequence[str]) -> bytes | None:
        """Return a signed registry listing of the agent's capabilities, addresses and load.

        Return None if the capabilities are missing or expired.
        """
        now = time.time()
        capabilities = self.capabilities
        if capabilities is None or capabilities.expires <= now:
            return None
        return seal_lease(self._agent.key, now, capabilities.data, addresses, self.load)

    @property
    def load(self) -> float:
        """The load n / (1 + n), in [0, 1), for n pending requests."""
        return len(self.waiting) / (1 + len(self.waiting))

    def offer(self, wanted: Requirements, left: float) -> Terms | None:
        """Return the terms of a bid for a task that is due in `left` seconds, or None to decline it.

        The agent declines if its queue is full, no skill or an unmeasured one is wanted, or its answer would be late.
        It bids its lowest held-out score among the wanted skills.
        """
        measured = {} if self.capabilities is None else {s.skill: s.score for s in self.capabilities.skills}
        seconds = self._seconds * (1 + len(self.waiting))
        if len(self.waiting) >= MOST:
            return None
        if not wanted.skills or not measured.keys() >= set(wanted.skills) or seconds > left:
            return None
        asking_price = price(self._agent.recipe.offers, self._seconds)
        return Terms(min(measured[skill] for skill in wanted.skills), 1.0, self.load, seconds, asking_price)

    def answer(self, payload: bytes) -> tuple[bytes | None, bytes]:
        """Return the answer's payload (None without an answer) and the digest of the adapter that produced it."""
        (answer,), adapter = self.answer_batch([(payload, math.inf, lambda partial: None)])
        return answer, adapter

    def answer_batch(
        self, tasks: Sequence[tuple[bytes, float, Callable[[bytes], None]]]
    ) -> tuple[list[bytes | None], bytes]:
        """Answer (payload, Unix deadline, callback for partial answers) tasks in one batch.

        Return the answers' payloads, None for expired or malformed tasks, and the adapter's digest. Also updates the
        estimate of the seconds per answer.
        """
        start = time.perf_counter()
        agent = self._agent
        orders = {}
        for index, (payload, deadline, report) in enumerate(tasks):
            try:
                if time.time() < deadline:
                    orders[index] = Order(read_question(payload), deadline, report)
            except Refusal as error:
                agent.count({f"refused/{error.name}": 1.0})
        skills = [] if self.capabilities is None else [one.skill for one in self.capabilities.skills]
        details = skills, self._curve, Experts(agent.home.identity / FILE), self._may_quote_documents()
        responder = Responder(agent.policy, agent.recipe, agent.number, *details)
        with agent.policy.holding(agent.state.adapter):
            answers = dict(zip(orders, responder.answer(list(orders.values())), strict=True))
        self.took = (time.perf_counter() - start) / len(tasks)
        self._seconds += RECENT * (self.took - self._seconds)
        return [answers.get(index) for index in range(len(tasks))], digest(agent.state.adapter)

    def _may_quote_documents(self) -> bool:
        """Return whether the owner allows quoting local documents; False if the settings are unreadable."""
        try:
            return read_control(self._agent.home.identity).quote_documents
        except EdgeError:  # `symphony status` reports the unreadable file
            return False
