"""Private runs and audits, from the plan to the model card."""

import os
import sqlite3
import subprocess
import sys
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from shutil import copy

import in_this_process
import numpy as np
import pytest
from episodes import plan_episodes, write_vault
from in_this_process import play

import symphony_fl as sf
from symphony_fl.build.components import build_row_skill, held_out_tasks
from symphony_fl.build.preflight import preflight
from symphony_fl.cli.main import main
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.bindings import Bindings
from symphony_fl.edge.device import Device, update_budget
from symphony_fl.examples import DATA
from symphony_fl.launch.run_directory import prepare_folder
from symphony_fl.learning.privacy.budget import charge_step, read_budget
from symphony_fl.metrics.history import History
from symphony_fl.reports.tables import summary_table
from symphony_fl.storage.private import EdgeError
from symphony_fl.training.plan import TrainRequest, plan_training

pytestmark = pytest.mark.usefixtures("exact_counts")

PRIVATE = "privacy.epsilon=8", "rounds=2", "agents=2"


def plan_for_devices(model, file, *overrides):
    return plan_training(TrainRequest([file], model, overrides=overrides, on_devices=True), lambda line: None)


def test_the_learning_rate_falls_where_noise_dominates(chat_model, write_tickets):
    file, rates = write_tickets(), []
    for setting in (
        "privacy.units=5000",
        "privacy.units=100",
        "privacy.units=20",
        "learner.learning_rate=0.5",
    ):
        rates.append(plan_for_devices(chat_model, file, "privacy.epsilon=8", setting).learner.learning_rate)
    assert 0.08 == rates[0] > rates[1] > rates[2] and rates[3] == 0.5


def test_the_plan_states_the_guarantee_or_its_lack(chat_model, write_tickets, tmp_path, capsys):
    command = ["train", write_tickets(), "--model", chat_model, "--dry-run", "--epochs", "8", "--run-dir"]
    assert main([*command, str(tmp_path / "a")]) == 0
    assert "none: peers can learn the rows, each seen about 8." in capsys.readouterr().out
    assert (
        main(
            [
                *command,
                str(tmp_path / "b"),
                "--epsilon",
                "3",
                "--privacy-unit",
                "shop",
                "--audit",
                "privacy.units=30",
            ]
        )
        == 0
    )
    assert (
        "epsilon 3, delta 1e-05 per shop" in (text := capsys.readouterr().out) and "would spend" not in text
    )
    recipe = sf.load_recipe(str(tmp_path / "b/recipe.yaml"))
    assert recipe.privacy.canaries == 64
    assert round(recipe.rounds * recipe.learner.supervised / recipe.privacy.units) == 8
    for flags in (["--epsilon", "0"], ["--epsilon", "nan"], ["--privacy-unit", "shop"]):
        assert main([*command, str(tmp_path / "c"), *flags]) != 0 and "--epsilon" in capsys.readouterr().err


@pytest.mark.parametrize(
    "override",
    [
        *(
            "reward=shared",
            "memory=episodic",
            "curriculum=learnability",
            "selfplay=votes",
            "tasks.validation=8",
        ),
        *("learner.adjust_logits=true", "tasks.order=shuffled", "learner=trl", "strategy=centralized"),
        *("feedback=lessons", "learner.prompts=3", "learner.objective=likelihood", "learner.inner_epochs=2"),
    ],
)
def test_a_side_door_is_rejected(plan, write_tickets, override):
    with pytest.raises(sf.RecipeError, match=rf"^{override.partition('=')[0]}.*priva"):
        plan(write_tickets(), *PRIVATE, override)


def test_sources_and_partitions_without_units_are_rejected(plan, write_tickets):
    with pytest.raises(sf.RecipeError, match="cells=invented"):
        plan(DATA / "shop.sqlite", *PRIVATE)
    with pytest.raises(sf.RecipeError, match="must not share rows"):
        preflight(plan(write_tickets(), *PRIVATE, partition="none"), print, local=True)


def test_a_device_with_a_budget_accepts_only_runs_that_honour_it(chat_model, write_tickets):
    private = plan_for_devices(chat_model, write_tickets(), *PRIVATE)
    bindings = Bindings({"tickets": "/rows/train.csv"}, {"tickets": "/public.csv"})
    allowed = Allowed(frozenset([chat_model]), bindings=bindings, privacy_unit="")
    allowed.check(private)
    for recipe, changes, message in (
        (plan_for_devices(chat_model, write_tickets()), {}, "needs --epsilon"),
        (private, {"privacy_unit": "shop"}, "must equal the --privacy-unit"),
        (private, {"bindings": replace(bindings, test={})}, "separate rows"),
        (private, {"bindings": replace(bindings, test={"tickets": "/rows"})}, "separate rows"),
    ):
        with pytest.raises(sf.RecipeError, match=message):
            replace(allowed, **changes).check(recipe)


def test_a_device_remembers_its_budget_and_its_spending(tmp_path):
    device = Device(tmp_path, 0, "", None, False)
    assert update_budget(device).required_unit is None and not list(tmp_path.iterdir())
    update_budget(replace(device, epsilon=3, privacy_unit="patient"))
    assert charge_step(tmp_path, "run", 2.0, 1.0, 8, 1e-5)
    assert update_budget(device).describe() == "epsilon 1.99 of 3 per patient spent, delta 1e-05"
    with pytest.raises(EdgeError, match="counted per patient"):
        update_budget(replace(device, privacy_unit="visit"))
    assert update_budget(replace(device, epsilon=0)).describe() == "epsilon 1.99 spent, delta 1e-05"


@pytest.mark.integration
def test_a_spent_device_only_receives_and_no_metric_describes_rows(
    chat_model, write_tickets, play_on_devices, tmp_path
):
    recipe = plan_for_devices(chat_model, write_tickets(), *PRIVATE)
    (tmp_path / "b").mkdir(mode=0o700)
    update_budget(Device(tmp_path / "b", 1, "", None, False, epsilon=0.5))
    bindings = Bindings({"tickets": write_tickets()}, {"tickets": write_tickets("test.csv", range(200, 206))})
    assert b"agent 1 ran out of privacy budget" in play_on_devices(recipe, [bindings, bindings])
    assert 7.9 < read_budget(tmp_path / "a").compute_total() <= 8 and not read_budget(tmp_path / "b").runs
    history = History(tmp_path / "run/history.jsonl")
    start, end = ({event.adapter for event in history.events("evaluate", round)} for round in (0, 2))
    assert len(end) == 1 and start != end
    assert {name for event in history.events("train") for name in event.metrics} == {
        *("privacy/epsilon", "privacy/delta", "privacy/withheld"),
        *(
            "density",
            "drift",
            "staleness",
            "entries",
            "envelope_bytes",
            "merged",
            "seconds/merge",
            "seconds/seal",
        ),
    }


@pytest.mark.integration
def test_a_killed_step_stays_spent(chat_model, tmp_path):
    data, env = write_vault(tmp_path, rows=6)
    (test := tmp_path / "test.jsonl").write_text(Path(data).read_text().splitlines()[0])
    overrides = ["privacy.epsilon=8", "rounds=3", "tasks.rows.turn_tokens=8", "learner.max_new_tokens=20"]
    overrides += ["learner.samples=2", "tracking.plots=false"]  # 25 episodes per round
    recipe = plan_episodes(chat_model, [data], *overrides, env=env, test=str(test))
    prepare_folder(recipe, run := tmp_path / "run")
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path), "KILL_AFTER": "38"}
    killed = subprocess.run(
        [sys.executable, in_this_process.__file__, run], env=environment, capture_output=True
    )
    assert killed.returncode == -9, killed.stderr
    assert History(run / "history.jsonl").rounds("train") == [1]
    assert [one.steps for (one,) in read_budget(run / "agents/0000").runs.values()] == [2]
    result = play(recipe, run)
    assert History(run / "history.jsonl").mean("train", "privacy/withheld") == {1: 0, 2: 0, 3: 1}
    assert 7.9 < result["privacy"]["epsilon"] <= 8 and "ran out of privacy budget" in summary_table(result)
    assert main(["export", "--run", str(run), "--to", str(tmp_path / "export")]) == 0
    assert "ε = 8 at δ = 1e-05 per `row`" in (tmp_path / "export/README.md").read_text()


def test_canaries_are_trained_on_and_never_evaluated(plan, write_tickets):
    recipe = plan(write_tickets(), "privacy.canaries=20")
    skill = build_row_skill(recipe, recipe.tasks.rows[0])
    decoys = skill.load_rows().decoys
    tasks = [part.get_task(index) for part in skill.list_parts() for index in part.own_rows]
    planted = [task for task in tasks if task.example.number in decoys]
    assert len(planted) == 20 and all(task.answer != decoys[task.example.number] for task in planted)
    assert not decoys.keys() & {
        task.example.number for task in (*held_out_tasks(recipe), *skill.validation_tasks)
    }


@pytest.mark.slow
@pytest.mark.parametrize("strategy", ["fedavg", "isolated"])
def test_the_audit_finds_a_leak_only_between_peers(plan, write_tickets, tmp_path, strategy):
    overrides = [
        "agents=2",
        "rounds=6",
        "learner.steps=8",
        "learner.supervised=24",
        "learner.learning_rate=0.01",
    ]
    overrides += ["privacy.canaries=32", "tasks.validation=0", "tracking.plots=false", f"strategy={strategy}"]
    result = play(plan(write_tickets(numbers=range(30)), *overrides, template="{text}"), tmp_path / "run")
    assert result["audit"]["canaries"] == 32
    assert ("the audit found a leak" in summary_table(result)) == (strategy == "fedavg"), result["audit"]


def test_invented_cells_give_the_same_tasks_whatever_the_real_ones(plan, tmp_path):
    with closing(sqlite3.connect(other := copy(DATA / "shop.sqlite", tmp_path))) as connection, connection:
        connection.execute("UPDATE customers SET name = 'Secret ' || rowid, city = 'Hidden'")
        connection.execute("DELETE FROM customers WHERE rowid % 2")
    drawn = []
    for file in (DATA / "shop.sqlite", other):
        recipe, rng = plan(file, "tasks.rows.cells=invented", "tasks.held_out=2"), np.random.default_rng(0)
        skill = build_row_skill(recipe, recipe.tasks.rows[0])
        drawn.append([skill.generate(rng) for _ in range(20)])
    assert drawn[0] == drawn[1] and all(skill.verify(task, task.answer) == 1 for task in drawn[1][:5])
    assert set(skill.generator.schema.links) == set(skill.schema.links) and len(skill.generator.shapes) == 8
    assert skill.run_answer("SELECT DISTINCT city FROM customers").rows == [("Hidden",)]


def test_devices_invent_cells_and_still_take_an_owners_questions(chat_model):
    file, questions = str(DATA / "shop.sqlite"), str(DATA / "shop_questions.csv")
    recipe = plan_for_devices(chat_model, file, "tasks.held_out=2")
    rows = recipe.tasks.rows[0].model_copy(update={"source": file, "questions": questions})
    skill = build_row_skill(recipe, rows)
    assert skill.invents_cells
    for task in (skill.get_task(0), skill.generate(np.random.default_rng(0), 1)):
        assert skill.verify(task, task.answer) == 1
