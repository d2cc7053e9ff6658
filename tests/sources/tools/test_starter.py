"""The starter as the start of a run: shipped or trained once, and usable without rounds."""

import json

import numpy as np
import pytest
import torch
from chat_models import save_chat_model
from episodes import plan_episodes, write_vault
from in_this_process import play
from tool_runs import TOOLS

from symphony_fl.build.components import build_row_skill
from symphony_fl.build.learners import recipe_policy, recipe_start
from symphony_fl.build.sources import find_starter
from symphony_fl.config.learning import RequestsOptions
from symphony_fl.config.recipe import RecipeError
from symphony_fl.launch.prebuild import download_models
from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.learning.model.text_model import load_text_model
from symphony_fl.learning.skills import SKILLS
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.sources.tools.starter import adapter, location, teacher
from symphony_fl.training.alternatives import derive_alone
from symphony_fl.training.duration import estimate_durations
from symphony_fl.training.plan import TrainRequest, plan_training

SMALL = ("tasks.held_out=3", "learner.prompts=2", "learner.samples=2", "learner.supervised=3")


@pytest.fixture
def model(tmp_path, monkeypatch):
    monkeypatch.setenv("SYMPHONY_CACHE", str(tmp_path / "cache"))
    yield save_chat_model(tmp_path / "model", "smollm2")
    SKILLS.pop("vault", None)


@pytest.fixture
def tools(tmp_path):
    (file := tmp_path / "vault.json").write_text(json.dumps(TOOLS))
    return [str(file)]


def plan(model, tools, *overrides):
    return plan_episodes(
        model, [], "tasks.rows.warm_start=4", "tasks.rows.warm_start_tools=starter", *overrides, tools=tools
    )


def test_a_run_starts_from_the_starter_by_default(model, tools):
    lines = []
    recipe = plan_training(
        TrainRequest([], model, rows={"tools": tools}, overrides=["rounds=0"]), lines.append
    )
    rows = recipe.tasks.rows[0]
    assert (recipe.agents, rows.warm_start_tools, rows.warm_start, rows.checks) == (1, "starter", 72, True)
    assert "trained once for this model" in "".join(lines)
    trained = plan_training(TrainRequest([], model, rows={"tools": tools}), lines.append)
    assert trained.tasks.rows == recipe.tasks.rows


def test_members_send_sparse_signs_if_they_train_one_component(model, tools):
    members = plan(model, tools, "agents=2", "learner.one_component=true")
    assert members.density == 0.028 and plan(model, tools, "agents=2").density == 1
    assert not derive_alone(members).learner.one_component
    with pytest.raises(RecipeError, match="one_component"):
        plan(model, tools, "agents=2", "learner.one_component=true", "learner.optimizer=adamw")


def test_members_with_a_share_of_the_tools_share_a_step(model, tmp_path):
    (file := tmp_path / "bells.json").write_text(json.dumps([{"name": f"ring_{name}"} for name in "abcd"]))
    sizes = [plan_episodes(model, [], agents=n, tools=[str(file)]).learner.supervised for n in (1, 2, 4)]
    assert sizes == [14, 7, 4]


def test_a_model_trains_its_starter_once_for_all_tools_and_seeds(model, tools, tmp_path, monkeypatch):
    recipe = plan(model, tools)
    lines = []
    download_models(recipe, lines.append)
    assert "starter: step 4 of 4" in lines and not find_starter(recipe).is_missing()
    monkeypatch.delattr(teacher, "train_adapter")
    policy = recipe_policy(recipe)
    start, _ = recipe_start(recipe, policy)
    assert np.abs(start - policy.initial(0)).max() > 1e-4
    (other := tmp_path / "other.json").write_text(json.dumps(TOOLS[:1]))
    np.testing.assert_array_equal(recipe_start(plan(model, [str(other)], "seed=5"), policy)[0], start)
    SKILLS.pop("other")


def test_a_shipped_starter_fits_a_larger_adapter(model, tools, monkeypatch):
    recipe = plan(model, tools)
    policy = recipe_policy(recipe)
    policy.set(np.random.default_rng(0).normal(0, 0.1, policy.layout.size).astype(np.float32))
    ids = torch.arange(5, 15)[None]
    trained = policy.model(ids).logits
    values = json.loads(adapter.pack_starter(policy, model, 4, 1))
    monkeypatch.setattr(adapter, "_read_shipped", lambda role: {model: values})
    larger = plan(model, tools, "adapter.rank=12", "adapter.alpha=6")
    assert (
        not find_starter(larger).is_missing()
        and find_starter(plan(model, tools, "adapter.rank=2")).is_missing()
    )
    policy = recipe_policy(larger)
    policy.set(recipe_start(larger, policy)[0])
    with policy.holding(0 * policy.get()):
        change = (policy.model(ids).logits - trained).norm()
    assert (policy.model(ids).logits - trained).norm() < 0.05 * change


def test_cores_begin_as_the_starter_and_train_beside_the_writer(model, tools, tmp_path, monkeypatch):
    monkeypatch.setattr(teacher, "CALIBRATION_TOOLSETS", 1)
    cores = ("adapter.kind=cores", "adapter.rank=4", "selfplay.bootstrap=1", "selfplay.weight=1")
    recipe = plan(model, tools, *SMALL, *cores, "agents=2", "rounds=1")
    policy, ids = recipe_policy(recipe), torch.arange(5, 15)[None]
    policy.set(recipe_start(recipe, policy)[0])
    policy.lora.set(find_starter(recipe).load(policy, print))
    expected = policy.lora.model(ids).logits
    with policy.holding(0 * policy.get()):
        change = (policy.model(ids).logits - expected).norm()
    assert (policy.model(ids).logits - expected).norm() < 0.01 * change
    result = play(recipe, tmp_path / "run")
    assert len(set(result["adapter_digests"].values())) == 1 and result["refused"] == {}


def test_granites_starter_and_writer_are_those_of_the_defaults():
    (starter,), (writer,) = (
        adapter._read_shipped(role).values() for role in (location.STARTER, location.WRITER)
    )
    assert starter["model"] == "ibm-granite/granite-4.0-350m" and len(starter["revision"]) == 40
    assert adapter.count_steps(starter["model"]) == 3 * adapter.STEPS
    assert (writer["revision"], writer["steps"]) == (starter["revision"], RequestsOptions().bootstrap)


def test_a_model_trains_its_writer_once_and_keeps_its_adapter(model, tools, monkeypatch):
    recipe = plan(model, tools, "selfplay.bootstrap=4")
    skill = build_row_skill(recipe, recipe.tasks.rows[0])
    policy = recipe_policy(recipe)
    before = policy.get()
    writer = skill.load_writer(policy).adapter
    np.testing.assert_array_equal(policy.get(), before)
    assert np.abs(writer - policy.initial(0)).max() > 1e-4
    monkeypatch.delattr(teacher, "train_adapter")
    np.testing.assert_array_equal(skill.load_writer(policy).adapter, writer)


def test_a_run_without_rounds_is_usable_and_can_go_on(model, tools, tmp_path):
    recipe = plan(model, tools, *SMALL, "rounds=0")
    assert play(recipe, tmp_path / "run")["accuracy_after"] is None
    run = FinishedRun(tmp_path / "run")
    policy = run.policy(run.agents[0])
    np.testing.assert_array_equal(policy.get(), recipe_start(recipe, policy)[0])
    result = play(recipe.model_copy(update={"rounds": 1}), tmp_path / "run")
    assert result["rounds"] == 1 and None not in (result["accuracy_before"], result["accuracy_after"])


def test_other_runs_need_rounds(model, tmp_path):
    rows, env = write_vault(tmp_path)
    with pytest.raises(RecipeError, match="rounds = 0: must be at least 1"):
        plan_episodes(model, [rows], "rounds=0", env=env)


def test_code_from_a_bundle_finds_the_installed_data(tmp_path, monkeypatch):
    shipped = location.find_data("shipped")
    monkeypatch.setattr(location, "__file__", str(tmp_path / "location.py"))
    assert location.find_data("shipped").resolve() == shipped.resolve()
    monkeypatch.setattr("sys.path", [])
    with pytest.raises(ModelError, match="install it"):
        location.find_data("shipped")


def test_the_plan_reads_a_held_tool_list_once_per_round(model, tools):
    def estimate(system, steps):
        recipe = plan(model, tools, f"tasks.system={system}", f"learner.steps={steps}", "learner.prompts=0")
        return estimate_durations(recipe, load_text_model(model)).round

    one, four = (estimate("be brief " * 20, steps) - estimate("hello", steps) for steps in (1, 4))
    assert 0 < one == pytest.approx(four)
