"""The shared state is bit-identical on all agents, for any arrival order, graph or partition."""

from __future__ import annotations

import numpy as np
import pytest
from gossip_network import F, Network, noise, still
from hypothesis import given
from hypothesis import strategies as st

from symphony_fl.exchange.rules import RULES, build_rule
from symphony_fl.exchange.rules.combiners import MeanOfAgents
from symphony_fl.exchange.rules.epidemic import Epidemic
from symphony_fl.exchange.rules.rule import Received, Rule
from symphony_fl.exchange.topology import build_topology


def _epidemic(agents: int, size: int, **options: object) -> list[Rule]:
    return [build_rule("epidemic", size, number=me, agents=agents, **options) for me in range(agents)]  # type: ignore[arg-type]


@pytest.mark.parametrize("combine", ["senders", "agents", "clip", "median", "trimmed"])
@pytest.mark.parametrize("name", ["ring", "full", "k_regular"])
def test_all_agents_hold_the_same_bits_once_all_updates_have_arrived(combine: str, name: str) -> None:
    size = 40
    options = {"combine": combine} if combine in ("senders", "agents") else {"robust": combine}
    network = Network(
        _epidemic(6, size, **options),
        build_topology(name, 6),
        size,
        selection="topk",
        density=0.2,
        coding="int4",
    )
    learn = noise(6, size)
    for round in range(1, 8):
        network.round(round, learn)
    for round in range(
        8, 14
    ):  # let the last updates travel; agents learn nothing, but their residuals still leave
        network.round(round, still)
    for _ in range(6):
        flood(network)
    states = [rule.shared().tobytes() for rule in network.rules]  # type: ignore[attr-defined]
    assert len(set(states)) == 1
    assert np.abs(network.theta[0]).max() > 0


def flood(network: Network) -> None:
    """Deliver the messages in transit, without a new round."""
    delivered = network.waiting
    network.waiting = {}
    for (_, receiver), mail in sorted(delivered.items(), reverse=True):
        network._deliver(receiver, mail, 13)


def test_a_partition_of_ten_rounds_heals_and_nothing_counts_twice() -> None:
    size = 30

    def edge_up(round: int, i: int, j: int) -> bool:
        return not 5 <= round < 15 or (i < 4) == (j < 4)

    for combine in ("senders", "agents"):
        network = Network(
            _epidemic(8, size, combine=combine),
            build_topology("ring", 8),
            size,
            coding="sign",
            edge_up=edge_up,
        )
        learn = noise(7, size)
        for round in range(1, 16):
            network.round(round, learn)
            if round == 14:
                assert network.spread() > 0.1
        for _ in range(10):
            flood(network)
        assert len({rule.shared().tobytes() for rule in network.rules}) == 1  # type: ignore[attr-defined]
        if combine == "agents":  # what everybody sent, once: sum over agents of (changes - residual)
            total = np.stack([rule.state["pool/total"] for rule in network.rules])
            assert (total == total[0]).all()


@given(st.permutations(list(range(9))), st.sampled_from(["senders", "agents", "clip", "median", "trimmed"]))
def test_the_order_of_arrival_does_not_matter(order: list[int], combine: str) -> None:
    rng = np.random.default_rng(8)
    options = {"combine": combine} if combine in ("senders", "agents") else {"robust": combine}
    updates = [
        Received(
            1 + n % 3,
            0.3,
            n // 3,
            np.arange(n % 2, 12, 2),
            rng.standard_normal(6).astype(F) * F(10.0 ** (n - 4)),
        )
        for n in range(9)
    ]
    first, second = (build_rule("epidemic", 12, agents=4, **options) for _ in range(2))  # type: ignore[arg-type]
    theta = rng.standard_normal(12).astype(F)
    one = first.merge(theta, updates, 3)
    two = theta
    for place in order:
        two = second.merge(theta, [updates[place], updates[order[0]]], 3)  # the first comes again and again
    assert one.tobytes() == two.tobytes()


def test_combiners_by_hand() -> None:
    """Coordinate 0 from both neighbours, coordinate 1 from one: mean over senders, and mean over the three agents."""
    updates = [
        Received(1, 0.3, 1, np.array([0, 1]), np.array([3.0, 6.0], dtype=F)),
        Received(2, 0.3, 1, np.array([0]), np.array([1.0], dtype=F)),
    ]
    for combine, expected in (("senders", [2.0, 6.0]), ("agents", [4 / 3, 2.0])):
        rule = build_rule("epidemic", 2, agents=3, combine=combine)
        assert np.allclose(rule.merge(np.zeros(2, dtype=F), updates, 1), expected)
    median = build_rule("epidemic", 2, agents=3, robust="median")
    own = Received(5, 0.3, 1, np.array([0, 1]), np.array([2.0, -1.0], dtype=F))
    assert np.allclose(median.merge(np.zeros(2, dtype=F), [*updates, own], 1), [2.0, 0.0])


def test_updates_are_clipped_to_a_multiple_of_the_median_norm() -> None:
    """Norms 3, 4 and 500: the last is clipped to twice the lower median, in any arrival order."""
    updates = [
        Received(1, 0.3, 1, np.array([0]), np.array([3.0], dtype=F)),
        Received(2, 0.3, 1, np.array([1]), np.array([-4.0], dtype=F)),
        Received(3, 0.3, 1, np.array([2, 3]), np.array([300.0, 400.0], dtype=F)),
    ]
    for order in (updates, updates[::-1]):
        rule = build_rule("epidemic", 4, agents=4, robust="clip", clip=2.0)
        merged = rule.merge(np.zeros(4, dtype=F), order, 1)
        assert np.allclose(merged, np.array([3.0, -4.0, 4.8, 6.4]) / 4, rtol=1e-5)


@pytest.mark.parametrize("density", [1.0, 0.1])
def test_the_sign_test_drops_flipped_updates_but_not_unrelated_ones(density: float) -> None:
    """Three agents agree on two coordinates in three; the fourth sends the opposite, or something of its own."""
    rng = np.random.default_rng(1)
    common = rng.standard_normal(4000)

    def update(sender: int, direction: np.ndarray) -> Received:
        noisy = (direction + rng.standard_normal(4000)).astype(F)
        chosen = np.sort(np.argsort(-np.abs(noisy))[: int(4000 * density)])
        return Received(sender, 0.25, 1, chosen, np.sign(noisy[chosen]).astype(F))

    honest = [update(sender, common) for sender in range(3)]
    other = update(3, np.zeros(4000))
    for fourth, agreement, counts in ((update(3, -common), -3, False), (other, -3, True), (other, 3, False)):
        rule = build_rule("epidemic", 4000, agents=4, number=9, robust="clip", agreement=agreement)
        merged = rule.merge(np.zeros(4000, dtype=F), [*honest, fourth], 1)
        expected = np.zeros(4000)
        for one in [*honest, fourth] if counts else honest:
            expected[one.indices] += one.values / (4 if counts else 3)
        assert np.allclose(merged, expected, atol=1e-6)


def test_colluders_do_not_vouch_for_each_other() -> None:
    """Two of eight send one and the same noise, which agrees perfectly with itself; six agree a little, in pairs."""
    rng = np.random.default_rng(2)
    common, noise = rng.standard_normal(4000), rng.standard_normal(4000)

    def update(sender: int, direction: np.ndarray) -> Received:
        chosen = np.sort(np.argsort(-np.abs(direction))[:400])
        return Received(sender, 0.125, 1, chosen, np.sign(direction[chosen]).astype(F))

    honest = [update(sender, common + rng.standard_normal(4000)) for sender in range(6)]
    rule = build_rule("epidemic", 4000, agents=8, number=9, robust="clip", agreement=2)
    merged = rule.merge(np.zeros(4000, dtype=F), [*honest, update(6, noise), update(7, noise)], 1)
    expected = np.zeros(4000)
    for one in honest:
        expected[one.indices] += one.values / 6
    assert np.allclose(merged, expected, atol=1e-6)


def test_keep_adds_the_residual_to_the_starting_point() -> None:
    for keep in (0.0, 0.5, 1.0):
        rule = build_rule("epidemic", 3, agents=2, combine="agents", keep=keep)
        theta = rule.start(np.zeros(3, dtype=F)) + np.array([4.0, 2.0, 1.0], dtype=F)
        rule.record(theta, np.array([0]), np.array([4.0], dtype=F), 1)
        assert rule.start(theta).tolist() == [2.0, 2.0 * keep, 1.0 * keep]
        again = rule.offer(rule.start(theta))
        assert again.values.tolist() == [0.0, 2.0, 1.0]


def test_epidemic_forwards_only_within_its_hop_limit() -> None:
    rule = RULES["epidemic"](3, 0, 4, hops=2)
    assert [rule.passes_on(5, round) for round in (5, 6, 7)] == [True, True, False]


def _one(sender: int, round: int, values: list[float]) -> Received:
    return Received(sender, 0.3, round, np.arange(len(values)), np.array(values, dtype=F))


@pytest.mark.parametrize("robust", ["clip", "median", "trimmed"])
def test_a_lone_sender_does_not_reach_the_quorum(robust: str) -> None:
    """Four agents sent updates in round 1, so two are needed in round 2. The second makes it count."""
    rule = build_rule("epidemic", 2, agents=4, robust=robust)
    before = rule.merge(np.zeros(2, dtype=F), [_one(n, 1, [0.0, 0.0]) for n in range(4)], 1)
    assert np.array_equal(rule.merge(before, [_one(3, 2, [300.0, 400.0])], 2), before)
    after = rule.merge(before, [_one(0, 2, [0.3, 0.4])], 2)
    assert 0 < np.linalg.norm(after - before) <= (0.5 if robust == "clip" else 251)


def test_a_round_without_a_quorum_is_closed_without_effect_and_stops_nothing() -> None:
    """Three of four agents fall silent. Rounds of one update count once the three have been silent for eight rounds."""
    rule = build_rule("epidemic", 1, agents=4, robust="clip", window=4, hops=4)
    theta = rule.merge(np.zeros(1, dtype=F), [_one(n, 1, [4.0]) for n in range(4)], 1)
    assert theta.tolist() == [4.0]
    found = [rule.merge(theta, [_one(0, round, [4.0])], round).tolist() for round in range(2, 12)]
    assert found == [[4.0]] * 8 + [[5.0], [6.0]]
    assert sorted(rule._combiner.open) == [7, 8, 9, 10, 11]  # type: ignore[attr-defined]


@given(st.lists(st.tuples(st.integers(0, 3), st.integers(1, 6)), unique=True), st.data())
def test_a_robust_state_is_the_same_after_any_order_and_any_reopening(
    heard: list[tuple[int, int]], data: st.DataObject
) -> None:
    rng = np.random.default_rng(5)
    sent = {name: _one(*name, rng.standard_normal(3).tolist()) for name in heard}
    states = set()
    for order in (heard, data.draw(st.permutations(heard))):
        rule = build_rule("epidemic", 3, agents=4, robust="clip")
        for name in order:
            rule.merge(np.zeros(3, dtype=F), [sent[name]], name[1])
            if data.draw(st.booleans()):
                reopened = build_rule("epidemic", 3, agents=4, robust="clip")
                reopened.load_state(rule.state)
                rule = reopened
        states.add(rule.shared().tobytes())  # type: ignore[attr-defined]
    assert len(states) == 1


@given(
    st.integers(0, 3),
    st.integers(1, 3),
    st.sampled_from(["senders", "agents", "clip", "median"]),
    st.booleans(),
)
def test_reverting_updates_equals_never_merging_them(
    author: int, first: int, combine: str, late: bool
) -> None:
    """Rounds 1 to 3 of four agents, the last one incomplete. One author's updates are reverted from some round on."""
    rng = np.random.default_rng(9)
    options = {"combine": combine} if combine in ("senders", "agents") else {"robust": combine}
    names = [(n, round) for round in (1, 2, 3) for n in range(4) if (n, round) != (2, 3)]
    sent = {name: _one(*name, rng.standard_normal(3).tolist()) for name in (names[::-1] if late else names)}
    gone = [name for name in names if name[0] == author and name[1] >= first]
    rules = [build_rule("epidemic", 3, agents=4, **options) for _ in range(2)]  # type: ignore[arg-type]
    for rule, left_out in zip(rules, ([], gone), strict=True):
        for name, update in sent.items():
            if name not in left_out:
                rule.merge(np.zeros(3, dtype=F), [update], update.round)
    for _, round in gone:
        before = [update for name, update in sent.items() if name[1] == round]
        after = [update for update in before if update.sender != author]
        rules[0].replace(round, before, after)  # type: ignore[attr-defined]
    assert rules[0].shared().tobytes() == rules[1].shared().tobytes()  # type: ignore[attr-defined]


def test_decay_drops_part_of_the_residual_and_nothing_that_was_sent() -> None:
    rule = Epidemic(2, 0, MeanOfAgents(2, 1), decay=0.75)
    rule.start(np.zeros(2, np.float32))
    shared = rule.record(np.float32([4, 2]), np.array([0]), np.float32([3]), 1)
    assert shared.tolist() == [3, 0]
    assert rule.offer(rule.start(shared)).values.tolist() == [0.25, 0.5]
