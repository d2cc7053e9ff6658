"""Runs on labels that train cores and send few of their signs."""

import shutil
import sqlite3
from contextlib import closing

import numpy as np
import pytest
from empty_store import empty_store
from in_this_process import play
from random_models import save_random_model
from safetensors.numpy import load_file

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.components import build_row_skill, held_out_tasks
from symphony_fl.build.learners import grpo_settings, recipe_policy, recipe_start
from symphony_fl.build.sources import get_source
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.learning.model.model_cache import models_folder
from symphony_fl.learning.rl.supervised import measure_loss
from symphony_fl.serving.export import export, export_checkpoint
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.serving.teaching import teaching_of
from symphony_fl.storage.bases import BASES, CORES, read_checksum
from symphony_fl.training.plan import TrainRequest, plan_training

WEIGHTS = "adapter_model.safetensors"


@pytest.fixture(scope="module")
def wide_model(tmp_path_factory):
    sizes = {"hidden_size": 160, "intermediate_size": 160, "num_hidden_layers": 1}
    folder = tmp_path_factory.mktemp("wide")
    return str(save_random_model(folder, "llama", max_position_embeddings=512, **sizes))


@pytest.fixture
def plan_wide(wide_model, write_tickets, tmp_path, monkeypatch):
    monkeypatch.setattr("symphony_fl.training.adjustments.cores.MIN_LABELS", 3)
    monkeypatch.setenv("SYMPHONY_CACHE", str(tmp_path / "cache"))
    tracking = f"tracking.uri={empty_store(tmp_path)}", "tracking.plots=false", "tracking.agents=false"
    data = write_tickets()

    def plan(*overrides, **request):
        settings = (*tracking, "tasks.validation=0", *overrides)
        return plan_training(
            TrainRequest([data], wide_model, None, None, {}, settings, **request), lambda line: None
        )

    return plan


@pytest.mark.parametrize(
    ("override", "kind", "density"),
    [
        ("seed=1", "cores", 0.033),
        ("adapter.kind=cores adapter.rank=16 exchange.selection.density=0.2", "cores", 0.2),
        ("adapter.kind=cores strategy=fedavg", "cores", 1),
        ("adapter.kind=cores exchange.rule=tree", "cores", 0.5),
        ("adapter.rank=8", "lora", 1),
        ("agents=1", "lora", 1),
        ("strategy=fedavg", "lora", 1),
        ("exchange.selection=dense", "lora", 1),
        ("model.dtype=bfloat16", "lora", 1),
    ],
)
def test_cores_give_way_to_the_users_options(plan_wide, override, kind, density):
    recipe = plan_wide(*override.split())
    assert recipe.has_whitened_steps and recipe.adapter.alpha == 2 * recipe.adapter.rank
    assert (recipe.adapter.kind, recipe.density) == (kind, density)


def test_a_run_learns_exports_plain_lora_and_continues(plan_wide, tmp_path):
    first = tmp_path / "first"
    result = play(plan_wide("agents=2", "rounds=3", "learner.learning_rate=0.004"), first)
    assert len(set(result["adapter_digests"].values())) == 1 and result["refused"] == {}
    home = first / "agents/0000"
    for cached in models_folder().glob("bases-*/"):  # from here on, the run's own copy must do
        shutil.rmtree(cached)

    run = FinishedRun(first)
    policy, tasks, settings = run.policy(run.agents[0]), held_out_tasks(run.recipe), grpo_settings(run.recipe)
    trained, _ = measure_loss(policy, settings, tasks)
    with policy.without_adapter():
        assert trained < 0.99 * measure_loss(policy, settings, tasks)[0]
    export(run, run.agents[0], tmp_path / "finished", last=True)
    export_checkpoint(first, 0, tmp_path / "checkpoint", last=True)
    finished, checkpoint = (load_file(tmp_path / name / WEIGHTS) for name in ("finished", "checkpoint"))
    assert all(one.any() and np.array_equal(one, checkpoint[name]) for name, one in finished.items())
    assert not (tmp_path / "finished" / CORES).exists() and not (tmp_path / "checkpoint" / CORES).exists()

    recipe = plan_wide("agents=2", "rounds=1", start=str(first))
    assert (recipe.adapter.kind, recipe.density) == ("cores", 0.033)
    policy = recipe_policy(recipe)
    policy.set(recipe_start(recipe, policy)[0])
    policy.save(tmp_path / "start")
    started, exported = (load_file(folder / WEIGHTS) for folder in (tmp_path / "start", home / "adapter"))
    assert all(np.array_equal(one, exported[name]) for name, one in started.items())
    assert play(recipe, tmp_path / "second")["status"] == "completed"
    assert read_checksum(tmp_path / "second/agents/0001") == read_checksum(home)
    assert not list(models_folder().glob("bases-*/"))

    assert check_recipe(load_recipe(str(first / "recipe.json"), teaching_of(first))).adapter.kind == "cores"
    assert plan_wide("agents=1", start=str(first)).adapter.kind == "lora"
    assert plan_wide(start=str(tmp_path / "finished")).adapter.kind == "lora"
    with pytest.raises(RecipeError, match="not a run that trained cores"):
        check_recipe(load_recipe(str(first / "recipe.json"), [f"adapter.start={tmp_path / 'finished'}"]))


def test_a_private_run_on_cores_begins_with_the_labels_names(plan_wide, tmp_path):
    options = "adapter.kind=cores adapter.rank=8 privacy.epsilon=8 tasks.rows.labels=[late,money,account]"
    recipe = plan_wide(
        *options.split(), "privacy.warm_start=2", "agents=2", "rounds=1", "learner.supervised=4"
    )
    assert recipe_start(recipe, recipe_policy(recipe))[0].any()
    result = play(recipe, tmp_path / "run")
    assert len(set(result["adapter_digests"].values())) == 1 and result["refused"] == {}


def test_members_with_different_databases_calibrate_on_the_same_rows(wide_model, tmp_path):
    invented = []
    for table in ("cats", "boats"):
        with closing(sqlite3.connect(file := tmp_path / f"{table}.sqlite")) as database, database:
            database.execute(f"CREATE TABLE {table} (name TEXT, age INTEGER)")
            database.executemany(f"INSERT INTO {table} VALUES (?, ?)", [(f"No {n}", n) for n in range(30)])
        request = TrainRequest([str(file)], wide_model, None, None, {}, ["adapter.kind=cores", "agents=2"])
        recipe = plan_training(request, lambda line: None)
        rows = recipe.tasks.rows[0]
        tasks = get_source(rows).invent_tasks(build_row_skill(recipe, rows), [], 8)
        invented.append([(task.prompt, task.answer) for task in tasks])
    assert len(invented[0]) == 8 and invented[0] == invented[1]


def test_members_with_other_bases_find_out(plan_wide, tmp_path):
    digests = []
    for name, overrides in {
        "one": (),
        "same": ("seed=7",),
        "other": ("tasks.rows.template='Sort {text}'",),
    }.items():
        recipe = plan_wide(*overrides)
        (tmp_path / name).mkdir()
        digests.append(recipe_start(recipe, recipe_policy(recipe), 0, tmp_path / name)[1])
        assert (tmp_path / name / BASES).is_file()
    assert digests[0] == digests[1] != digests[2]
