"""Information gain against the definition of mutual information."""

from __future__ import annotations

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from examples import examples
from symphony_fl.learning.feedback.elicitation import PairSelector, information_gain, posterior


def test_a_question_that_halves_the_hypotheses_gains_one_bit() -> None:
    prior = np.full(4, 0.25)
    halves = np.array([[1, 0], [1, 0], [0, 1], [0, 1]], float)
    one_of_four = np.array([[1, 0], [0, 1], [0, 1], [0, 1]], float)
    coin = np.full((4, 2), 0.5)
    gains = information_gain(prior, np.stack([halves, one_of_four, coin]))
    assert gains == pytest.approx([np.log(2), 0.562335, 0.0], abs=1e-6)


@examples(60)
@given(st.integers(1, 4), st.integers(2, 5), st.integers(2, 3), st.integers(0, 10**6))
def test_gain_is_the_expected_fall_of_entropy(
    questions: int, hypotheses: int, answers: int, seed: int
) -> None:
    rng = np.random.default_rng(seed)
    prior = rng.dirichlet(np.ones(hypotheses))
    told = rng.dirichlet(np.ones(answers), size=(questions, hypotheses))
    gains = information_gain(prior, told)
    for question in range(questions):
        after = 0.0
        for answer in range(answers):
            chance = float(prior @ told[question, :, answer])
            left = posterior(prior, told[question, :, answer])
            after -= chance * float((left * np.log(left)).sum())
        before = -float((prior * np.log(prior)).sum())
        assert gains[question] == pytest.approx(before - after, abs=1e-9)


def test_the_selector_skips_pairs_whose_label_it_can_predict() -> None:
    """The first two prompts differ in the same feature, so one label settles both; equal answers tell nothing."""
    differences = [(3.0, 0.0), (3.0, 0.0), (0.0, 0.0), (0.0, 3.0), (0.0, 3.0)]
    selector = PairSelector([np.array([(0.0, 0.0), row]) for row in differences], np.random.default_rng(0))
    order = []
    while pair := selector.select_pair():
        selector.observe_label(pair, first_wins=True)
        order.append(differences[pair[0]])
    assert set(order[:2]) == set(order[2:4]) == {(3.0, 0.0), (0.0, 3.0)} and order[4:] == [(0.0, 0.0)]


def test_an_impossible_answer_leaves_the_prior_unchanged() -> None:
    prior = np.array([0.3, 0.7])
    assert posterior(prior, np.zeros(2)) is prior
    assert posterior(prior, np.array([1.0, 0.0])).tolist() == [1.0, 0.0]


@pytest.mark.parametrize(
    ("prior", "answers"),
    [
        ([0.5, 0.4], [[[1.0], [1.0]]]),
        ([0.5, 0.5], [[[0.9], [1.0]]]),
        ([1.0], [[[1.0], [1.0]]]),
        ([1.0], [[1.0]]),
    ],
)
def test_invalid_probabilities_are_rejected(prior: list[float], answers: list[object]) -> None:
    with pytest.raises(ValueError, match="must be"):
        information_gain(np.array(prior), np.array(answers))
