"""Runs on answers: their step, their rate for the model's weights, and agents with unequal rows."""

from dataclasses import replace

import numpy as np
import pytest
from empty_store import empty_store
from in_this_process import play
from random_models import character_tokenizer, random_model
from safetensors.numpy import load_file

from clients.agents import start_sample
from clients.agents.validation import validate_adapter
from symphony_fl.build.learners import recipe_policy
from symphony_fl.build.weights import count_targets, fit_weights
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.learning.model.weight_scale import read_weight_scale
from symphony_fl.metrics.history import History
from symphony_fl.reports.tables import summary_table
from symphony_fl.storage.best_adapter import read_best_adapter
from symphony_fl.storage.checkpoints import read_committed_adapter
from symphony_fl.training.plan import TrainRequest, plan_training
from symphony_fl.training.scaling import describe_assumed_weights


@pytest.fixture
def run(plan, tmp_path):
    tracking = [f"tracking.uri={empty_store(tmp_path)}", "tracking.plots=false", "tracking.agents=false"]

    def train(name, data, *overrides):
        return play(plan(data, *tracking, "rounds=1", "tasks.validation=0", *overrides), tmp_path / name)

    return train


@pytest.mark.parametrize(
    ("override", "prompts", "optimizer"),
    [
        ("seed=1", 0, "whitened"),
        ("strategy=fedavg", 0, "whitened"),
        ("exchange.selection.density=0.1", 0, "adamw"),
        ("exchange.codec=int8", 0, "adamw"),
        ("learner.schedule=constant", 0, "adamw"),
        ("learner.beta2=0.99", 0, "adamw"),
        ("agents=12", 0, "adamw"),
        ("learner.prompts=2", 2, "adamw"),
        ("learner.kl=0.1", 2, "adamw"),
        ("reward.weight=0.5", 2, "adamw"),
    ],
)
def test_the_step_gives_way_to_the_users_options(plan, write_tickets, override, prompts, optimizer):
    learner = plan(write_tickets(), override).learner
    assert (learner.prompts, learner.optimizer) == (prompts, optimizer)


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        ("learner.prompts=0 learner.supervised=0", "unless learner.supervised"),
        ("learner.prompts=0 learner.samples=3", "learner.samples: has no effect"),
        ("learner.optimizer=whitened adapter.kind=lora_sb", "needs adapter.kind"),
        ("learner.optimizer=whitened learner.beta2=0.99", "beta2 = 0.99: has no effect"),
        ("learner.weights=[1,2]", "each of 4 agents"),
        ("learner.weights=[1,1,1,0]", "positive"),
        ("learner.weights=[1,1,1,5]", "4 times the median"),
        ("learner.weights=[1,1,1,2] exchange.robust=median", "treats all updates alike"),
    ],
)
def test_unusable_options_are_rejected(plan, write_tickets, overrides, message):
    with pytest.raises(RecipeError, match=message):
        plan(write_tickets(), *overrides.split())


@pytest.mark.parametrize(("size", "rate"), [(0.02, 2.5e-4), (0.2, 2e-3), (1.0, 2e-3)])
def test_the_rate_follows_the_size_of_the_weights(tmp_path, write_tickets, size, rate):
    model = random_model("llama", initializer_range=size, num_hidden_layers=12, max_position_embeddings=512)
    model.bfloat16().save_pretrained(tmp_path / "model", max_shard_size="100KB")
    character_tokenizer().save_pretrained(tmp_path / "model")
    recipe = plan_training(TrainRequest([write_tickets()], str(tmp_path / "model")), print)
    assert (recipe.learner.learning_rate, recipe.adapter.layers) == (rate, 8)
    assert not describe_assumed_weights(recipe)


@pytest.mark.parametrize("content", [b"", b"\xff" * 20, b"\x02" + bytes(7) + b"{}"])
def test_a_corrupt_checkpoint_has_no_scale(tmp_path, content):
    (tmp_path / "model.safetensors").write_bytes(content)
    assert read_weight_scale(str(tmp_path)) is None
    assert "is unknown" in describe_assumed_weights(load_recipe("smoke", [f"model.name={tmp_path}"]))[0]


def test_a_claim_is_capped():
    assert fit_weights([100, 150]) == []
    assert fit_weights([1, 100, 200, 10**9]) == [0.25, 1, 2, 4]


def test_gossip_weighs_unequal_files_as_flowers_fedavg_does(plan, run, write_tickets, tmp_path):
    files = [write_tickets("few.csv", range(30)), write_tickets("many.csv", range(30, 400))]
    recipe = plan(files)
    assert [count_targets(recipe, agent) for agent in (0, 1)] == [3, 13]
    run("gossip", files, "exchange.codec=float32", "learner.optimizer=whitened")
    run("fedavg", files, "strategy=fedavg")
    run("isolated", files, "strategy=isolated", f"learner.learning_rate={recipe.learner.learning_rate}")
    few, many = (read_committed_adapter(tmp_path / f"isolated/agents/000{agent}")[0] for agent in (0, 1))
    for name in ("gossip", "fedavg"):
        tensors = load_file(tmp_path / name / "agents/0000/adapter/adapter_model.safetensors")
        merged = np.concatenate([tensors[key].ravel() for key in sorted(tensors)])
        np.testing.assert_allclose(merged, 0.2 * few + 0.8 * many, atol=1e-5)


def test_a_run_reports_a_fair_start_and_no_sampled_reward(run, write_tickets, tmp_path):
    result = run("run", write_tickets(), "agents=1")
    assert result["likeliest_before"] > result["accuracy_before"] == 0
    assert "by the likeliest label" in summary_table(result)
    assert not History(tmp_path / "run/history.jsonl").mean("train", "reward/local")


def test_too_long_steps_are_shortened_and_reported(run, write_tickets, tmp_path, caplog):
    run("first", write_tickets(), "agents=1", "learner.steps=30")
    wild = "agents=1", f"adapter.start={tmp_path / 'first'}", "learner.learning_rate=0.5"
    unchecked = run("unchecked", write_tickets(), *wild, "learner.backtrack=false")
    assert "were shortened" not in caplog.text
    assert run("checked", write_tickets(), *wild)["loss_after"] < unchecked["loss_after"]
    assert "were shortened" in caplog.text


def test_a_dishonest_member_cannot_stop_whitened_steps(plan, run, write_tickets):
    attack = "adversary.agents=[3]", "adversary.attack=maximum", "rounds=2"
    assert plan(write_tickets(), *attack, "exchange.robust=clip").learner.optimizer == "whitened"
    exposed = run("exposed", write_tickets(), *attack)
    defended = run("defended", write_tickets(), *attack, "exchange.robust=clip")
    honest = run("honest", write_tickets(), "rounds=2")
    assert defended["loss_after"] < 1.15 * honest["loss_after"] < exposed["loss_after"]


def test_only_a_start_that_solves_nothing_is_scored_on_a_sample(run, write_tickets, tmp_path, monkeypatch):
    for name, rows in (("MIN_ROWS", 20), ("FIRST_ROWS", 2), ("SAMPLE_ROWS", 10)):
        monkeypatch.setattr(start_sample, name, rows)
    (file := tmp_path / "rows.csv").write_text(
        "text,label\n" + "".join(f"{n},{'xy'[n % 2]}\n" for n in range(300))
    )
    first = run("first", file, "agents=1", "learner.steps=20")
    assert "0.000 (on a sample of 10 rows; " in summary_table(first)
    before, after = History(tmp_path / "first/history.jsonl").events("evaluate")
    assert len(before.solved) == len(after.solved) > 20
    second = run("second", file, "agents=1", f"adapter.start={tmp_path / 'first'}")
    assert "sample_before" not in second
    assert second["accuracy_before"] == first["accuracy_after"] > 0


@pytest.mark.parametrize(
    ("optimizer", "earlier", "ratio", "winner"),
    [("whitened", 1, 0.9, 2), ("whitened", 1, 0.4, 1), ("whitened", 0, 0.9, 0), ("adamw", 1, 0.9, 1)],
)
def test_noise_does_not_discard_later_whitened_steps(
    plan, write_tickets, tmp_path, optimizer, earlier, ratio, winner
):
    recipe = plan(write_tickets(), f"learner.optimizer={optimizer}")
    policy = recipe_policy(recipe)
    bar = -ratio * validate_adapter(policy, recipe, earlier, tmp_path)["validation/loss"]
    replace(read_best_adapter(tmp_path), criterion=bar).save(tmp_path)
    assert validate_adapter(policy, recipe, 2, tmp_path)["validation/best_round"] == winner
    assert read_best_adapter(tmp_path).criterion == bar
