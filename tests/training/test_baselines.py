"""The commonest label and a linear classifier beside a label run."""

import pytest

from clients.agents.evaluation import _score_baselines
from symphony_fl.build.components import held_out_tasks
from symphony_fl.metrics.baselines import describe_baselines
from symphony_fl.metrics.regressions import describe_regressions


def test_baselines_pool_the_files_and_see_no_test_row(plan, tmp_path):
    files = {
        "a.csv": [f"{n} 我的包裹晚了,late" for n in range(30)],
        "b.csv": [f"{n} 请给我退款,money" for n in range(20)] + ["包裹晚了,money"],
        "test.csv": ["包裹,late", "退款,money", "请退款,money", "包裹晚了,money"],
    }
    for name, lines in files.items():
        (tmp_path / name).write_text("\n".join(["text,label", *lines]), encoding="utf-8")
    recipe = plan([str(tmp_path / "a.csv"), str(tmp_path / "b.csv")], test=str(tmp_path / "test.csv"))
    tasks = held_out_tasks(recipe)
    assert _score_baselines(recipe, tasks) == {"baseline/commonest": 0.25, "baseline/linear": 0.75}
    private = recipe.model_copy(update={"privacy": recipe.privacy.model_copy(update={"epsilon": 8.0})})
    assert _score_baselines(private, tasks) == {}


@pytest.mark.parametrize(
    ("accuracy", "constant", "warnings", "topics"),
    [
        (0.283, 0.65, ["the model gives"], ["baselines", "note"]),
        (0.25, 0.0, ["no better than "], ["baselines", "note"]),
        (0.8, 0.0, [], ["baselines", "note"]),
        (0.9, 0.0, [], ["baselines"]),
    ],
)
def test_a_result_says_where_a_baseline_wins(accuracy, constant, warnings, topics):
    result = {
        "accuracy_after": accuracy,
        "completions": {"constant": constant},
        "baseline_commonest": 0.25,
        "baseline_linear": 0.9,
    }
    assert [line[:15] for line in describe_regressions(result)] == warnings
    assert [topic for topic, _ in describe_baselines(result)] == topics
