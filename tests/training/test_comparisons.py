"""Comparisons of recipes on a user's rows: tuned rates, paired differences, and runs that diverge."""

import json
from itertools import permutations

import pytest
from empty_store import empty_store
from in_this_process import play

from symphony_fl.cli import watched
from symphony_fl.cli.main import main
from symphony_fl.experiment.tuning import TUNING_SEED
from symphony_fl.reports.tables import comparison, summary_table
from symphony_fl.storage.private import private_folder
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

    def run_each(todo, runtime):
        for name, recipe in todo:
            recipes.append(recipe)
            yield name, play(recipe, tmp_path / f"run{len(recipes)}")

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
        ("frontier smoke --rates 1e-3 0", "learner.learning_rate"),
        (f"frontier smoke --rates 1e-3 1e-2 --seeds {TUNING_SEED}", "choose another"),
    ],
)
def test_unusable_rates_start_nothing(started, words, message, capsys):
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
