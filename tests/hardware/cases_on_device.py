"""The product on the simulated accelerator. `test_simulated_device.py` runs these cases in a process that has it."""

import io
import json
from types import SimpleNamespace

import pytest
import simulated_device
import torch
from chat_models import save_chat_model
from clinic import PUBLIC, invent_visits, save_rows
from device import greeting, order
from episodes import plan_episodes, write_vault
from in_this_process import play, run_here
from random_models import save_random_model
from random_policies import compute_gradient, measure_error
from shop_database import write_shop

from clients.home.home import Home
from clients.service.service import Service
from symphony_fl.build.learners import recipe_learner, recipe_policy, task_form
from symphony_fl.build.privacy import make_private
from symphony_fl.build.resources import set_local_resources
from symphony_fl.cli.main import main
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.recipe import load_recipe
from symphony_fl.config.resources import Resources
from symphony_fl.learning.feedback.algorithms.pretraining import Pretraining
from symphony_fl.learning.feedback.algorithms.private_dpo import PrivateDPO
from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.feedback.contents import Document, Preference
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.model.memory_budget import estimate_minimum_bytes, set_memory_budget
from symphony_fl.learning.privacy.pass_size import AT_ONCE
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.batches import encoded
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.micro_batches import needs_checkpointing, prefers_tree
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.sampling import generate, generate_answers
from symphony_fl.learning.skills import get_skill
from symphony_fl.metrics.history import History
from symphony_fl.training.duration import SPEEDS
from symphony_fl.training.plan import TrainRequest, plan_training

SMALL = """rounds=1 agents=2 learner.steps=1 learner.prompts=2 learner.samples=4 tasks.held_out=1
    tracking.plots=false""".split()
FEEDBACK = """learner.steps=0 feedback=lessons feedback.source=taste feedback.source.records=16 feedback.steps=1
    feedback.batch=4"""
LEARNERS = {
    "grpo": "learner.prompts=8 learner.kl=0.1 learner.inner_epochs=2",
    "trl": "learner=trl learner.prompts=8 learner.kl=0.1",
    "nf4": "model.quantization=nf4 model.dtype=bfloat16 learner.prompts=8",
    "lora_sb": "adapter.kind=lora_sb model.dtype=float16 learner.prompts=8",
    "cells": "selfplay=cells selfplay.bootstrap=15 learner.prompts=16 memory=episodic curriculum=learnability",
    "dpo, awr, sft": f"{FEEDBACK} feedback.rewards=awr feedback.demonstrations=sft",
    "rrhf, spin": f"{FEEDBACK} feedback.preferences=rrhf feedback.demonstrations=spin",
    **{
        f"{name} on preferences": f"{FEEDBACK} feedback.preferences={name} feedback.preferences.judge_steps=1"
        for name in ("ppo", "grpo", "rloo")
    },
}
COMMON = ("grpo", "nf4", "dpo, awr, sft")


@pytest.fixture(autouse=True)
def isolate(tmp_path, monkeypatch):
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path / "home"))
    simulated_device.ops.clear()
    yield
    set_local_resources(Resources())
    set_memory_budget(None)


def load_policy(folder, device):
    policy = Policy(load_base(str(folder), device=device), rank=2, alpha=4.0, plain=False)
    policy.set(policy.initial(0) + 0.01)
    return policy


def count_backward_operations():
    return sum(count for name, count in simulated_device.ops.items() if "backward" in name)


def test_the_device_rejects_mixed_tensors():
    with pytest.raises(RuntimeError, match="same device"):
        torch.ones(2, device="sim") + torch.ones(2)


@pytest.mark.parametrize("architecture", ["llama", "gemma2", "gpt2"])
@pytest.mark.parametrize("temperature", [0.0, 1.0])
def test_a_decoding_step_waits_at_most_twice_and_samples_as_the_cpu(tmp_path, architecture, temperature):
    folder = save_random_model(tmp_path, architecture)
    prompts = [Prompt(text, ("zz",)) for text in ("a short one", "a short one", "a longer prompt than that")]

    def sample(device, tokens):
        policy = load_policy(folder, device)
        simulated_device.syncs.clear()
        options = {"max_new_tokens": tokens, "temperature": temperature, "seed": 0, "top_p": 0.9}
        rollout = generate(policy.forward(train=False), policy.base.tokenizer, prompts, **options)
        assert rollout.completion_ids.shape[1] == tokens
        return rollout.texts, simulated_device.syncs.total()

    (_, few), (texts, many) = sample("sim", 2), sample("sim", 7)
    assert 5 <= many - few <= 2 * 5, simulated_device.syncs
    assert texts == sample("cpu", 7)[0]


def test_episodes_and_beams_wait_no_more_per_token_than_plain_decoding(tmp_path):
    folder = save_chat_model(tmp_path / "model", "smollm2")
    data, env = write_vault(tmp_path)
    recipe = plan_episodes(folder, [data], "model.device=cpu", env=env)
    policy = load_policy(folder, "sim")
    episode = task_form(recipe).prompt(policy.base, get_skill("vault").get_task(0))
    vote = SimpleNamespace(candidates=2, allows=lambda *_: True, choose=lambda texts, _: (0, texts[0], 1.0))

    def count_waits(prompt, tokens):
        simulated_device.syncs.clear()
        options = {"max_new_tokens": tokens, "temperature": 0.0, "seed": None}
        rollout = generate_answers(policy.forward(train=False), policy.base.tokenizer, [prompt], **options)
        assert rollout.completion_ids.shape[1] == tokens
        return simulated_device.syncs.total()

    prompts = Prompt(episode.text, whole=True), episode, Prompt(episode.text, whole=True, vote=vote)
    plain, *others = (count_waits(prompt, 6) - count_waits(prompt, 2) for prompt in prompts)
    assert 0 < max(others) <= plain


def test_a_tree_of_tokens_has_the_gradient_of_the_cpu(tmp_path):
    folder = save_random_model(tmp_path, "qwen2", max_position_embeddings=512)
    gradients = []
    for device in ("cpu", "sim"):
        policy = load_policy(folder, device)
        rows = encoded(policy.base.tokenizer, [("x" * 400, "ab"), ("x" * 401, "cde")], policy.base.device)
        forward = policy.forward(train=True)
        assert prefers_tree(forward, rows.tokens)
        gradients.append(compute_gradient(policy, rows.logprobs(forward).cpu()).cpu())
    assert measure_error(*gradients) < 1e-4


def test_checkpointed_gradients_equal_those_of_the_cpu(tmp_path):
    folder, gradients = save_random_model(tmp_path, "qwen2", num_hidden_layers=4), []
    for device in ("cpu", "sim"):
        policy = load_policy(folder, device)
        rows = encoded(policy.base.tokenizer, [("2+2=", "x" * 90), ("1+1=", "y" * 60)], policy.base.device)
        forward = policy.forward(train=True)
        if device == "sim":
            set_memory_budget(estimate_minimum_bytes(forward.shape, 96))
        assert needs_checkpointing(forward, rows.tokens) == (device == "sim")
        gradients.append(compute_gradient(policy, rows.logprobs(forward).cpu()).cpu())
    assert measure_error(*gradients) < 1e-4


@pytest.mark.parametrize(
    "learner", [name if name in COMMON else pytest.param(name, marks=pytest.mark.weekly) for name in LEARNERS]
)
def test_a_device_trains_on_its_owners_accelerator(tmp_path, learner):
    recipe = load_recipe("smoke", [*SMALL, *LEARNERS[learner].split()])
    set_local_resources(Resources(at_once=1, devices=("sim:0",)), private=True)
    service = Service(0, lambda run: Home(tmp_path / run), lasting=True, allowed=Allowed())
    try:
        service.answer("hello", greeting(recipe))
        before = service.agent.adapter_digest()
        service.answer("train", order(recipe, 1, {}, {0: service.agent.did}))
        assert service.agent.adapter_digest() != before
    finally:
        service.stop()
    assert recipe.model.device == "cpu" and recipe_policy(recipe).base.device.type == "sim"
    assert count_backward_operations() > 0


@pytest.mark.parametrize(
    ("algorithm", "content"),
    [
        (PrivateDPO(0.1, 0.5, 0.0, b"secret"), Preference("2+2=", "4", "5")),
        (Pretraining(), Document("A title", "Some text.")),
    ],
)
def test_other_feedback_gradients_equal_those_of_the_cpu(tmp_path, algorithm, content):
    folder, gradients = save_random_model(tmp_path, "llama"), []
    for device in ("cpu", "sim"):
        policy = load_policy(folder, device)
        learner = PolicyGradient(policy, GRPOSettings(2, 2, 0.0, 4))
        algorithm.learn(
            Student(learner, policy.initial(0), steps=1, batch=2, seed=0, meter=Meter()), [content] * 2
        )
        gradients.append(torch.cat([one.grad.flatten().cpu() for one in policy.parameters()]))
    assert measure_error(*gradients) < 1e-4


def test_the_base_digest_does_not_depend_on_the_device():
    for dtype in ("float32", "bfloat16"):
        assert load_base("tiny", dtype=dtype, device="sim").digest == load_base("tiny", dtype=dtype).digest


@pytest.mark.weekly
def test_a_trainer_accepts_the_rollouts_of_its_worker(tmp_path):
    result = run_here(
        "sync_centralized", [*SMALL, "model.device=auto", "learner.prompts=8"], tmp_path / "run"
    )
    assert result["status"] == "completed" and count_backward_operations() > 0


def test_train_plans_for_the_accelerator_and_its_result_is_served(tmp_path, capsys, monkeypatch):
    model, run = save_random_model(tmp_path / "model", "llama", max_position_embeddings=512), tmp_path / "run"
    rows = [{"text": f"{n} item", "label": "ab"[n % 2] if n < 8 else ""} for n in range(40)]
    (tmp_path / "rows.jsonl").write_text("\n".join(map(json.dumps, rows)))
    (tmp_path / "test.jsonl").write_text("\n".join(map(json.dumps, rows[:2])))
    request = TrainRequest([str(tmp_path / "rows.jsonl")], str(model), overrides=SMALL)
    recipe = plan_training(request, print)
    assert (recipe.model.dtype, recipe.selfplay.name) == ("bfloat16", "votes")
    assert play(recipe, run)["status"] == "completed"
    assert History(run / "history.jsonl").metrics("train", 1, 0)["resources/memory_budget"] > 5e9

    monkeypatch.setattr("sys.stdin", io.StringIO("3 item\n"))
    for command in (["eval", str(tmp_path / "test.jsonl")], ["chat"]):
        simulated_device.ops.clear()
        assert main([*command, "--run", str(run)]) == 0, capsys.readouterr().err
        assert simulated_device.ops["aten::argmax"] > 0
    assert main(["export", "--run", str(run), "--to", str(tmp_path / "adapter")]) == 0


@pytest.mark.parametrize(
    "method",
    [
        "learner.supervised=20",
        pytest.param("learner.supervised=0 learner.samples=2", marks=pytest.mark.weekly),
    ],
)
def test_a_private_run_batches_its_rows(tmp_path, monkeypatch, method):
    model = save_random_model(tmp_path / "model", "qwen2", max_position_embeddings=512)
    overrides = (
        "privacy.epsilon=8 privacy.units=20 privacy.unit=patient privacy.warm_start=1 privacy.whiten=2"
    )
    overrides += f" rounds=1 tracking.plots=false {method}"
    rows = {"test": save_rows(tmp_path / "public.csv", PUBLIC)}
    file = save_rows(tmp_path / "rows.csv", invent_visits(8, 2))
    monkeypatch.setattr("symphony_fl.build.privacy.WHITENING_ROWS", 2)
    recipe = plan_training(TrainRequest([file], str(model), 1, None, rows, overrides.split()), print)
    result = play(recipe, tmp_path / "run")
    assert result["status"] == "completed" and 7.9 < result["privacy"]["epsilon"] <= 8

    policy = recipe_policy(recipe)
    learner = make_private(recipe_learner(recipe, policy, 0, None, {}), recipe, 0, tmp_path, "run")
    batches = []
    with policy.model.get_input_embeddings().register_forward_pre_hook(
        lambda _, ids: batches.append(len(ids[0]))
    ):
        total = learner.sum_clipped(range(8))
    assert total[0].device.type == "sim" and max(batches) >= 16


def test_a_private_plan_counts_the_time_of_each_pass(tmp_path):
    model = save_random_model(tmp_path / "model", "llama", max_position_embeddings=512)
    rows = {"test": save_rows(tmp_path / "public.csv", PUBLIC)}
    file = save_rows(tmp_path / "rows.csv", invent_visits(8))
    overrides = ["privacy.epsilon=8", "privacy.units=500000"]
    recipe = plan_training(TrainRequest([file], str(model), 4, None, rows, overrides, minutes=10), print)
    passes = recipe.agents * recipe.rounds * recipe.learner.supervised / AT_ONCE
    assert 100 < passes * SPEEDS["cuda"].step_seconds < 600


@pytest.mark.weekly
def test_database_self_play_trains_with_its_own_writer(tmp_path):
    model = save_random_model(tmp_path / "model", "llama", max_position_embeddings=2048)
    write_shop(tmp_path / "shop.sqlite")
    overrides = [*SMALL, "learner.supervised=2", "learner.samples=2", "model.dtype=float32", "agents=1"]
    overrides += ["tasks.validation=1", "tasks.rows.candidates=2"]
    request = TrainRequest(
        [str(tmp_path / "shop.sqlite")], str(model), rows={"writer": "self"}, overrides=overrides
    )
    assert play(plan_training(request, print), tmp_path / "run")["status"] == "completed"
    assert count_backward_operations() > 0


def test_doctor_finds_the_accelerator(capsys):
    assert main(["doctor"]) == 0
    output = capsys.readouterr().out
    assert "sim:0 (simulated, 12.9 of 12.9 GB free); bfloat16 yes, nf4 yes" in output
    assert "Mistral-7B" in output and "bfloat16 on sim:0" in output
