"""Sums and results between real exchanges, on vectors instead of a model."""

import numpy as np
import pytest
from mutations import KINDS, damage

from clients.exchange.tree import TreeExchange
from clients.home.state_file import State
from clients.protocol.addressing import CONTRIBUTION
from symphony_fl.build.checks import check_recipe
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.exchange.fixed_point import from_grid
from symphony_fl.exchange.flat import Layout
from symphony_fl.exchange.messages.header import RewardReport
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.identity.did_key import did_from_public_key, public_key_of

SIZE, AGENTS = 64, 7
KEYS = [bytes([number + 1]) * 32 for number in range(AGENTS)]
EXACT = ["exchange.codec=float32", "exchange.selection=dense"]


class Member:
    def __init__(self, number, overrides):
        self.recipe = load_recipe("scalable", [f"agents={AGENTS}", "exchange.rule.fan_in=2", *overrides])
        roster = {str(n): did_from_public_key(public_key_of(key)) for n, key in enumerate(KEYS)}
        self.number, self.state = number, State(np.zeros(SIZE, np.float32), roster=roster)
        self.restart({})

    def restart(self, arrays):
        layout, initial = Layout(("w",), ((SIZE,),)), np.zeros(SIZE, np.float32)
        self.exchange = TreeExchange(
            KEYS[self.number], self.number, self.recipe, "run", bytes(16), layout, initial, arrays
        )

    def train(self, round, change):
        self.restart(self.exchange.arrays() if round > 1 else {})
        self.state.adapter = self.exchange.start(self.state.adapter) + np.float32(change)
        outcome = self.exchange.seal(
            self.state, round, [RewardReport("add", self.number / 10, self.number + 1)]
        )
        self.state.adapter, self.state.round = outcome.adapter, round
        return outcome.outbox[CONTRIBUTION]

    def combine(self, inputs, is_result=True):
        return self.exchange.combine(self.state, self.state.round, inputs, is_result=is_result)

    def merge(self, result):
        return self.exchange.merge(self.state, {"0/1/0": result})


def create_members(*overrides):
    """Return the members in the order of their positions in round 1."""
    members = [Member(number, overrides) for number in range(AGENTS)]
    return sorted(members, key=lambda one: one.exchange.build_tree(1).locate(one.number))


def test_the_result_is_the_mean_of_updates_and_rewards():
    members = create_members(*EXACT)
    updates = [one.train(1, 0.001 * one.number) for one in members]
    left, _ = members[1].combine([updates[1], updates[3], updates[4]], is_result=False)
    result, rejected = members[0].combine([updates[0], left, updates[2], *updates[5:], updates[3]])
    assert rejected == {"duplicates": 1}
    for member in members:
        ((_, round, (report,)),) = member.merge(result).rewards
        np.testing.assert_allclose(member.state.adapter, 0.003, rtol=1e-5)
        assert (round, report.count, report.mean) == (1, 28, pytest.approx(0.4))
        assert member.merge(result).metrics == {"merged": 0, "duplicates": 1}


@pytest.mark.parametrize("arrives_late", [False, True])
def test_an_unacknowledged_update_is_sent_again_and_counts_once(arrives_late):
    members = create_members(*EXACT)
    first = members[0].combine([one.train(1, 0.007) for one in members])[0]
    for round in (2, 3, 4):
        result = members[0].combine([one.train(round, 0) for one in members])[0]
        for member in members:
            member.merge(result)
            if arrives_late:
                member.merge(first)
    for member in members:
        np.testing.assert_allclose(member.state.adapter, 0.007, rtol=1e-5)
        np.testing.assert_allclose(from_grid(member.exchange.rule.state["residual"]), 0, atol=1e-8)


def test_a_relay_speaks_only_for_its_subtree_and_within_the_bound():
    members = create_members(*EXACT)
    updates, relay = [one.train(1, 0.001) for one in members], members[1]
    limit = relay.exchange.bounds.largest(1)

    def forge(contributors, value, is_result=False):
        values = np.full(SIZE, value, np.float32)
        numbers = [members[position].number for position in contributors]
        return relay.exchange.format.seal(
            KEYS[relay.number], 1, numbers, np.arange(SIZE), values, [], is_result=is_result
        )[0]

    version, flag, _, envelope = unpack(forge([1, 3], 0), "sum", 1)
    inputs = [
        forge([1, 2], 0),
        forge([1], 2 * limit),
        forge([1], 0, True),
        pack([version, flag, b"\x7f", envelope]),
    ]
    result, rejected = members[0].combine([*inputs, forge([1, 3, 4], limit)])
    assert rejected == {
        f"refused/{name}": 1 for name in ("too_many", "too_large", "misdirected", "bad_signature")
    }
    assert members[2].merge(updates[0]).metrics["refused/misdirected"] == 1
    assert members[2].merge(forge(range(AGENTS), 2 * limit, True)).metrics["refused/too_large"] == 1
    members[2].merge(result)
    np.testing.assert_allclose(members[2].state.adapter, 3 / AGENTS * limit, rtol=1e-5)


def test_corrupt_messages_are_rejected():
    members, rng = create_members(), np.random.default_rng(0)
    updates = [one.train(1, rng.normal(0, 0.001, SIZE)) for one in members]
    result = members[0].combine(updates)[0]
    for trial in range(400):
        data = bytearray(result)
        damage(data, trial % KINDS, rng, updates)
        if bytes(data) != result:
            assert members[1].merge(bytes(data)).metrics["merged"] == 0
    assert members[1].merge(result).metrics["merged"] == AGENTS


@pytest.mark.parametrize(
    "override",
    [
        "exchange.selection=topk",
        "exchange.robust=clip",
        "exchange.encryption=edge",
        "exchange.transport=iroh",
        "strategy=async_gossip",
        "topology=full",
        "ledger=true",
        "selfplay.share=2",
    ],
)
def test_options_that_need_single_updates_or_neighbours_are_rejected(override):
    with pytest.raises(RecipeError, match=f"{override.partition('=')[0]} = .* for exchange.rule = 'tree'"):
        check_recipe(load_recipe("scalable", [override]))
