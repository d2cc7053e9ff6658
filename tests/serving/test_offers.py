"""The ledger credits providers with the price of their answers, and credit determines request priority."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from answering_run import answering_run

from symphony_fl.build.checks import check_recipe
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.gateways.limits.turns import Turns
from symphony_fl.requests.payload import Question
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.serving.local_network import LocalNetwork
from symphony_fl.society.ledger.audit import audit
from symphony_fl.society.ledger.copies import read_copies
from symphony_fl.society.ledger.profiles import OFFERS, evidence_of
from symphony_fl.society.offers.accounts import Account
from symphony_fl.society.requirements import Requirements


def test_right_answers_are_credited_in_the_ledger_and_after_a_restart(tmp_path: Path) -> None:
    run = tmp_path / "run"
    (did,) = answering_run(run, [{"reverse": 0.9}], ["ledger=true", "offers=answers"])
    network = LocalNetwork(FinishedRun(run))
    for worth in (1.0, 0.0, 1.0):
        (result,) = network.ask(Requirements(("reverse",)), Question("reverse", "abc").to_bytes(), 30.0)
        network.reward(result, worth)
    network.worked(did, 1.0)
    again = LocalNetwork(FinishedRun(run))
    assert again.account(did) == Account(given=2.0, taken=1.0)
    (told,) = [
        one for one in evidence_of([audit(copy) for copy in read_copies(again.home)]) if one.topic == OFFERS
    ]
    assert (told.checker, told.subject) == (network.did, did)
    assert told.outcomes.successes == pytest.approx(2) and told.outcomes.count == 3


def test_without_ledgers_offers_are_rejected() -> None:
    with pytest.raises(RecipeError, match="offers = 'answers': requires ledger = true"):
        check_recipe(load_recipe("smoke", ["offers=answers"]))


def test_larger_contributors_go_first_and_abandoned_waits_hold_no_turn() -> None:
    async def crowd() -> list[str]:
        turns = Turns(1, 1, 10, 10, {"taker": 0.0, "giver": 3.0, "leaver": 9.0, "first": 0.0}.__getitem__)
        order: list[str] = []

        async def one(author: str) -> None:
            async with turns.turn(author):
                order.append(author)

        async with turns.turn("first"):
            tasks = {name: asyncio.create_task(one(name)) for name in ("taker", "leaver", "giver")}
            await asyncio.sleep(0)
            tasks["leaver"].cancel()
        await asyncio.gather(*tasks.values(), return_exceptions=True)
        async with asyncio.timeout(60), turns.turn("first"):
            return order

    assert asyncio.run(crowd()) == ["giver", "taker"]
