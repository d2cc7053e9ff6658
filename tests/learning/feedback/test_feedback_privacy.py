"""Differential privacy of feedback: randomized response, and clipped, noisy gradients."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch

from symphony_fl.build.learners import grpo_settings, recipe_policy, recipe_start
from symphony_fl.config.recipe import load_recipe
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.learning.feedback.algorithms.private_dpo import PrivateDPO
from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.feedback.contents import Preference
from symphony_fl.learning.feedback.privacy import RandomizedLabels, flip_rate
from symphony_fl.learning.feedback.records import Provenance, Record
from symphony_fl.learning.feedback.store import FeedbackStore
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.toy import taste

torch.set_num_threads(1)
PAIRS = [pair for pair in taste.feedback("preference", 8, 0) if isinstance(pair, Preference)]


def test_labels_are_flipped_once_at_the_stated_rate() -> None:
    pairs = [Record(Preference(f"q{number}", "a", "b")) for number in range(4000)]
    found = RandomizedLabels(1.0, b"secret").randomized(pairs)
    flipped = np.mean([one.chosen == "b" for one in found])
    assert flipped == pytest.approx(flip_rate(1.0), abs=0.03)  # four standard deviations
    assert found == RandomizedLabels(1.0, b"secret").randomized(pairs), (
        "a fresh draw each time would average out"
    )
    assert found != RandomizedLabels(1.0, b"another").randomized(pairs)
    turned = [Record(Preference(f"q{number}", "b", "a")) for number in range(4000)]
    opposite = RandomizedLabels(1.0, b"secret").randomized(turned)
    assert all(one.chosen != other.chosen for one, other in zip(found, opposite, strict=True)), (
        "whether a label is flipped must not depend on it"
    )


def test_two_authors_of_one_comparison_get_independent_flips() -> None:
    givers = [Provenance(did_from_public_key(public_key_of(bytes([number]) * 32))) for number in (1, 2)]
    records = [Record(Preference(f"q{number}", "a", "b"), by) for number in range(100) for by in givers]
    said: dict[str, set[str]] = {}
    for pair in RandomizedLabels(0.1, b"secret").randomized(records):
        said.setdefault(pair.prompt, set()).add(pair.chosen)
    assert {len(chosen) for chosen in said.values()} == {1, 2}


def test_sampled_comparisons_do_not_depend_on_their_labels(tmp_path: Path) -> None:
    found = []
    for chosen, rejected in ("ab", "ba"):
        with closing(FeedbackStore(tmp_path / chosen)) as store:
            store.add(Record(Preference(f"q{number}", chosen, rejected)) for number in range(200))
            drawn = RandomizedLabels(1.0, b"secret").draw(store, 20, np.random.default_rng(0))
        found.append([pair.prompt for pair in drawn])
    assert found[0] == found[1] and len(set(found[0])) == 20


def test_the_incremental_index_draws_like_a_fresh_one(tmp_path: Path) -> None:
    """The index is updated incrementally, because reading 100,000 comparisons takes ten seconds."""
    giver = Provenance(did_from_public_key(public_key_of(bytes(32))))
    labels, rng = RandomizedLabels(1.0, b"secret"), np.random.default_rng(0)
    with closing(FeedbackStore(tmp_path / "feedback")) as store:
        assert labels.draw(store, 20, rng) == []
        for by, first in ((Provenance(), 0), (giver, 100), (Provenance(), 200)):
            store.add(Record(Preference(f"q{first + number}", "a", "b"), by) for number in range(100))
            held = store.count("preference", held_out=False)
            assert len(labels.draw(store, 1000, rng)) == held
        store.remove(giver.giver)
        drawn = [
            one.draw(store, 20, np.random.default_rng(0))
            for one in (labels, RandomizedLabels(1.0, b"secret"))
        ]
    assert drawn[0] == drawn[1] and len(drawn[0]) == 20


@pytest.fixture
def student() -> Student:
    recipe = load_recipe("feedback", ["adapter.rank=2"])
    policy = recipe_policy(recipe)
    start, _ = recipe_start(recipe, policy)
    policy.set(start)
    return Student(PolicyGradient(policy, grpo_settings(recipe)), start, 1, 8, 0, Meter())


@pytest.mark.parametrize("kind", ["lora", "lora_fa", "lora_sb"])
def test_batched_record_gradients_match_sequential_ones(kind: str) -> None:
    """The plain forward pass has them all at once, transformers' modules one by one; the first two share a question."""
    pairs = [PAIRS[0], Preference(PAIRS[0].prompt, PAIRS[0].rejected, "abc"), *PAIRS[1:]]
    base = load_base("tiny")
    found = []
    for plain in (True, False):
        policy = Policy(base, kind=kind, rank=2, alpha=4.0, plain=plain)
        start = policy.initial(0)
        policy.set(start + np.random.default_rng(0).normal(0, 0.1, start.size).astype(np.float32))
        gradient = PolicyGradient(policy, grpo_settings(load_recipe("feedback")))
        student = Student(gradient, start, 1, 8, 0, Meter())
        found.append(
            torch.cat(
                [
                    part.flatten()
                    for part in PrivateDPO(0.1, 0.5, 1.0, b"")._sum_clipped_gradients(student, pairs)
                ]
            )
        )
    assert _norm([found[0]]) > 1 and torch.allclose(*found, atol=1e-4)


def _norm(parts: list[torch.Tensor]) -> float:
    return float(torch.cat([part.flatten() for part in parts]).norm())


def test_one_comparison_moves_the_sum_by_no_more_than_the_clip(student: Student) -> None:
    algorithm = PrivateDPO(0.1, 0.5, 1.0, b"secret")
    with_all = algorithm._sum_clipped_gradients(student, PAIRS)
    for left_out in (0, 5):
        without = algorithm._sum_clipped_gradients(student, PAIRS[:left_out] + PAIRS[left_out + 1 :])
        apart = _norm([a - b for a, b in zip(with_all, without, strict=True)])
        assert 0.1 < apart <= 0.5 * (1 + 1e-4)
    free = PrivateDPO(0.1, 1e9, 1.0, b"secret")._sum_clipped_gradients(student, PAIRS)
    assert _norm(free) > _norm(with_all)


def test_unreadable_records_do_not_change_the_sampling_rate(
    student: Student, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the reported epsilon, which counts them, would be too low."""
    drawn: list[int] = []

    def summed(algorithm: PrivateDPO, student: Student, pairs: list[Preference]) -> list[torch.Tensor]:
        drawn.append(len(pairs))
        return [torch.zeros_like(parameter) for parameter in student.policy.parameters()]

    monkeypatch.setattr(PrivateDPO, "_sum_clipped_gradients", summed)
    PrivateDPO(0.1, 1.0, 1.0, b"").learn(replace(student, steps=300, batch=4, held=16), PAIRS)
    assert np.mean(drawn) == pytest.approx(len(PAIRS) * 4 / 16, abs=0.3)  # four standard deviations


def test_noise_is_the_agents_own_and_differs_with_the_records(student: Student) -> None:
    start = student.policy.get()

    def after(secret: bytes, pairs: list[Preference]) -> np.ndarray:
        student.policy.set(start)
        student.gradient.load_state(PolicyGradient(student.policy, student.gradient.settings).state())
        PrivateDPO(0.1, 1e-6, 1e6, secret).learn(student, pairs)  # noise and nothing else
        return student.policy.get() - start

    first = after(b"one", PAIRS)
    assert np.array_equal(first, after(b"one", PAIRS)), "a killed round is repeated"
    for other in (after(b"two", PAIRS), after(b"one", PAIRS[:-1])):
        assert abs(float(np.corrcoef(first, other)[0, 1])) < 0.1
