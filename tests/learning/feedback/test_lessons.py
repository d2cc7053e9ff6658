"""Feedback training on the toy model: every algorithm learns, skills are rehearsed, and rounds are repeatable."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch

from symphony_fl.build.feedback import feedback_figures, with_lessons
from symphony_fl.build.learners import recipe_learner, recipe_policy, recipe_start
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import load_recipe
from symphony_fl.learning.feedback.algorithms.pretraining import passages
from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.feedback.contents import Demonstration, Document, Preference, Ranking, Reward
from symphony_fl.learning.feedback.learner import TaughtLearner
from symphony_fl.learning.feedback.measures import agreement
from symphony_fl.learning.feedback.readable import readable_contents
from symphony_fl.learning.feedback.records import Record
from symphony_fl.learning.feedback.store import FeedbackStore
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.privacy.accounting import ORDERS
from symphony_fl.learning.prompts.task_form import FEW_SHOT
from symphony_fl.learning.report import Learner, LearnReport, Meter
from symphony_fl.learning.rl.batches import encoded
from symphony_fl.toy import taste

torch.set_num_threads(1)

SMALL = ("agents=1", "strategy=isolated", "learner.steps=0", "feedback.batch=8", "feedback.steps=2")
WAYS = {
    "dpo": ("feedback.preferences=dpo",),
    "private_dpo": ("feedback.preferences=private_dpo",),
    "rrhf": ("feedback.preferences=rrhf",),
    "spin": ("feedback.preferences=none", "feedback.demonstrations=spin"),
    "sft": ("feedback.preferences=none", "feedback.demonstrations=sft"),
    "awr": ("feedback.preferences=none", "feedback.rewards=awr"),
    "grpo": ("feedback.preferences=grpo", "feedback.preferences.judge_steps=2"),
    "rloo": ("feedback.preferences=rloo", "feedback.preferences.judge_steps=2"),
    "ppo": ("feedback.preferences=ppo", "feedback.preferences.judge_steps=2"),
}


class Taught:
    """An agent's learner, made anew for each round as a message makes it."""

    def __init__(self, folder: Path, *overrides: str) -> None:
        self.recipe: Recipe = load_recipe("feedback", [*SMALL, *overrides])
        self.policy: Policy = recipe_policy(self.recipe)
        self.start, _ = recipe_start(self.recipe, self.policy)
        self.policy.set(self.start)
        self.store = folder / "feedback.sqlite"

    def learner(self) -> Learner:
        plain = recipe_learner(self.recipe, self.policy, 0, None, {})
        return with_lessons(plain, self.recipe, self.policy, 0, self.start, self.store, b"secret")

    def round(
        self, number: int, state: dict[str, np.ndarray] | None
    ) -> tuple[LearnReport, dict[str, np.ndarray]]:
        learner = self.learner()
        if state:
            learner.load_state(state)
        report = learner.improve(number, self.recipe.learner.steps)
        return report, learner.state()


def test_answers_are_sampled_by_the_policy_that_is_trained(tmp_path: Path) -> None:
    """Whatever the temperature at tasks: before the first step all ratios are 1, or clipping would end learning."""
    taught = Taught(tmp_path, *WAYS["rloo"], "feedback.source.records=8", "learner.temperature=0.5")
    learner = taught.learner()
    assert isinstance(learner, TaughtLearner)
    student = Student(learner.gradient, taught.start, 1, 8, 0, Meter())
    rows, sampled = student.sample(["abc=", "dcab="], 8, 0)
    told = student.logprobs(rows).detach()
    torch.testing.assert_close(told, sampled.logprobs.sum(dim=1), atol=1e-4, rtol=1e-4)


@pytest.mark.parametrize("way", WAYS)
def test_a_round_of_every_algorithm(way: str, tmp_path: Path) -> None:
    """It changes the adapter, ends with a finite one, and is the same again from the same beginning."""
    taught = Taught(tmp_path, *WAYS[way], "feedback.source.records=64")
    report, state = taught.round(1, None)
    after = taught.policy.get()
    assert np.isfinite(after).all() and not np.array_equal(after, taught.start)
    assert report.figures["feedback/records"] > 0 and report.figures["feedback/kl"] > 0
    taught.policy.set(taught.start)
    taught.round(1, None)
    assert np.array_equal(taught.policy.get(), after)
    _, further = taught.round(2, state)
    assert further["lessons/step"] == 2 * state["lessons/step"] > 0
    assert not further["exp_avg_sq"].any(), "the moments of tasks, of which there were none"


def test_dpo_raises_agreement(tmp_path: Path) -> None:
    taught = Taught(tmp_path, "feedback.steps=24", "feedback.batch=32", "feedback.replay=0")
    pairs = [p for p in taste.feedback("preference", 200, 1, held_out=True) if isinstance(p, Preference)]
    before = agreement(taught.policy, pairs)
    taught.round(1, None)
    assert agreement(taught.policy, pairs) > before + 0.1


def test_unscheduled_rounds_skip_feedback_training(tmp_path: Path) -> None:
    taught = Taught(tmp_path, "feedback.first_round=2", "feedback.every=3")
    lessons = []
    for number in range(1, 7):
        report, _ = taught.round(number, None)
        lessons.append("feedback/records" in report.figures)
    assert lessons == [False, True, False, False, True, False]


def test_records_that_the_model_cannot_read_are_counted(tmp_path: Path) -> None:
    taught = Taught(tmp_path, "feedback.source=home")
    store = FeedbackStore(taught.store)
    good = Preference("abc=", "cba", "abc")
    long, foreign = replace(good, chosen="a" * 100), replace(good, prompt="日本語")
    store.add([Record(good), Record(long), Record(foreign)])
    store.close()
    report, _ = taught.round(1, None)
    assert (report.figures["feedback/records"], report.figures["skipped/too_long"]) == (1.0, 2.0)
    base = taught.policy.base
    shown = [Demonstration("abc=", "cba"), Ranking("abc=", ("cba", "a" * 64))]
    assert readable_contents(shown, base, FEW_SHOT, 8) == shown[:1]
    assert readable_contents(shown, base, FEW_SHOT, 61) == []


def test_the_epsilon_of_a_run_matches_dp_accounting(tmp_path: Path) -> None:
    """Feedback training runs in rounds 2 and 4, with 2 steps each, on 8 of 80 comparisons."""
    pytest.importorskip("dp_accounting")
    from dp_accounting import GaussianDpEvent, PoissonSampledDpEvent, SelfComposedDpEvent, rdp

    private = (
        "feedback.preferences=private_dpo",
        "feedback.preferences.noise=1.5",
        "feedback.source.records=80",
    )
    taught = Taught(tmp_path, *private, "feedback.first_round=2", "feedback.every=2")
    figures = feedback_figures(taught.recipe, taught.policy, 0, 5, taught.start, taught.store)
    event = SelfComposedDpEvent(PoissonSampledDpEvent(8 / 80, GaussianDpEvent(1.5)), 4)
    told = rdp.RdpAccountant(ORDERS).compose(event).get_epsilon(1e-5)
    assert figures["feedback/epsilon"] == pytest.approx(told, rel=1e-9)


def test_documents_are_learnt_whole(tmp_path: Path) -> None:
    """A text longer than the context is cut, and becomes more probable; one in another alphabet is counted."""
    taught = Taught(
        tmp_path,
        "feedback.source=home",
        "feedback.preferences=none",
        "feedback.documents=true",
        "feedback.steps=12",
    )
    text = "abcdefgh" * 40
    store = FeedbackStore(taught.store)
    store.add([Record(Document("", text)), Record(Document("", "日本語"))])
    store.close()
    tokenizer, context = taught.policy.base.tokenizer, taught.policy.base.context
    assert context is not None and len(text) > context
    cut = passages(tokenizer, text, 9)
    assert [token for ids in cut for token in ids[1:]] == [
        *tokenizer([text], add_special_tokens=False)["input_ids"][0][1:],
        tokenizer.eos_token_id,
    ]
    before = _likelihood(taught.policy, text[:20], text[20:40])
    report, _ = taught.round(1, None)
    assert (report.figures["feedback/records"], report.figures["skipped/too_long"]) == (1.0, 1.0)
    assert _likelihood(taught.policy, text[:20], text[20:40]) > before + 5


def _likelihood(policy: Policy, prompt: str, text: str) -> float:
    with torch.no_grad():
        rows = encoded(policy.base.tokenizer, [(prompt, text)], torch.device("cpu"))
        return float(rows.logprobs(policy.forward(train=False)).sum())


def test_an_empty_store_trains_nothing(tmp_path: Path) -> None:
    taught = Taught(tmp_path, "feedback.source=home")
    report, _ = taught.round(1, None)
    assert report.figures["feedback/records"] == 0.0
    assert np.array_equal(taught.policy.get(), taught.start)


@pytest.mark.parametrize("reward", [0.0, 1.0])
def test_awr_does_not_imitate_answers_that_were_all_rated_wrong(tmp_path, reward):
    taught = Taught(tmp_path, *WAYS["awr"], "feedback.source=home", "feedback.replay=0")
    store = FeedbackStore(taught.store)
    store.add(Record(Reward(f"<reverse>ab{letter}=", "hh", reward)) for letter in "cdefg")
    store.close()
    taught.round(1, None)
    assert np.array_equal(taught.policy.get(), taught.start) == (reward == 0)
