"""Unusable steps are skipped and counted: long prompts and non-finite numbers."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence

import numpy as np
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st
from random_models import POSITIONS, save_random_model

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.rl.grpo import GRPO
from symphony_fl.learning.rl.grpo_loss import group_advantages
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.sampling import generate, greedy_rewards
from symphony_fl.learning.skills import SKILLS, Task
from symphony_fl.learning.skipped import LogitsNotFinite, PromptTooLong
from symphony_fl.learning.tasks.task_sampler import TaskSampler

SETTINGS = GRPOSettings(prompts=2, samples=4, learning_rate=0.01, max_new_tokens=4)


@pytest.fixture(scope="module", params=["gpt2", "qwen2", "llama"])
def policy(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Policy:
    """A table of positions; rotary positions; the plain forward pass."""
    folder = save_random_model(tmp_path_factory.mktemp(request.param), request.param)
    policy = Policy(load_base(str(folder)), rank=2, alpha=4.0)
    assert (policy.modules_because is None) == (request.param == "llama")
    policy.set(policy.initial(0))
    return policy


class _Letters:
    """Every answer earns the share of its characters that are letters: groups nearly always have an advantage."""

    name = "letters"
    difficulties = (1,)
    max_new_tokens = 4
    stop = ()

    def verify(self, task: Task, completion: str) -> float:
        return sum(character.isalpha() for character in completion) / 8


class _Tasks:
    """These, whatever is asked for."""

    def __init__(self, prompts: Sequence[str]) -> None:
        self.tasks = [Task("letters", prompt, "", 1) for prompt in prompts]

    def sample(self, n: int, round: int, step: int) -> list[Task]:
        return self.tasks[:n]


@pytest.fixture(autouse=True)
def _skill(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(SKILLS, "letters", _Letters())  # type: ignore[arg-type]


def test_a_prompt_beyond_the_context_is_rejected_with_both_lengths(policy: Policy) -> None:
    base = policy.base
    for prompt, new in (("a" * 200, 4), ("a" * POSITIONS, 1), ("a" * (POSITIONS - 3), 4)):
        with pytest.raises(
            PromptTooLong,
            match=f"{len(prompt)} tokens plus {new} new tokens exceeds the model's context length of 64",
        ):
            generate(
                policy.forward(train=False),
                base.tokenizer,
                [prompt],
                max_new_tokens=new,
                temperature=0,
                seed=None,
            )
    longest = "a" * (POSITIONS - 4)
    found = generate(
        policy.forward(train=False), base.tokenizer, [longest], max_new_tokens=4, temperature=0, seed=None
    )
    assert found.completion_ids.shape[1] <= 4


def test_long_tasks_are_skipped_and_counted_and_the_others_are_learnt(policy: Policy) -> None:
    start = policy.initial(0)
    policy.set(start)
    report = GRPO(policy, _Tasks(["ab", "a" * 200]), SETTINGS, 0).improve(1, 3)
    assert report.figures == {"skipped/too_long": 3.0}
    assert {attempt.task.prompt for attempt in report.attempts} == {"ab"}
    assert not np.array_equal(policy.get(), start)
    before = policy.get()
    report = GRPO(policy, _Tasks(["a" * 200, "b" * 61]), SETTINGS, 0).improve(1, 3)
    assert report.figures == {"skipped/too_long": 6.0} and report.tokens == 0
    assert np.array_equal(policy.get(), before)


def test_held_out_tasks_beyond_the_context_score_zero(policy: Policy) -> None:
    tasks = _Tasks(["a" * 200, "abc"]).tasks
    policy.set(policy.initial(0))
    found = []
    for _ in range(2):
        skips: Counter[str] = Counter()
        rewards = greedy_rewards(
            policy.forward(train=False),
            policy.base.tokenizer,
            tasks,
            max_new_tokens=4,
            batch_size=8,
            skips=skips,
        )
        found.append((rewards[0], len(rewards), +skips))
        policy.set(np.full(policy.layout.size, 1e30, dtype=np.float32))
    assert found == [(0.0, 2, {"too_long": 1}), (0.0, 2, {"too_long": 1, "logits": 1})]
    assert rewards == [0.0, 0.0]


@pytest.mark.parametrize("worth", [math.inf, math.nan])
def test_one_infinite_gradient_leaves_adapter_and_optimizer_as_they_were(
    policy: Policy, worth: float
) -> None:
    policy.set(policy.initial(0))
    learner = GRPO(policy, _Tasks(["ab", "cd"]), SETTINGS, 0)
    learner.improve(1, 2)
    adapter, state = policy.get(), learner.state()
    assert state["step"] == 2

    def spoil(gradient: torch.Tensor) -> torch.Tensor:
        gradient = gradient.clone()
        gradient[0, 0] = worth
        return gradient

    hook = policy.parameters()[1].register_hook(spoil)
    report = learner.improve(2, 3)
    hook.remove()
    assert report.figures == {"skipped/not_finite": 3.0}
    assert np.array_equal(policy.get(), adapter)
    assert all(np.array_equal(learner.state()[name], state[name]) for name in state)
    assert all(map(math.isfinite, (report.loss, report.grad_norm, report.mismatch, report.reward)))
    assert learner.improve(3, 1).figures == {} and not np.array_equal(policy.get(), adapter)


def test_non_finite_rewards_are_named(policy: Policy, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_Letters, "verify", lambda *_: math.nan)
    before = policy.get()
    report = GRPO(policy, _Tasks(["ab"]), SETTINGS, 0).improve(1, 2)
    assert report.figures == {"skipped/not_finite": 2.0} and np.array_equal(policy.get(), before)


def test_non_finite_logits_are_rejected(policy: Policy) -> None:
    """An adapter with finite weights can still overflow the activations."""
    policy.set(np.full(policy.layout.size, 1e30, dtype=np.float32))
    for temperature, seed in ((1.0, 3), (0.0, None)):
        with pytest.raises(LogitsNotFinite, match="logits are not finite"):
            generate(
                policy.forward(train=False),
                policy.base.tokenizer,
                ["ab"],
                max_new_tokens=4,
                temperature=temperature,
                seed=seed,
            )
    report = GRPO(policy, _Tasks(["ab"]), SETTINGS, 0).improve(1, 2)
    assert report.figures == {"skipped/logits": 2.0}


def test_a_non_finite_adapter_is_rejected(policy: Policy) -> None:
    policy.set(policy.initial(0))
    wrong = policy.get()
    wrong[[3, 5]] = math.inf, math.nan
    with pytest.raises(FloatingPointError, match=f"2 of {wrong.size} entries are not finite"):
        policy.set(wrong)
    assert np.isfinite(policy.get()).all()


@given(reward=st.floats(0, 1), samples=st.integers(2, 16), scale=st.sampled_from(["none", "group"]))
def test_equal_rewards_give_exactly_zero_advantage(reward: float, samples: int, scale: str) -> None:
    rewards = torch.full((2, samples), reward)
    rewards[1, ::2] = float(np.nextafter(np.float32(reward), np.float32(1)))  # 0.1 + 0.2 and 0.3
    assert not group_advantages(rewards, scale).any()


def test_small_differences_are_advantages() -> None:
    assert group_advantages(torch.tensor([[0.5, 0.501]])).abs().min() > 4e-4


def test_training_tasks_that_fit_are_drawn_as_before(policy: Policy) -> None:
    report = GRPO(policy, TaskSampler(["max"], 0), SETTINGS, 0).improve(1, 1)
    assert report.figures == {} and len(report.attempts) == 8
