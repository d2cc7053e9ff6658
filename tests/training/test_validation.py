"""Validation rows, the best adapter, early stopping, completions and shared evaluations of `train` runs."""

import json
import logging
import threading
from collections import Counter

import numpy as np
import pytest
from in_this_process import play
from safetensors.numpy import load_file

from clients.agents import validation
from clients.agents.shared_work import compute_parts
from symphony_fl.build.checks import check_recipe
from symphony_fl.build.components import (
    build_row_skill,
    held_out_tasks,
    install_sources,
    list_validation_tasks,
)
from symphony_fl.build.learners import recipe_policy
from symphony_fl.build.samplers import recipe_sampler
from symphony_fl.cli.main import main
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.launch.progress import Watch
from symphony_fl.launch.run_directory import load_resumed_recipe
from symphony_fl.metrics.history import History
from symphony_fl.metrics.validation import read_validation_curve
from symphony_fl.reports.tables import summary
from symphony_fl.storage.best_adapter import BestAdapter, read_best_adapter
from symphony_fl.storage.completions import read_completions
from symphony_fl.storage.versions import FormatError

SMALL = "agents=2 learner.steps=1 adapter.rank=1 tracking.plots=false tracking.agents=false".split()
REWARDS = """
from pathlib import Path

def flat(completions):
    return [0.5] * len(completions)

def falling(prompts, completions):
    '''Pay less at every validation of the first validation row, and let the samples of a group differ.'''
    log = Path(__file__).with_name("scored.txt")
    with log.open("a") as file:
        file.writelines(prompt + "\\n" for prompt in prompts)
    seen = log.read_text().splitlines()
    return [ord(text[:1] or " ") / 1e4 + 1 / seen.count(prompt) - 0.1 for prompt, text in zip(prompts, completions)]
"""


@pytest.fixture
def plan_rewarded(plan, tmp_path):
    (tmp_path / "rewards.py").write_text(REWARDS)
    (tmp_path / "prompts.jsonl").write_text("".join(f'{{"prompt": "say {n}"}}\n' for n in range(120)))

    def make(function, *overrides):
        settings = (*SMALL, "learner.max_new_tokens=4", *overrides)
        return plan(tmp_path / "prompts.jsonl", *settings, rewards=[f"{tmp_path}/rewards.py:{function}"])

    return make


def read_adapter(folder):
    return np.concatenate(
        [value.ravel() for value in load_file(folder / "adapter_model.safetensors").values()]
    )


@pytest.mark.parametrize("layout", ["source", "test", "files"])
def test_validation_rows_are_neither_trained_on_nor_held_out(plan, write_tickets, layout):
    data = [write_tickets("a.csv", range(150)), write_tickets("b.csv", range(145, 300))]
    test = write_tickets("test.csv", range(20)) if layout == "test" else ""
    recipe = plan(data if layout == "files" else data[0], "tasks.validation=9", test=test)
    validation = {task.prompt for task in list_validation_tasks(recipe)}
    assert len(validation) == 9 and validation.isdisjoint(task.prompt for task in held_out_tasks(recipe))
    for agent in range(recipe.agents):
        skill = build_row_skill(recipe, recipe.tasks.rows[0], agent)
        assert {task.prompt for task in skill.validation_tasks} == validation
        assert validation.isdisjoint(skill.get_task(int(row)).prompt for row in skill.own_rows)
        assert all(map(skill.is_held_out, validation))


def test_an_epoch_draws_every_row_once(plan_rewarded):
    recipe = plan_rewarded("flat", "learner.steps=2", "learner.prompts=3")
    install_sources(recipe, 1)
    sampler, skill = recipe_sampler(recipe, 1, None, 0, {}), build_row_skill(recipe, recipe.tasks.rows[0], 1)
    rows = sorted(skill.get_task(int(row)).prompt for row in skill.own_rows)
    drawn = [
        task.prompt for round in range(1, 30) for step in (0, 1) for task in sampler.sample(3, round, step)
    ]
    first, second = drawn[: len(rows)], drawn[len(rows) : 2 * len(rows)]
    assert sorted(first) == sorted(second) == rows and first != second


@pytest.mark.integration
def test_a_supervised_run_logs_curves_and_a_table_of_completions(plan, write_tickets, tmp_path, caplog):
    from mlflow import MlflowClient

    recipe = plan(write_tickets(), *SMALL, "rounds=4", "tasks.validate_every=2", "learner.learning_rate=0.02")
    with caplog.at_level(logging.INFO, "flwr"):
        result = play(recipe, tmp_path / "run")
    curve = read_validation_curve(History(tmp_path / "run/history.jsonl"))
    assert list(curve) == [0, 2, 4] and curve[4]["loss"] < curve[0]["loss"]
    assert result["best_rounds"] == [min(curve, key=lambda round: curve[round]["loss"])]
    client, run = MlflowClient(result["mlflow_uri"]), result["mlflow_run"]
    logged = {metric.step: metric.value for metric in client.get_metric_history(run, "validation/loss")}
    assert logged == pytest.approx({round: point["loss"] for round, point in curve.items()})
    assert {"supervised/loss", "validation/length"} <= set(client.get_run(run).data.metrics)
    table = client.load_table(client.get_run(run).info.experiment_id, "completions.json", [run])
    assert set(zip(table["round"], table["split"], strict=True)) == {
        *((round, "validation") for round in curve),
        (0, "test"),
        (4, "test"),
    }
    assert "validation after round 2: accuracy" in caplog.text and " -> " in caplog.text
    assert "parcel" not in (tmp_path / "run/history.jsonl").read_text()  # all that agents send
    assert not (tmp_path / "run/evaluations").exists()


@pytest.mark.integration
def test_the_best_adapter_is_exported_and_every_adapter_is_evaluated_once(plan_rewarded, tmp_path, capsys):
    recipe = plan_rewarded("falling", "rounds=2", "tasks.patience=0")
    result, home = play(recipe, tmp_path / "run"), tmp_path / "run/agents/0001"
    assert result["best_rounds"] == [0] and read_best_adapter(home).round == 0
    assert not np.array_equal(read_adapter(home / "adapter"), read_adapter(home / "last-adapter"))
    np.testing.assert_array_equal(
        np.sort(read_adapter(home / "adapter")), np.sort(read_best_adapter(home).adapter)
    )
    scored = Counter((tmp_path / "scored.txt").read_text().splitlines())
    assert {scored[task.prompt] for task in list_validation_tasks(recipe)} == {3}  # rounds 0, 1 and 2
    assert {scored[task.prompt] for task in held_out_tasks(recipe)} == {2}
    tests = [[row.completion for row in read_completions(home) if row[:2] == (n, "test")] for n in (0, 2)]
    assert tests[0] == tests[1] != []
    run = ["--run", str(tmp_path / "run"), "--agent", "1"]
    for state in ("completed", "interrupted"):
        for flags in ([], ["--last"]):
            target = tmp_path / f"{state}{len(flags)}"
            assert main(["export", *run, "--to", str(target), *flags]) == 0
            expected = "last-adapter" if flags else "adapter"
            np.testing.assert_array_equal(read_adapter(target), read_adapter(home / expected))
        if state == "completed":
            assert main(["eval", *run]) == 0
            assert "agent 1: mean reward" in capsys.readouterr().out
            (tmp_path / "run/result.json").unlink()


def test_a_run_with_feedback_keeps_its_last_adapter(plan_rewarded, tmp_path):
    recipe = plan_rewarded("falling", "rounds=2", "feedback=lessons", "feedback.replay=0")
    assert recipe.tasks.patience == 0 and play(recipe, tmp_path / "run")["best_rounds"] == [2]


@pytest.mark.parametrize(
    ("scores", "exported"), [((0.9, 0.89, 0.885), 2), ((0.9, 0.89, 0.87), 1), ((0.9, 0.5, 0.5), 0)]
)
def test_a_taught_run_may_lose_two_points_against_its_start(
    plan_rewarded, tmp_path, monkeypatch, scores, exported
):
    recipe = plan_rewarded("flat", "rounds=2", "feedback=lessons", "feedback.replay=0")
    install_sources(recipe)
    policy = recipe_policy(recipe)
    monkeypatch.setattr(type(recipe), "is_taught", True)
    monkeypatch.setattr(validation, "TAUGHT_ROWS", 0)
    (home := tmp_path / "run/agents/0000").mkdir(parents=True)
    for round, score in enumerate(scores):
        monkeypatch.setattr(validation, "fmean", lambda values, score=score: score)
        metrics = validation.validate_adapter(policy, recipe, round, home)
    assert metrics["validation/best_round"] == exported


@pytest.mark.parametrize("override", ["seed=0", "exchange.rule=tree", "strategy=fedavg"])
def test_a_plateau_ends_the_run(plan_rewarded, tmp_path, override, caplog):
    recipe = plan_rewarded("flat", "rounds=9", "tasks.patience=2", "tasks.validate_every=1", override)
    with caplog.at_level(logging.INFO, "flwr"):
        result = play(recipe, tmp_path / "run")
    assert (result["status"], result["rounds"], result["stopped_by"]) == ("completed", 3, "plateau")
    assert History(tmp_path / "run/history.jsonl").rounds("evaluate") == [0, 3]
    lines = dict(summary(result))
    assert lines["held-out reward"] == "0.500 before, 0.500 after" and "plateau" in lines["rounds"]
    assert "accuracy" not in json.dumps(list(lines)) and "accuracy 0" not in caplog.text
    assert result["accuracy_after"] == 0.5  # the stored key
    assert "cut off at the token limit" in caplog.text


@pytest.mark.integration
def test_a_plateau_holds_until_the_rounds_change(plan_rewarded, tmp_path):
    run = tmp_path / "run"
    play(plan_rewarded("flat", "rounds=9", "tasks.patience=2", "tasks.validate_every=1"), run)
    assert play(load_resumed_recipe(run), run)["rounds"] == 3
    extended = play(load_resumed_recipe(run, ["rounds=20"]), run)
    assert (extended["rounds"], extended["stopped_by"], extended["refused"]) == (6, "plateau", {})


@pytest.mark.integration
def test_a_time_limit_ends_the_run_and_a_resume_continues_it(plan_rewarded, tmp_path, monkeypatch):
    run = tmp_path / "run"
    result = play(plan_rewarded("flat", "rounds=3", "limits.minutes=1e-9"), run)
    assert (result["rounds"], result["stopped_by"]) == (1, "time")
    assert "limits.minutes=0" in result["warnings"][-1]
    watch = Watch(0.0)
    monkeypatch.setattr("strategies.server_app.tell", lambda step: watch.hear(step, 0.0))
    result = play(load_resumed_recipe(run, ["limits.minutes=0"]), run)
    assert result["rounds"] == 3 and "stopped_by" not in result
    assert (watch.round, watch.rounds) == (1, 3)  # before any new round, so the status names the right one


def test_json_answers_are_reported_by_field(plan, tmp_path):
    answers = [{"kind": "a", "size": n % 2, f"name{n}": 1} for n in range(100)]
    lines = [
        json.dumps({"prompt": f"row {n}", "answer": json.dumps(answer)}) for n, answer in enumerate(answers)
    ]
    (tmp_path / "rows.jsonl").write_text("\n".join(lines))
    result = play(plan(tmp_path / "rows.jsonl", *SMALL, "rounds=1"), tmp_path / "run")
    assert result["fields"] == {"kind": 0.0, "size": 0.0}  # names that vary by row are data
    assert dict(summary(result))["by field"] == "kind 0.000, size 0.000"


def test_concurrent_agents_divide_the_parts(tmp_path):
    barrier, computed, results = threading.Barrier(2), [], []

    def compute(part):
        computed.append(part)
        barrier.wait(60)  # passes only while both agents work
        return [part, float("inf")]

    agents = [
        threading.Thread(target=lambda: results.append(compute_parts(tmp_path, "key", 2, compute)))
        for _ in range(2)
    ]
    for agent in agents:
        agent.start()
    for agent in agents:
        agent.join()
    assert sorted(computed) == [0, 1] and results == 2 * [[[0, float("inf")], [1, float("inf")]]]
    (tmp_path / "key-1.json").write_text("[1, ")
    assert compute_parts(tmp_path, "key", 2, lambda part: "again") == [[0, float("inf")], "again"]


def test_a_corrupt_best_adapter_is_ignored_and_a_newer_one_rejected(tmp_path, monkeypatch):
    best, file = BestAdapter(np.arange(4, dtype=np.float32), 3, -0.5, "rows"), tmp_path / "best.safetensors"
    best.save(tmp_path)
    assert read_best_adapter(tmp_path).round == 3
    file.write_bytes(file.read_bytes()[:-1] + b"\x01")
    assert read_best_adapter(tmp_path) is None
    with monkeypatch.context() as patch:
        patch.setattr("symphony_fl.storage.best_adapter.VERSION", 2)
        best.save(tmp_path)
    with pytest.raises(FormatError, match="upgrade symphony-fl"):
        read_best_adapter(tmp_path)


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        ("tasks.validation=8", "needs every skill in tasks.rows"),
        ("tasks.order=shuffled", "needs every skill in tasks.rows"),
        ("tasks.patience=2", "needs tasks.validation"),
        ("tasks.validate_every=2", "needs tasks.validation"),
        ("tracking.completions=2", "needs tasks.rows"),
        ("strategy=async_gossip limits.minutes=2", "needs one of the strategies"),
    ],
)
def test_settings_without_effect_are_rejected(overrides, message):
    with pytest.raises(RecipeError, match=message):
        check_recipe(load_recipe("smoke", overrides.split()))
