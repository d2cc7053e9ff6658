"""The baselines and controls of the measurements."""

import json

import pytest
from chat_models import save_chat_model

from scripts.scorecard import gsm8k
from symphony_fl.training.plan import TrainRequest, plan_training


def test_the_format_control_ignores_the_result():
    completions = ["So 2 + 2 = 1,004.", "#### 1004", "#### 5", "No idea."]
    assert gsm8k.reward_result(completions, ["1004"] * 4) == [1, 1, 0, 0]
    assert gsm8k.reward_format(completions) == [0, 1, 1, 0]


@pytest.mark.parametrize(("overrides", "name"), [((), "reward_result"), (gsm8k.FORMAT_ONLY, "reward_format")])
def test_gsm8k_trains_on_one_reward_and_no_solution(tmp_path, overrides, name):
    for split, numbers in (("train", range(40)), ("test", range(40, 44))):
        rows = [{"question": f"Twice {n}?", "answer": f"Double it.\n#### {2 * n}"} for n in numbers]
        (tmp_path / f"{split}.jsonl").write_text("\n".join(map(json.dumps, rows)))
    (work := tmp_path / "work").mkdir()
    job = gsm8k.prepare_gsm8k(tmp_path, work)
    assert "Double" not in job["data"].read_text()
    model = save_chat_model(tmp_path / "model", "smollm2")
    options = {"test": str(job["test"]), "rewards": job["reward"]}
    request = TrainRequest([str(job["data"])], model, rows=options, overrides=list(overrides))
    recipe = plan_training(request, lambda line: None)
    assert [one.rpartition(":")[2] for one in recipe.tasks.rows[0].rewards] == [name]
    assert (recipe.tasks.rows[0].metric, recipe.learner.supervised) == ("numeric", 0)
