"""A run that ends below its start, on its own task or on the one that it continues, says so first."""

import shutil

import pytest
from empty_store import empty_store
from in_this_process import play

from symphony_fl.build.learners import recipe_learner, recipe_policy, recipe_start
from symphony_fl.metrics.regressions import describe_regressions
from symphony_fl.reports.run_page import write_run_page
from symphony_fl.reports.tables import summary
from symphony_fl.training.plan import TrainRequest, plan_training

QUICK = "rounds=2 learner.steps=20 learner.learning_rate=0.02 tasks.validation=0 tracking.plots=false"


def plan_labels(folder, labels, *overrides, model="", start=""):
    """Plan a run on texts that end with their label. All runs name their skill `rows`."""
    rows = [f"{n} {label * 3},{label}" for n in range(60) for label in labels]
    (folder / "rows.csv").write_text("\n".join(["text,label", *rows]))
    settings = [*QUICK.split(), f"tracking.uri={empty_store(folder)}", *overrides]
    request = TrainRequest([str(folder / "rows.csv")], model, 1, overrides=settings, start=str(start))
    return plan_training(request, print)


@pytest.fixture(scope="module")
def earlier(chat_model, tmp_path_factory):
    folder = tmp_path_factory.mktemp("earlier")
    recipe = plan_labels(folder, "xy", "tasks.rows.template=x, y? {text}", model=chat_model)
    return folder / "run", play(recipe, folder / "run")


@pytest.mark.integration
def test_forgetting_opens_the_summary_and_the_report(earlier, tmp_path):
    assert earlier[1]["accuracy_after"] > 0.5 and summary(earlier[1])[0] == ("status", "completed")
    recipe = plan_labels(tmp_path, "z", "learner.kl=0.001", start=earlier[0])
    assert recipe.tasks.rows[0].template == "x, y, z? {text}"
    result = play(recipe, tmp_path / "run")
    assert result["accuracy_after"] == 1
    assert result["earlier_after"] < 0.5 < result["earlier_before"] == earlier[1]["accuracy_after"]
    assert summary(result)[0] == ("warning", *result["warnings"])
    assert "the earlier task's score fell" in result["warnings"][0]
    page = write_run_page(tmp_path / "run", recipe, 0, {}, tmp_path / "page.html").read_text()
    assert page.index("worse than at the start") < page.index('id="change"')
    assert result["kl"] > 0 and "nats per sampled token" in page and "KL divergence per token" in page


@pytest.mark.integration
def test_missing_earlier_rows_are_reported_and_do_not_fail_the_run(earlier, tmp_path):
    stored = shutil.copytree(earlier[0], tmp_path / "moved") / "recipe.json"
    stored.write_text(stored.read_text().replace("rows.csv", "gone.csv"))
    result = play(plan_labels(tmp_path, "z", "learner.steps=1", start=stored.parent), tmp_path / "run")
    assert result["status"] == "completed" and "forgetting was not checked" in " ".join(result["warnings"])


@pytest.mark.integration
@pytest.mark.parametrize("reference", ["start", "base"])
def test_the_kl_term_can_refer_to_the_initial_adapter(earlier, tmp_path, reference):
    settings = ["learner.kl=0.1", f"learner.kl_reference={reference}", "memory=none"]
    recipe = plan_labels(tmp_path, "z", *settings, start=earlier[0])
    policy = recipe_policy(recipe)
    policy.set(start := recipe_start(recipe, policy)[0])
    kl = recipe_learner(recipe, policy, 0, None, {}, start=start).improve(1, 1).kl
    assert kl < 1e-6 if reference == "start" else kl > 0.1


@pytest.mark.parametrize(
    ("result", "expected"),
    [
        ({"accuracy_after": 0.4}, "held-out accuracy fell from 0.500 to 0.400"),
        ({"reward_before": -1, "reward_after": -2}, "reward fell from -1.000 to -2.000"),
        ({"has_answers": False, "accuracy_after": 0, "reward_before": 1, "reward_after": 0}, "reward fell"),
        ({"paired": {"2": {"gained": 0, "lost": 9, "p_value": 0.004}}}, "agent 2 solves fewer"),
        ({"best_rounds": [0]}, "the result is the initial adapter"),
        ({"stopped_by": "divergence"}, "diverged"),
        ({"stopped_by": "time"}, "before its last round"),
    ],
)
def test_each_regression_has_one_warning(result, expected):
    (line,) = describe_regressions({"accuracy_before": 0.5, "accuracy_after": 0.6} | result)
    assert expected in line


@pytest.mark.parametrize("after", [0.5, 0.49999, 0.9, None])
def test_other_results_have_no_warning(after):
    paired = {"0": {"gained": 1, "lost": 2, "p_value": 1.0}}
    assert not describe_regressions({"accuracy_before": 0.5, "accuracy_after": after, "paired": paired})


def test_earlier_rows_with_a_system_message_get_the_new_template(plan, tmp_path):
    from clients.agents.earlier_task import _reframe
    from symphony_fl.build.components import held_out_tasks

    file = tmp_path / "rows.csv"
    file.write_text("system,text,label\n" + "".join(f"Sort {n % 3},t{n},{'ab'[n % 2]}\n" for n in range(60)))
    earlier, later = plan(file, template="a or b: {text}"), plan(file, template="a, b or c: {text}")
    task = _reframe(held_out_tasks(earlier)[0], earlier, later)
    assert task.example.messages[-1]["content"] == f"a, b or c: {task.example.columns['text']}"


def test_tools_that_got_worse_are_named_although_the_mean_rose():
    result = {
        "accuracy_before": 0.5,
        "accuracy_after": 0.8,
        "fields": {"a": 0.9, "b": 0.5, "c": 0.7, "d": 0.6, "e": 0.95, "new": 0.0},
    }
    assert describe_regressions(result) == []  # as stored by 0.4
    assert describe_regressions(result | {"fields_before": dict.fromkeys("abcde", 1.0)}) == [
        "worse than at the start: b fell from 1.00 to 0.50, d fell from 1.00 to 0.60, "
        "c fell from 1.00 to 0.70, and 1 more"
    ]
