"""SmolLM2 as it is writes answers and proposals in the form of the paper's benchmarks: something to learn from."""

from __future__ import annotations

import re

import pytest
from pretrained import smollm2_or_skip

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.prompts.prompt import Prompt, proposal_prompt, task_prompt
from symphony_fl.learning.rl.sampling import generate
from symphony_fl.learning.skills import SKILLS, ProposalError
from symphony_fl.learning.skills.base import ProposingSkill
from symphony_fl.learning.tasks.task_sampler import TaskSampler

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def policy() -> Policy:
    smollm2_or_skip()
    policy = Policy(load_base("smollm2"), rank=1, alpha=1.0)
    policy.set(policy.initial(0))
    return policy


def _texts(policy: Policy, prompts: list[Prompt], tokens: int, seed: int) -> list[str]:
    return generate(
        policy.forward(train=False),
        policy.base.tokenizer,
        prompts,
        max_new_tokens=tokens,
        temperature=1.0,
        seed=seed,
        end_ids=policy.base.end_ids,
    ).texts


def test_answers_to_gsm8k_reach_their_number(policy: Policy) -> None:
    skill = SKILLS["gsm8k"]
    tasks = [task for task in TaskSampler(["gsm8k"], 0).sample(6, 0, 0) for _ in range(8)]
    texts = _texts(policy, [task_prompt(task) for task in tasks], skill.max_new_tokens, 0)
    reached = sum(re.search(r"#### -?\d", text) is not None for text in texts)
    right = sum(skill.verify(task, text) for task, text in zip(tasks, texts, strict=True))
    print(f"gsm8k: {reached} of {len(texts)} answers reach '#### n', {right:.0f} right")
    assert reached >= len(texts) // 2


@pytest.mark.parametrize(("name", "tokens"), [("gsm8k", 64), ("hotpotqa", 100)])
def test_some_proposals_are_tasks(policy: Policy, name: str, tokens: int) -> None:
    """A few suffice: self-play rewards valid proposals and shows them as examples."""
    skill = SKILLS[name]
    assert isinstance(skill, ProposingSkill)
    valid = 0
    for text in _texts(policy, [proposal_prompt(skill, [], 1)] * 24, tokens, 1):
        try:
            valid += bool(skill.parse_proposal(text, 1).answer)
        except ProposalError:
            continue
    print(f"{name}: {valid} of 24 proposals are tasks")
    assert valid
