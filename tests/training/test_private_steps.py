"""The gradients, noise and accounting of a private step."""

import json
import os
from dataclasses import replace

import numpy as np
import pytest
import torch
from episodes import plan_episodes, write_vault

from symphony_fl.build.components import build_row_skill
from symphony_fl.build.learners import recipe_learner, recipe_policy, recipe_start
from symphony_fl.build.privacy import make_private
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.model.modules.module_forward import name_cache_argument
from symphony_fl.learning.privacy import learner as private
from symphony_fl.learning.privacy.accounting import (
    Steps,
    calibrate_noise,
    compute_epsilon,
    compute_renyi_epsilon,
)
from symphony_fl.learning.privacy.budget import Budget, charge_step, read_budget, write_budget
from symphony_fl.learning.privacy.mechanism import SecretGenerator, compute_noisy_sum
from symphony_fl.learning.privacy.targets import TargetGradients
from symphony_fl.learning.privacy.whitening import InputSketch
from symphony_fl.learning.rl.supervised import encode_targets
from symphony_fl.learning.skills import SkillError
from symphony_fl.storage.versions import FormatError

pytestmark = pytest.mark.usefixtures("exact_counts")

PRIVATE = "privacy.epsilon=8", "rounds=2"
REWARD = """
def score(prompts, completions, **columns):
    if prompts[0].startswith("7 "):
        raise ValueError("a secret")
    return [sum(map(ord, "".join(completions))) % 7 * sum(map(ord, text)) for text in completions]
"""


@pytest.fixture
def build(plan, write_tickets, tmp_path):
    def make(*overrides, plain=True, kind="lora_fa", **rows):
        test = write_tickets("test.csv", range(200, 206))
        recipe = plan(
            write_tickets(),
            *PRIVATE,
            "agents=1",
            *overrides,
            test=test,
            prompt="" if "template" in rows else "text",
            **rows,
        )
        policy = Policy(load_base(recipe.model.name), kind=kind, rank=2, alpha=4.0, plain=plain)
        assert (policy.modules_because is None) == plain
        start = policy.initial(0)
        policy.set(start + np.random.default_rng(0).normal(0, 0.05, start.size).astype(np.float32))
        return make_private(recipe_learner(recipe, policy, 0, None, {}), recipe, 0, tmp_path, "run")

    return make


def flatten(parts):
    return torch.cat([part.flatten() for part in parts])


@pytest.mark.parametrize("plain", [True, False])
@pytest.mark.parametrize("template", ["{text}", "Read this ticket, and then name its topic: {text}"])
@pytest.mark.filterwarnings("ignore:Full backward hook is firing")  # Opacus's hook on the first trained layer
def test_clipped_gradients_equal_those_of_opacus(build, plain, template):
    """Opacus gets a long fixed prefix as a cache too."""
    from opacus import GradSampleModule
    from opacus.optimizers import DPOptimizer

    learner, drawn = build(plain=plain, template=template), [0, 1, 2, 13, 104, 119]
    policy, settings = learner.grpo.gradient.policy, learner.grpo.settings
    prefix = TargetGradients(policy, settings, learner.parameters, learner.skill).prefix
    assert bool(prefix) == (template != "{text}")
    norms = [float(flatten(replace(learner, clip=1e9).sum_clipped([one])).norm()) for one in drawn]
    learner.clip = float(np.median(norms))
    ours = flatten(learner.sum_clipped(drawn))

    tasks = list(map(learner.skill.get_task, drawn))
    rows = encode_targets(
        policy.base, settings, tasks, [settings.form.prompt(policy.base, one) for one in tasks]
    )
    pairs = [
        (one.prompt_ids[0, len(prefix) :], one.completion_ids[0])
        for one in (rows[n : n + 1] for n in range(6))
    ]
    pad = torch.nn.utils.rnn.pad_sequence
    ids = pad(list(map(torch.cat, pairs)), True)
    labels = pad([torch.cat([torch.full_like(prompt, -100), answer]) for prompt, answer in pairs], True, -100)
    with torch.no_grad():
        cache = policy.model(torch.tensor([prefix] * 6), use_cache=True).past_key_values if prefix else None
    model = GradSampleModule(policy.model.train(), loss_reduction="sum", strict=False)
    logits = model(ids, **{name_cache_argument(policy.model): cache}).logits
    torch.nn.functional.cross_entropy(logits[:, :-1].mT, labels[:, 1:], reduction="sum").backward()
    options = {"noise_multiplier": 0.0, "max_grad_norm": learner.clip, "expected_batch_size": 6}
    DPOptimizer(torch.optim.SGD(learner.parameters), **options, loss_reduction="sum").pre_step()
    torch.testing.assert_close(ours, flatten(one.grad for one in learner.parameters), rtol=1e-3, atol=1e-3)


@pytest.mark.parametrize("kind", ["row", "column", "grpo"])
def test_one_more_unit_moves_the_sum_by_at_most_the_bound(build, kind, tmp_path, monkeypatch):
    (tmp_path / "reward.py").write_text(REWARD)
    monkeypatch.setattr(private.secrets, "randbits", lambda bits: 1)
    options = {"rewards": [f"{tmp_path}/reward.py:score"], "max_new_tokens": 8} if kind == "grpo" else {}
    learner, rng = build("privacy.clip=0.01", **options), np.random.default_rng(0)
    if kind == "column":
        learner.units = [list(range(start, start + 1 + start % 3)) for start in range(0, 120, 4)]
    for size in (0, 1, 2, 5):
        added, *others = (8 + rng.permutation(len(learner.units) - 8))[: size + 1].tolist()
        moved = flatten(learner.sum_clipped([*others, added])) - flatten(learner.sum_clipped(others))
        assert float(moved.norm()) == pytest.approx(0.01, rel=1e-3)
    if kind == "grpo":
        assert not flatten(learner.sum_clipped([7])).any()  # its reward raises
        torch.testing.assert_close(flatten(learner.sum_clipped([7, 9])), flatten(learner.sum_clipped([9])))


def test_the_episodes_of_two_units_never_share_a_batch(chat_model, tmp_path):
    data, env = write_vault(tmp_path, rows=3)
    limits = "tasks.rows.turn_tokens=2", "learner.max_new_tokens=4", "learner.samples=2", "learner.explore=0"
    recipe = plan_episodes(chat_model, [data], *PRIVATE, *limits, env=env)
    plain = recipe_learner(recipe, recipe_policy(recipe), 0, None, {})
    learner = make_private(plain, recipe, 0, tmp_path, "run")
    learner.sum_clipped([0, 1, 2])
    assert len(learner.skill.load_toolkit()._idle[""]) == 2  # the pool grows to the largest batch


def test_a_step_is_not_determined_by_the_seed_and_leaves_a_alone(build):
    learner, results = build(kind="lora"), []
    policy, state = learner.grpo.gradient.policy, learner.state()
    start, learner.rate = policy.get(), 0.0
    for _ in range(2):
        policy.set(start)
        learner.load_state(state)
        assert learner.improve(1, 1).steps == learner.state()["step"] == 1
        results.append(policy.get())
    assert not np.array_equal(*results)
    assert (results[0] != start).sum() == sum(one.numel() for one in learner.parameters) < start.size


def test_sampling_and_noise_have_their_distributions():
    """Each bound is over six standard errors."""
    drawn = []

    def sum_clipped(indices):
        drawn.extend(indices)
        return [torch.ones(400, 500)]

    (total,) = compute_noisy_sum(sum_clipped, 100_000, 0.1, 3.0, SecretGenerator())
    assert len(drawn) == pytest.approx(10_000, abs=600)
    assert (float(total.mean()), float(total.std())) == pytest.approx((1, 3), abs=0.05)
    assert float(((total - 1).abs() > 6).float().mean()) == pytest.approx(0.0455, abs=0.003)


@pytest.mark.parametrize(("epsilon", "rate", "steps"), [(3, 0.05, 40), (8, 0.02, 24), (1, 0.25, 24)])
def test_calibrated_noise_is_the_least_that_opacus_accepts(epsilon, rate, steps):
    from opacus.accountants import PRVAccountant

    accountant = PRVAccountant()
    accountant.history = [Steps(calibrate_noise(epsilon, rate, steps), rate, steps)]
    estimate = accountant.get_epsilon(1e-5, eps_error=0.01) - 0.01  # Opacus adds its error bound
    assert 0.99 * epsilon < estimate <= epsilon + 0.002
    assert compute_renyi_epsilon(accountant.history) > 1.08 * epsilon


def test_unequal_steps_compose_by_renyi_accounting():
    history = [Steps(1.0, 0.1, 10), Steps(2.0, 0.1, 10)]
    assert compute_epsilon(history) == compute_renyi_epsilon(history) > compute_epsilon(history[:1])


@pytest.mark.parametrize("clip", [0.25, 4.0])
def test_the_optimizer_gets_the_noise_that_was_charged(build, tmp_path, monkeypatch, clip):
    learner = build(f"privacy.clip={clip}", "privacy.noise=3", "privacy.units=100", "learner.supervised=10")
    monkeypatch.setattr(private.mechanism, "SecretGenerator", lambda: np.random.default_rng(0))
    drawn = []

    def sum_nothing(indices):
        drawn.extend(indices)
        return [torch.zeros_like(one) for one in learner.parameters]

    learner.sum_clipped = sum_nothing
    learner.grpo.gradient.settings = replace(learner.grpo.settings, max_grad_norm=1e9)
    learner.improve(1, 1)

    (charged,) = read_budget(tmp_path).runs["run"]
    assert charged == (3, 0.1, 1)
    rng = np.random.default_rng(0)
    assert drawn == np.flatnonzero(rng.random(len(learner.units)) < charged.rate).tolist()
    added = flatten(one.grad for one in learner.parameters).numpy()
    np.testing.assert_allclose(added, rng.normal(0, charged.noise * clip, len(added)), rtol=1e-5)


def test_the_owners_limit_holds_across_runs_whatever_they_allow(tmp_path):
    write_budget(tmp_path, Budget(limit=3, unit="", runs={}))
    first = sum(charge_step(tmp_path, "a", 2.0, 0.2, 2.0, 1e-5) for _ in range(40))
    second = sum(charge_step(tmp_path, "b", 2.0, 0.2, 1000, 0.01) for _ in range(40))
    for steps, limit in ((first, 2), (first + second, 3)):
        assert compute_epsilon([Steps(2, 0.2, steps)]) <= limit < compute_epsilon([Steps(2, 0.2, steps + 1)])
    assert read_budget(tmp_path).runs == {"a": [(2, 0.2, first)], "b": [(2, 0.2, second)]}


@pytest.mark.parametrize("text", ["", "{}", '{"limit": NaN, "unit": "", "runs": {}}', '{"version": 2}'])
def test_an_unreadable_budget_allows_no_step(tmp_path, text):
    (tmp_path / "privacy.json").write_text(text)
    with pytest.raises(FormatError, match=r"privacy\.json"):
        charge_step(tmp_path, "a", 2.0, 0.2, 8, 1e-5)


def test_a_unit_has_one_agent_and_no_row_displaces_another(plan, write_tickets):
    test = write_tickets("test.csv", [500])
    recipe = plan(write_tickets(numbers=[*range(60), *range(60)]), *PRIVATE, "privacy.unit=shop", test=test)
    parts = build_row_skill(recipe, recipe.tasks.rows[0]).list_parts()
    assert sorted(unit.indices for part in parts for unit in part.list_units()) == [
        list(range(n, 120, 4)) for n in range(4)
    ]


def test_the_replies_of_a_conversation_are_one_unit(plan, tmp_path):
    for name, numbers in (("chats", range(12)), ("test", [99])):
        chats = [
            [{"role": role, "content": f"{n} {role}"} for role in ("user", "assistant") * 2] for n in numbers
        ]
        (tmp_path / f"{name}.jsonl").write_text(
            "\n".join(json.dumps({"messages": one, "who": " "}) for one in chats)
        )
    recipe = plan(tmp_path / "chats.jsonl", *PRIVATE, test=str(tmp_path / "test.jsonl"))
    parts = build_row_skill(recipe, recipe.tasks.rows[0]).list_parts()
    assert sorted(unit.indices for part in parts for unit in part.list_units()) == [
        [n, n + 1] for n in range(0, 24, 2)
    ]
    with pytest.raises(SkillError, match="row 1: 'who' is blank"):
        replace(parts[0], privacy_unit="who").list_units()


def test_whitening_damps_a_common_direction_and_keeps_the_size():
    rng = torch.Generator().manual_seed(0)
    common, factor = 5 * torch.randn(64, generator=rng), torch.randn(256, 64, generator=rng)
    inputs = common + torch.randn(30, 20, 64, generator=rng)
    before, sketch = inputs @ factor.T, InputSketch(factor)
    for row in inputs:
        sketch.add(row, 2)
    sketch.whiten(8)
    after = inputs @ factor.T
    shares = [one.mean(dim=(0, 1)).square().mean() / one.square().mean() for one in (before, after)]
    assert shares[0] > 0.9 and shares[1] < 0.05
    assert float(after.norm() / before.norm()) == pytest.approx(1, abs=0.15)


@pytest.mark.parametrize("plain", [True, False])
def test_the_public_start_reads_no_rows_and_trains_only_b(plan, write_tickets, plain):
    recipes = [plan(file := write_tickets(), *PRIVATE, f"privacy.warm_start={steps}") for steps in (0, 2)]
    os.remove(file)
    policy = Policy(load_base(recipes[0].model.name), rank=2 + plain, alpha=4.0, plain=plain)
    whitened, trained = (recipe_start(recipe, policy)[0] for recipe in recipes)
    untrained = policy.initial(recipes[0].seed)
    assert np.array_equal(whitened != untrained, is_a := untrained != 0)
    assert np.array_equal(trained == whitened, is_a)


def test_a_step_changes_only_b_of_the_last_layers(build):
    learner = build("privacy.layers=0.01", kind="lora")
    policy = learner.grpo.gradient.policy
    before = [one.clone() for one in policy.parameters()]
    learner.improve(1, 1)
    rows = zip(policy.layout.names, before, policy.parameters(), strict=True)
    last = policy.layout.names[-1].partition("self_attn")[0]
    assert all(
        torch.equal(old, new) != (name.startswith(last) and "lora_B" in name) for name, old, new in rows
    )
    assert all(one.requires_grad for one in policy.parameters())
