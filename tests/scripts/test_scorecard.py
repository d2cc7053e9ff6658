"""The scorecard describes today's defaults."""

import json

import pytest
from chat_models import save_chat_model

from scripts import scorecard
from symphony_fl.config.options import Recipe
from symphony_fl.config.versions import fill_added_options
from symphony_fl.examples import DATA
from symphony_fl.training.plan import TrainRequest, plan_training

RECORDS = scorecard.read_records()


def write_assistant(folder):
    rows = [{"prompt": f"Play {n}", "environment": "music", "name": str(n)} for n in range(80)]
    (folder / "rows.jsonl").write_text("\n".join(map(json.dumps, rows)))
    return folder / "rows.jsonl", {"env": f"{scorecard.ROOT}/scripts/convert_assistant.py:APPS"}


def write_labels(folder):
    (folder / "rows.csv").write_text(
        "text,label\n" + "".join(f"note {n},{'abcdefg'[n % 7]}\n" for n in range(2000))
    )
    return folder / "rows.csv", {}


STAND_INS = {
    "assistant": write_assistant,
    "spider": lambda folder: (DATA / "shop.sqlite", {}),
    **dict.fromkeys(("snips", "private", "private-grpo", "cohorts"), write_labels),
}
FITTED = {  # to the machine and the data
    "private": ("supervised", "max_new_tokens"),
    "private-grpo": ("prompts", "learning_rate", "max_new_tokens"),
    **dict.fromkeys(("snips", "cohorts"), ("max_new_tokens",)),
}


@pytest.mark.parametrize("job", sorted({record["job"] for record in RECORDS if "settings" in record}))
def test_the_recorded_settings_are_the_planned_ones(job, tmp_path):
    """If this fails, delete the job's records and run it again."""
    file, rows = STAND_INS[job](tmp_path)
    model = save_chat_model(tmp_path / "model", "smollm2")
    request = TrainRequest(
        [str(file)], model, rows=rows, overrides=["tasks.held_out=4", *scorecard.JOBS[job].options]
    )
    planned = scorecard.select_settings(plan_training(request, lambda line: None))
    fill_added_options(Recipe, planned)
    for record in scorecard.read_records():
        if (record["job"], record["arm"]) == (job, scorecard.DEFAULTS):
            fill_added_options(Recipe, record["settings"])
            planned["learner"] |= {key: record["settings"]["learner"][key] for key in FITTED.get(job, ())}
            assert record["settings"] == planned


def test_the_page_shows_the_records():
    assert scorecard.PAGE.read_text(encoding="utf-8") == scorecard.render_page(RECORDS)


def test_a_control_is_compared_with_the_defaults():
    run = {
        "job": "assistant",
        "seed": 0,
        "commit": "abc",
        "minutes": 3,
        "cores": 1,
        "bytes": 2e6,
        "before": ["0000"],
    }
    page = scorecard.render_page(
        [run | {"arm": "defaults", "after": ["1110"]}, run | {"arm": "isolated", "after": ["1000", "0100"]}]
    )
    assert (
        "| 4 | 0.000 | 0.750 (0.30 to 0.95) | +75.0 ± 49.0" in page
        and "| 0.250 (0.05 to 0.70) | -50.0" in page
    )


def test_spider_is_read_as_published(tmp_path):
    rows = [{"db_id": name, "question": "How many?", "query": "SELECT 1"} for name in ("pets_1", "car_1")]
    (tmp_path / "spider").mkdir()
    (tmp_path / "spider/dev.json").write_text(json.dumps(rows))
    arguments = scorecard.prepare_spider(tmp_path, tmp_path)
    (row,) = map(json.loads, arguments["test"].read_text().splitlines())
    assert (
        row["database"] == str(arguments["data"][2]) == str(tmp_path / "spider/database/pets_1/pets_1.sqlite")
    )


def test_the_alternative_is_scored_on_the_test_rows(tmp_path):
    (folder := tmp_path / "banking77").mkdir()
    (folder / "train.csv").write_text("text,category\nlost card,card\nhigh fee,fee\n")
    (folder / "test.csv").write_text(
        "text,category\nmy card,card\nthe fee,fee\nnew card,card\nlow fee,card\n"
    )
    record = scorecard.run_alternative("banking77", tmp_path, tmp_path / "work")
    assert scorecard.describe_alternative("banking77", [record]).startswith("0.750, a linear classifier")
