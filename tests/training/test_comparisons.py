"""Comparisons of recipes on a user's rows: tuned rates, paired differences, and runs that diverge."""

import json
import re
import shutil
import subprocess
import sys
from itertools import permutations

import pytest
from empty_store import empty_store
from in_this_process import play

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.components import build_row_skill
from symphony_fl.cli import watched
from symphony_fl.cli.main import main
from symphony_fl.config.recipe import load_recipe
from symphony_fl.edge.device import free_port
from symphony_fl.experiment.tuning import TUNING_SEED
from symphony_fl.metrics.history import History
from symphony_fl.reports.tables import comparison, summary_table
from symphony_fl.storage.private import private_folder
from symphony_fl.tracking.tracker import ended_run
from symphony_fl.training.alternatives import derive_alone
from symphony_fl.training.plan import TrainRequest, plan_training, save_recipe

SMALL = "agents=2 rounds=2 learner.steps=2 learner.prompts=1 learner.samples=2 tracking.plots=false".split()


@pytest.fixture
def home(tmp_path, monkeypatch):
    empty_store(private_folder(tmp_path / "home"))
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path / "home"))


@pytest.fixture
def started(home, tmp_path, monkeypatch):
    """The recipes that commands have run. They run in this process, which saves starting others."""
    recipes = []

    def run_each(todo, runtime, locate=None):
        for name, recipe in todo:
            recipes.append(recipe)
            yield name, play(recipe, locate(recipe) if locate else tmp_path / f"run{len(recipes)}")

    monkeypatch.setattr(watched, "run_each", run_each)
    return recipes


@pytest.fixture
def files(plan, write_tickets, tmp_path):
    data, test = write_tickets(), write_tickets("test.csv", range(200, 212))
    return [
        str(save_recipe(plan(data, *SMALL, f"name={name}", f"strategy={name}", test=test), tmp_path / name))
        for name in ("fedavg", "gossip")
    ]


@pytest.mark.integration
def test_compare_tunes_on_other_rows_and_pairs_by_row(started, files, tmp_path, capsys):
    assert main(["compare", *files, "--rates", "1e-7", "1e-2", "--json", str(tmp_path / "out.json")]) == 0
    tuning, final = started[:4], started[4:]
    assert all(one.seed == TUNING_SEED and not one.tasks.rows[0].test for one in tuning)
    assert [(one.seed, one.learner.learning_rate) for one in final] == [(0, 0.01)] * 2
    output = capsys.readouterr().out
    assert (
        "so a wider range may do better" in output
        and "over the test rows" in output
        and "held-out loss" in output
    )
    for run in json.loads((tmp_path / "out.json").read_text())["runs"]:
        assert sum(run["solved_rows"]) / 12 == pytest.approx(run["accuracy_after"]) and run["loss_after"] > 0


@pytest.mark.integration
def test_frontier_reuses_its_tuning_runs(started, files, tmp_path, capsys):
    words = [
        "frontier",
        *files,
        "--rates",
        "1e-7",
        "1e-2",
        "--json",
        str(tmp_path / "out.json"),
        "--seeds",
        "0",
    ]
    assert main(words) == 0 and main([*words, "1"]) == 0
    assert [one.seed for one in started] == [TUNING_SEED] * 4 + [0, 0, 1, 1]
    output = capsys.readouterr().out
    assert "learner.learning_rate=0.01` | 2 |" in output and "| 1.0x |" in output
    assert "paired by seed and test row" in output


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("compare smoke --rates 1e-3", "at least two rates"),
        ("compare smoke --rates 1e-3 -1", "No such option"),
        ("compare smoke learner.learning_rate=1e-3 --rates 1e-3 1e-2", "cannot be combined"),
        ("compare smoke --from-mlflow --rates 1e-3 1e-2", "cannot be combined"),
        ("compare rows.csv", "need --model"),
        ("compare rows.csv --model tiny --rates 1e-3 1e-2", "cannot be combined"),
        ("compare rows.csv --model tiny --agents 1", "two or more agents"),
        ("compare rows.csv --model tiny seed=1", "--seeds"),
        ("compare rows.csv --model tiny privacy.epsilon=8", "spend the budget again"),
        ("frontier smoke --rates 1e-3 0", "learner.learning_rate"),
        (f"frontier smoke --rates 1e-3 1e-2 --seeds {TUNING_SEED}", "choose another"),
    ],
)
def test_unusable_options_start_nothing(started, words, message, capsys):
    assert main(words.split()) == 2
    assert message in capsys.readouterr().err and not started


def test_a_difference_within_its_interval_is_marked():
    def make(name, solved, rows="same"):
        costs = dict.fromkeys(
            ["bytes_sent_per_agent", "bytes_received_per_agent", "seconds", "accuracy_before"], 0
        )
        scores = dict.fromkeys(["accuracy_after", "accuracy_min_agent"], solved / 100)
        outcomes = {"solved_rows": [1] * solved + [0] * (100 - solved), "test_rows": rows}
        return {"recipe": name, "seed": 0, "status": "completed"} | costs | scores | outcomes

    table = comparison([make("a", 50), make("b", 52), make("c", 70), make("d", 52, "other")])
    assert [row[4] for row in table.rows] == [
        "-",
        "+0.020 ± 0.028 (within noise)",
        "+0.200 ± 0.080",
        "+0.020",
    ]


@pytest.mark.integration
@pytest.mark.parametrize(("rate", "diverges"), [(0.5, True), (1e-3, False)])
def test_a_diverging_run_stops_and_names_the_rate(home, tmp_path, caplog, rate, diverges):
    words = map("".join, permutations("abcde", 3))
    (tmp_path / "rows.csv").write_text(
        "prompt,answer\n" + "".join(f"<reverse>{one}=,{one[::-1]}\n" for one in words)
    )
    overrides = [
        *SMALL,
        "rounds=5",
        f"learner.learning_rate={rate}",
        "exchange.rule.eta=2",
        "tasks.patience=0",
    ]
    recipe = plan_training(
        TrainRequest(
            [str(tmp_path / "rows.csv")], "tiny", rows={"template": "{prompt}"}, overrides=overrides
        ),
        print,
    )
    result = play(recipe, tmp_path / "run")
    assert (result["rounds"] < 5) == ("because training diverged" in summary_table(result)) == diverges
    assert ("lower learner.learning_rate = 0.5 or exchange.rule.eta = 2" in caplog.text) == diverges


QUICK = "rounds=2 learner.steps=1 tasks.validation=0 tracking.plots=false tracking.agents=false".split()


@pytest.fixture
def interrupt(monkeypatch):
    """Press Ctrl-C once, just before a run records an event."""

    def arm(run, *wanted):
        add = History.add

        def stop(history, event):
            if (history.path.parent.name, event.kind, event.round, event.agent) == (run, *wanted):
                monkeypatch.setattr(History, "add", add)
                raise KeyboardInterrupt
            add(history, event)

        monkeypatch.setattr(History, "add", stop)

    return arm


@pytest.mark.parametrize("strategy", ["isolated", "fedavg"])
@pytest.mark.parametrize("overrides", [[], ["learner.prompts=2"]], ids=["targets", "shared reward"])
def test_a_planned_recipe_takes_another_strategy(plan, write_tickets, tmp_path, strategy, overrides):
    planned = plan(write_tickets(), *overrides)
    assert (planned.reward.name == "shared") == bool(overrides)
    recipe = check_recipe(load_recipe(str(save_recipe(planned, tmp_path / "p")), [f"strategy={strategy}"]))
    assert (recipe.strategy.name, recipe.reward.name) == (strategy, "local")


def test_agents_alone_get_the_rate_of_their_own_plan(plan, write_tickets):
    derived = derive_alone(plan(write_tickets())).learner.learning_rate
    assert derived == pytest.approx(
        plan(write_tickets(), "strategy=isolated").learner.learning_rate, rel=0.05
    )


def test_stops_while_recording_leave_no_gap(home, plan, write_tickets, interrupt, tmp_path):
    recipe = plan(write_tickets(numbers=range(40)), *QUICK, "agents=2", "rounds=3", "tasks.evaluate_every=2")
    whole = play(recipe, tmp_path / "whole/run")
    for event in (("evaluate", 0, 1), ("train", 1, 0), ("bytes", 2, 1), ("evaluate", 3, 1)):
        interrupt("run", *event)
        with pytest.raises(KeyboardInterrupt):
            play(recipe, tmp_path / "run")
    resumed = play(recipe, tmp_path / "run")
    first, second = (
        {(event.kind, event.round, event.agent): event.adapter for event in History(folder / "history.jsonl")}
        for folder in (tmp_path / "whole/run", tmp_path / "run")
    )
    assert first == second
    assert resumed["refused"] == whole["refused"]


@pytest.mark.loopback
@pytest.mark.parametrize(
    "browse", [pytest.param(False, marks=pytest.mark.integration), pytest.param(True, marks=pytest.mark.slow)]
)
def test_a_comparison_of_files_resumes_and_opens_in_mlflow(
    started, write_tickets, chat_model, interrupt, tmp_path, capsys, caplog, browse
):
    from mlflow import MlflowClient

    data = [write_tickets("a.csv", range(40)), write_tickets("b.csv", range(100, 160))]
    words = ["compare", *data, "--model", chat_model, *QUICK]
    interrupt("fedavg-s0", "train", 2, 0)
    assert [main(words) for _ in range(3)] == [130, 0, 0]
    assert [recipe.name for recipe in started] == ["gossip", "fedavg", "fedavg", "alone", "pooled"]
    first, second = build_row_skill(started[0], started[0].tasks.rows[0]).list_parts()
    pooled = build_row_skill(started[-1], started[-1].tasks.rows[0])
    assert max(first.own_rows) < 40 <= min(second.own_rows)
    assert list(pooled.own_rows) == [*first.own_rows, *second.own_rows]
    output = capsys.readouterr().out
    assert "over the test rows" in output and "Unequal" not in output
    (link,) = set(re.findall(r"#/experiments/\S+", output))

    (folder,) = tmp_path.glob("home/comparisons/*/gossip-s0")
    client = MlflowClient(f"sqlite:///{tmp_path}/home/mlflow.db")
    before = client.get_run(json.loads((folder / "result.json").read_text())["mlflow_run"])
    assert before.data.tags["mlflow.parentRunId"] in link
    with ended_run(started[0], folder):  # as `report` does
        pass
    assert client.get_run(before.info.run_id).info == before.info
    if browse:
        check_comparison_page(link, tmp_path / "page.png")
    client.delete_run(before.info.run_id)
    assert main(words) == 0
    output = capsys.readouterr()
    assert link in output.out and "is deleted" in output.err + caplog.text


def check_comparison_page(link, screenshot):
    playwright = pytest.importorskip("playwright.sync_api")
    if not (chromium := shutil.which("chromium") or shutil.which("google-chrome")):
        pytest.skip("no Chromium here")
    port = free_port()
    command = [sys.executable, "-m", "symphony_fl.cli", "dashboard", f"--port={port}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert any("Ctrl-C" in line for line in server.stdout)
            with playwright.sync_playwright() as driver:
                browser = driver.chromium.launch(executable_path=chromium, args=["--no-sandbox"])
                page = browser.new_page(viewport={"width": 1600, "height": 1000})
                page.set_default_timeout(180_000)
                page.goto(f"http://127.0.0.1:{port}/{link}")
                frame = page.frame_locator("iframe")
                frame.get_by_text("seconds of training").wait_for()
                page.screenshot(path=screenshot)
                names = frame.locator("tbody tr > :first-child")
                assert names.all_inner_texts() == ["gossip", "fedavg", "alone", "pooled"]
        finally:
            server.terminate()


@pytest.mark.parametrize("name", ["async1_centralized", "async_gossip"])
def test_other_strategies_leave_no_gap_either(home, interrupt, tmp_path, name):
    options = "rounds=4 tasks.held_out=2 tasks.evaluate_every=2 learner.prompts=4".split()
    recipe = check_recipe(load_recipe(name, [*QUICK, *options]))
    play(recipe, tmp_path / "whole/run")
    for event in (("train", 1, 0), ("evaluate", 2, 0), ("bytes", 3, 0)):
        interrupt("run", *event)
        with pytest.raises(KeyboardInterrupt):
            play(recipe, tmp_path / "run")
    play(recipe, tmp_path / "run")
    first, second = (
        {(event.kind, event.round, event.agent) for event in History(folder / "history.jsonl")}
        for folder in (tmp_path / "whole/run", tmp_path / "run")
    )
    assert first <= second  # repeated messages may add bytes
