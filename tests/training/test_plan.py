"""Inferred settings, checks before training, and the two entry points."""

import json

import pytest

import symphony_fl as sf
from symphony_fl.build.checks import check_recipe
from symphony_fl.build.components import held_out_tasks
from symphony_fl.build.preflight import preflight
from symphony_fl.cli.main import main
from symphony_fl.config.recipe import load_recipe
from symphony_fl.training.plan import TrainRequest, plan_training, save_recipe


def write_rows(folder, make):
    file = folder / "rows.jsonl"
    file.write_text("\n".join(json.dumps(make(n)) for n in range(60)))
    return file


def test_a_labelled_csv_needs_no_options(plan, write_tickets):
    lines = []
    recipe = plan(write_tickets(), report=lines.append)
    (rows,) = recipe.tasks.rows
    assert (rows.answer, rows.labels, rows.partition) == ("label", ["account", "late", "money"], "iid")
    assert recipe.learner.max_new_tokens == len("account") + 1
    assert "  | u:Classify the text as one of: account, late, money.\n  | Text: 0 parcel\n  | a:" in lines
    preflight(recipe, lines.append, local=True)
    assert not [line for line in lines if line.startswith("warning")]


@pytest.mark.parametrize(
    "override",
    [
        "rounds=3",
        "strategy=fedavg",
        "strategy=isolated",
        "strategy=async_gossip",
        "selfplay=none",
        "selfplay=cells",
        "learner=trl",
        "agents=1",
        "memory=none",
        "exchange.selection=dense",
        "tasks.prompt=few_shot",
        "tasks.rows.stop=[END]",
        "tasks.rows.template=Price: ${text}",
    ],
)
def test_the_saved_recipe_is_the_one_that_runs(plan, write_tickets, tmp_path, override):
    recipe = plan(write_tickets(), override)
    assert sf.load_recipe(save_recipe(recipe, tmp_path / "run")) == recipe


def test_worked_solutions_fit_and_are_not_cut_at_the_first_line(plan, tmp_path):
    file = write_rows(tmp_path, lambda n: {"question": f"{n} + 2?", "answer": f"Add 2.\n#### {n + 2}"})
    recipe = plan(file, "tasks.prompt=few_shot")
    assert recipe.tasks.rows[0].metric == "numeric"
    assert recipe.learner.max_new_tokens == len(" Add 2.\n#### 61") + 1
    preflight(recipe, print, local=True)
    with pytest.raises(sf.RecipeError, match="set multiline: true"):
        preflight(plan(file, "tasks.prompt=few_shot", "tasks.rows.multiline=false"), print, local=True)
    with pytest.raises(sf.RecipeError, match=r"row 1, 2.*set learner.max_new_tokens=15"):
        preflight(plan(file, "learner.max_new_tokens=4"), print, local=True)


def test_held_out_is_reported_not_to_limit_a_test_file(plan, write_tickets):
    lines = []
    recipe = plan(write_tickets(), "tasks.held_out=3", test=write_tickets("test.csv", range(200, 209)))
    preflight(recipe, lines.append, local=True)
    assert any("tasks.held_out does not limit test data" in line for line in lines)


@pytest.mark.parametrize(("labels", "step"), [(20, (0, 4, 8)), (21, (0, 2, 16))])
def test_labels_that_the_prompt_omits_are_taught_by_targets(plan, tmp_path, labels, step):
    file = tmp_path / "rows.csv"
    file.write_text("text,label\n" + "".join(f"t{n},{chr(97 + n % labels) * 3}\n" for n in range(300)))
    learner = plan(file).learner
    assert (learner.prompts, learner.samples, learner.supervised) == step


def test_class_numbers_are_labels(plan, tmp_path):
    recipe = plan(write_rows(tmp_path, lambda n: {"text": f"review {n}", "label": n % 2}))
    assert recipe.tasks.rows[0].labels == ["0", "1"]


def test_a_sheet_of_a_workbook_goes_with_a_csv_test_file(plan, write_tickets, tmp_path):
    import pandas

    pandas.read_csv(write_tickets()).to_excel(tmp_path / "book.xlsx", sheet_name="March", index=False)
    recipe = plan(tmp_path / "book.xlsx", config="March", test=write_tickets("test.csv", range(200, 207)))
    assert len(held_out_tasks(recipe)) == 7


def test_prompts_beyond_the_context_are_reported_by_row(plan, tmp_path):
    lines = []
    file = write_rows(tmp_path, lambda n: {"prompt": f"q{n}?" * (400 if n == 6 else 1), "answer": n})
    preflight(plan(file), lines.append, local=True)
    assert any("(row 7) exceed the model's context of 512" in line for line in lines)


def test_a_common_system_message_is_used_once_and_for_requests_too(plan, tmp_path):
    system = {"role": "system", "content": "Be brief."}
    file = write_rows(
        tmp_path, lambda n: {"prompt": [system, {"role": "user", "content": f"q{n}"}], "answer": n}
    )
    lines = []
    assert plan(file, report=lines.append).tasks.system == "Be brief."
    assert "  | s:Be brief.\n  | u:q0\n  | a:" in lines


def test_the_main_recipe_takes_rows_and_warns_of_its_learning_rate(chat_model, write_tickets):
    rows = [{"name": "tickets", "source": write_tickets()}]
    recipe = sf.load_recipe(
        "default", {"model.name": chat_model, "tasks.skills": ["tickets"], "tasks.rows": rows}
    )
    lines = []
    preflight(recipe, lines.append, local=True)
    assert any("learner.learning_rate = 0.003 suits the bundled toy model" in line for line in lines)


def test_autonomous_training_gets_a_direct_transport_and_no_schedule(chat_model, write_tickets):
    overrides = ["strategy=autonomous", "strategy.open_ended=true"]
    recipe = plan_training(
        TrainRequest([write_tickets()], chat_model, overrides=overrides, on_devices=True), print
    )
    assert (recipe.exchange.transport, recipe.learner.schedule) == ("iroh", "constant")


@pytest.mark.parametrize(
    ("overrides", "is_for_devices"),
    [("strategy.name=autonomous", True), ("strategy=autonomous strategy=gossip", False)],
)
def test_a_dry_run_plans_for_devices_if_the_last_strategy_is_autonomous(
    chat_model, write_tickets, tmp_path, overrides, is_for_devices
):
    words = [write_tickets(), "--model", chat_model, "--run-dir", str(tmp_path / "run"), "--dry-run"]
    assert main(["train", *words, *overrides.split()]) == 0
    assert ("tickets.csv" not in (tmp_path / "run" / "recipe.yaml").read_text()) == is_for_devices


def test_a_recipe_for_devices_names_no_file(chat_model, write_tickets):
    recipe = plan_training(TrainRequest([write_tickets()], chat_model, on_devices=True), print)
    assert "tickets.csv" not in recipe.to_json()


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--partition", "random"], "must be iid, none, dirichlet"),
        (["--partition", "column:town"], "shop"),
        (["--answer", "kind"], "label"),
        (["--metric", "bleu"], "metric = 'bleu'"),
        (["tasks.rows.labels=[late,money]"], "row 4: add its answer ['account'] to labels"),
        (["tasks.rows.concentration=3"], "needs partition dirichlet"),
        (["tasks.rows.name=pass@1"], "must consist of ASCII letters"),
    ],
)
def test_bad_arguments_name_the_fix(chat_model, write_tickets, tmp_path, capsys, arguments, message):
    folder = tmp_path / "run"
    assert main(["train", write_tickets(), "--model", chat_model, "--run-dir", str(folder), *arguments]) == 2
    assert message in capsys.readouterr().err
    assert not folder.exists()


def test_a_dry_run_saves_the_recipe_and_never_overwrites_one(chat_model, write_tickets, tmp_path):
    command = [
        "train",
        write_tickets(),
        "--model",
        chat_model,
        "--run-dir",
        str(tmp_path / "run"),
        "--dry-run",
    ]
    assert main([*command, "rounds=3"]) == 0
    assert main([*command, "rounds=4"]) == 2
    assert sf.load_recipe(tmp_path / "run" / "recipe.yaml").rounds == 3


@pytest.mark.integration
@pytest.mark.warm
def test_a_dataset_without_answers_trains_on_a_callable_reward(chat_model, tmp_path):
    from datasets import Dataset

    def count_letter(completions, letter, **kwargs):
        return [3.0 * text.count(one) - 5 for text, one in zip(completions, letter, strict=True)]

    data = Dataset.from_list([{"prompt": f"q{n}", "letter": "e"} for n in range(80)])
    changes = {
        "learner.max_new_tokens": 6,
        "learner.learning_rate": 0.02,
        "exchange.rule.eta": 1.5,
        "learner.steps": 8,
        "tracking.plots": False,
    }
    result = sf.train(
        data,
        chat_model,
        changes,
        reward=count_letter,
        agents=2,
        rounds=4,
        in_process=True,
        folder=tmp_path / "run",
    )
    assert result.figures["reward_before"] < -4
    assert result.figures["reward_after"] > result.figures["reward_before"] + 3


@pytest.mark.parametrize(
    ("overrides", "rule"),
    [(["agents=8"], "epidemic"), (["agents=9"], "tree"), (["agents=9", "exchange.robust=clip"], "epidemic")],
)
def test_the_exchange_follows_the_network_size(plan, write_tickets, tmp_path, overrides, rule):
    lines = []
    recipe = plan(write_tickets(), *overrides, report=lines.append)
    assert recipe.exchange.rule.name == rule and any(line.startswith(f"exchange   {rule}:") for line in lines)
    assert sf.load_recipe(save_recipe(recipe, tmp_path / "run")) == recipe


@pytest.mark.parametrize("key", ["strategy", "strategy.name"])
def test_a_dry_run_plans_an_autonomous_run_without_a_network(chat_model, write_tickets, tmp_path, key):
    words = [write_tickets(), "--model", chat_model, "--run-dir", str(tmp_path / "run"), f"{key}=autonomous"]
    assert main(["train", *words, "--dry-run"]) == 0
    assert check_recipe(load_recipe(str(tmp_path / "run" / "recipe.yaml")), local=False).autonomous
