"""Experts who answer the same pair at the same time."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from threading import Barrier

from answered import answered

from symphony_fl.gateways.context import Parts
from symphony_fl.gateways.problems import Refused
from symphony_fl.identity.did_key import did_from_public_key, generate_private_key, public_key_of
from symphony_fl.learning.feedback.store import FILE, FeedbackStore

EXPERTS, EACH = 4, 2  # each sends its verdict twice, as by a double click


def test_concurrent_preferences_are_each_stored_once(parts: Parts) -> None:
    answered(parts, 7, ("cba", "abc"))
    experts = [did_from_public_key(public_key_of(generate_private_key())) for _ in range(EXPERTS)]
    together = Barrier(EXPERTS * EACH)

    def judge(expert: str) -> bool:
        pair = parts.judging.next_pair(expert)
        assert pair is not None
        together.wait()
        try:
            parts.judging.prefer(
                expert, pair, "first" if pair.first.text == "cba" else "second", "It is right."
            )
        except Refused:
            return False
        return True

    with ThreadPoolExecutor(EXPERTS * EACH) as pool:
        kept = list(pool.map(judge, experts * EACH))
    assert sum(kept) == EXPERTS
    for agent in parts.run.agents:
        with closing(FeedbackStore(agent.home / FILE)) as store:
            givers = [record.provenance.giver for record in store if record.provenance.giver in experts]
        assert sorted(givers) == sorted(experts)
