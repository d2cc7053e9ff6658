"""`train --from`, the flags for common keys, and the bundled examples."""

import numpy as np
import pytest
from empty_store import empty_store
from in_this_process import play

from symphony_fl.build.learners import recipe_policy, recipe_start
from symphony_fl.cli.main import main
from symphony_fl.config.recipe import load_recipe
from symphony_fl.examples import DATA
from symphony_fl.learning.saved_adapter import load_adapter
from symphony_fl.reports.tables import comparison
from symphony_fl.tracking.datasets import hash_task
from symphony_fl.training.plan import TrainRequest, plan_training


@pytest.fixture(scope="module")
def earlier(chat_model, tmp_path_factory):
    folder = tmp_path_factory.mktemp("earlier")
    rows = [f"{n} {label[0]},{label}" for n in range(20) for label in ("late", "money", "account")]
    (folder / "old.csv").write_text("\n".join(["body,topic", *rows]))
    overrides = [
        "rounds=1",
        "adapter.rank=2",
        "tasks.system=Be brief.",
        "tasks.validation=0",
        "tracking.plots=false",
    ]
    overrides.append(f"tracking.uri={empty_store(folder)}")
    columns = {"prompt": "body", "answer": "topic"}
    recipe = plan_training(
        TrainRequest([str(folder / "old.csv")], chat_model, 1, None, columns, overrides), print
    )
    return folder / "run", recipe, play(recipe, folder / "run")


@pytest.fixture
def dry_run(tmp_path):
    def plan(*words):
        folder = tmp_path / f"plan{len(list(tmp_path.iterdir()))}"
        assert main(["train", *map(str, words), "--dry-run", "--in-process", "--run-dir", str(folder)]) == 0
        return load_recipe(str(folder / "recipe.yaml"))

    return plan


def write_new(folder, header, labels):
    rows = [f"new {label[0]} {n},{label}" for n in range(30) for label in labels]
    (folder / "new.csv").write_text("\n".join([header, *rows]))
    return folder / "new.csv"


def test_run_continues_with_its_model_labels_and_prompts(earlier, dry_run, tmp_path):
    folder, before, _ = earlier
    recipe = dry_run(write_new(tmp_path, "body,topic", ["Late"]), "--from", folder)
    assert (recipe.model.name, recipe.adapter.rank, recipe.tasks.system) == (
        before.model.name,
        2,
        "Be brief.",
    )
    (rows,), (old,) = recipe.tasks.rows, before.tasks.rows
    assert (rows.labels, rows.template) == (old.labels, old.template)
    policy = recipe_policy(recipe, 0)
    assert np.array_equal(
        recipe_start(recipe, policy)[0], load_adapter(folder / "agents/0000/adapter", policy.layout)
    )


def test_a_chosen_column_replaces_the_earlier_one(earlier, dry_run, tmp_path):
    (tmp_path / "new.csv").write_text(
        "\n".join(["body,note,topic", *(f"a {n},b {n},late" for n in range(40))])
    )
    (rows,) = dry_run(tmp_path / "new.csv", "--from", earlier[0], "--prompt", "note").tasks.rows
    assert rows.template == earlier[1].tasks.rows[0].template.replace("{body}", "{note}")


def test_new_labels_join_the_earlier_ones(earlier, dry_run, tmp_path):
    (rows,) = dry_run(write_new(tmp_path, "text,label", ["late", "broken"]), "--from", earlier[0]).tasks.rows
    assert rows.labels == ["account", "broken", "late", "money"]
    assert "account, broken, late, money" in rows.template


@pytest.mark.parametrize(("header", "new"), [("text,label", ["jobs"]), ("body,topic", ["jobs", "press"])])
def test_rows_of_only_new_labels_keep_the_earlier_ones(earlier, dry_run, tmp_path, capsys, header, new):
    (rows,) = dry_run(write_new(tmp_path, header, new), "--from", earlier[0]).tasks.rows
    assert (
        rows.labels == sorted(["account", "late", "money", *new]) and ", ".join(rows.labels) in rows.template
    )
    assert f"warning: no rows for 3 of the {3 + len(new)} labels" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("header", "words"), [("text,label", []), ("body,topic", ["tasks.rows.labels=[bad,good]"])]
)
def test_another_task_drops_the_labels_with_a_warning(earlier, dry_run, tmp_path, capsys, header, words):
    (rows,) = dry_run(write_new(tmp_path, header, ["good", "bad"]), "--from", earlier[0], *words).tasks.rows
    assert rows.labels == ["bad", "good"] and "late" not in rows.template
    assert "'money' are dropped" in capsys.readouterr().out


def test_export_continues_with_its_own_base(earlier, dry_run, tmp_path):
    assert main(["export", "--run", str(earlier[0]), "--to", str(tmp_path / "out")]) == 0
    recipe = dry_run(write_new(tmp_path, "text,label", ["a", "b"]), "--from", tmp_path / "out")
    assert (recipe.model.name, recipe.adapter.rank) == (str(tmp_path / "out/base"), 2)


def test_bad_starts_are_rejected(earlier, chat_model, tmp_path, capsys):
    data = str(write_new(tmp_path, "text,label", ["a", "b"]))
    for words, message in (
        (["nowhere"], "no such run"),
        ([chat_model], "pass it as --model"),
        ([str(earlier[0]), "--rank", "4"], "has 2"),
    ):
        assert main(["train", data, "--dry-run", "--from", *words]) == 2
        assert message in capsys.readouterr().err


def test_flags_set_their_keys(chat_model, dry_run):
    flags = ["--rounds", 3, "--learning-rate", "1e-5", "--rank", 4, "--max-new-tokens", 40]
    recipe = dry_run(DATA / "tickets.csv", "--test", DATA / "tickets_test.csv", "--model", chat_model, *flags)
    assert (recipe.rounds, recipe.learner.learning_rate, recipe.adapter.rank) == (3, 1e-5, 4)
    assert recipe.learner.max_new_tokens == recipe.tasks.rows[0].max_new_tokens == 40


def test_reward_and_database_examples_can_be_planned(chat_model, dry_run):
    reward = ["--reward", f"{DATA}/sentence_reward.py:score", "--test", DATA / "sentences_test.csv"]
    assert not dry_run(DATA / "sentences.csv", "--model", chat_model, *reward).has_answers
    recipe = dry_run(DATA / "shop.sqlite", "--model", chat_model, "--test", DATA / "shop_questions.csv")
    assert recipe.selfplay.name == "queries"


def test_task_digest_follows_the_test_data(plan, write_tickets):
    first, second = write_tickets("a.csv"), write_tickets("b.csv", range(200, 300))
    test, copy, other = (write_tickets(f"t{n}.csv", range(400, 420 + n // 2)) for n in range(3))
    assert (
        hash_task(plan(first, test=test))
        == hash_task(plan(second, test=copy))
        != hash_task(plan(first, test=other))
    )
    assert hash_task(plan(second)) != hash_task(plan(first)) != hash_task(plan(first, answer="shop"))


@pytest.mark.parametrize("key", ["task", "model"])
def test_comparison_does_not_subtract_other_tasks_or_models(earlier, key):
    result = earlier[2]
    table = comparison([result, result | {"recipe": "same"}, result | {"recipe": "other", key: "x"}])
    assert table.rows[1][4].startswith("+0.000") and table.rows[2][4] == f"other {key}"
    assert ";" in table.rows[1][5] and ";" not in table.rows[2][5]


def test_a_continued_reward_run_stays_close_to_its_start(earlier, dry_run):
    words = [DATA / "sentences.csv", "--from", earlier[0], "--reward", f"{DATA}/sentence_reward.py:score"]
    assert dry_run(*words).learner.kl_reference == "start"
    assert dry_run(*words, "learner=trl").learner.kl == 0
