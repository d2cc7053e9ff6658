"""The scorecard describes today's defaults."""

import bz2
import json
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from copy import deepcopy
from functools import partial
from types import SimpleNamespace

import pytest
from chat_models import save_chat_model
from random_models import save_random_model

from scripts.measure import ROOT
from scripts.scorecard.alternatives import answer_untrained, tag_linearly, write_plain_sql
from scripts.scorecard.by_database import describe_questions, plan_pooled
from scripts.scorecard.cpu_time import CpuMeter, measure_cpu
from scripts.scorecard.jobs import JOBS, Job
from scripts.scorecard.page import draw_figure, render_page
from scripts.scorecard.records import DEFAULTS, read_records, write_rows
from scripts.scorecard.runs import (
    list_overrides,
    prepare_job,
    run_alternative,
    run_job,
    select_settings,
    write_share,
)
from symphony_fl.build.components import held_out_tasks
from symphony_fl.config.options import Recipe
from symphony_fl.examples import DATA
from symphony_fl.metrics.history import History
from symphony_fl.stored.added_options import fill_added_options
from symphony_fl.training.plan import TrainRequest, plan_training

RECORDS = read_records(ROOT / "docs")
TOOL_JOBS = [name for name, job in JOBS.items() if job.is_by_tool or job.is_by_turn]


def write_assistant(folder):
    rows = [{"prompt": f"Play {n}", "environment": "music", "name": str(n)} for n in range(80)]
    (folder / "rows.jsonl").write_text("\n".join(map(json.dumps, rows)))
    return folder / "rows.jsonl", {"env": f"{ROOT}/scripts/convert_assistant.py:APPS"}


def write_labels(folder, count=7):
    (folder / "rows.csv").write_text(
        "text,label\n" + "".join(f"note {n},kind_{n % count}\n" for n in range(2000))
    )
    return folder / "rows.csv", {}


def write_labels_with_test(folder):
    (folder / "test.csv").write_text("text,label\n" + "".join(f"test {n},kind_{n % 7}\n" for n in range(14)))
    return write_labels(folder)[0], {"test": str(folder / "test.csv")}


def write_slots(folder):
    rows = [
        {"prompt": f"{verb} {n} now", "answer": json.dumps({"intent": verb, "slots": {slot: str(n)}})}
        for n in range(500)
        for verb, slot in (("call", "number"), ("play", "track"))
    ]
    (folder / "rows.jsonl").write_text("\n".join(map(json.dumps, rows)))
    return folder / "rows.jsonl", {}


def write_facts(folder):
    (folder / "rows.csv").write_text("prompt,fact\n" + "".join(f"Who is {n}?,man {n}\n" for n in range(900)))
    return folder / "rows.csv", {"rewards": [f"{ROOT}/scripts/convert_jobs.py:state_fact"]}


def write_tools(folder, count=1):
    (folder / "tools.json").write_text(json.dumps([{"name": f"ring_{n}"} for n in range(count)]))
    return None, {"tools": [str(folder / "tools.json")]}


STAND_INS = {
    "home": write_tools,
    "apps": write_tools,
    "dialogues": write_tools,
    "catalogue": partial(write_tools, count=150),
    "gsm8k-granite": write_facts,
    "banking77": partial(write_labels, count=77),
    "slurp": write_slots,
    "reading": write_facts,
    "reading-granite": write_facts,
    "assistant": write_assistant,
    **dict.fromkeys(
        (name for name, job in JOBS.items() if job.dataset in ("spider", "wikisql", "defog")),
        lambda folder: (DATA / "shop.sqlite", {}),
    ),
    **dict.fromkeys(("snips", "snips-granite", "cohorts"), write_labels),
    **dict.fromkeys(("private", "private-3", "private-grpo"), write_labels_with_test),
}
FITTED = {  # to the machine and the data
    **dict.fromkeys(TOOL_JOBS, ("max_new_tokens",)),
    "gsm8k-granite": ("max_new_tokens",),
    "private": ("supervised", "max_new_tokens"),
    "private-3": ("supervised", "learning_rate", "max_new_tokens"),
    "private-grpo": ("prompts", "learning_rate", "max_new_tokens"),
    **dict.fromkeys(
        ("snips", "snips-granite", "banking77", "slurp", "reading", "reading-granite", "cohorts"),
        ("max_new_tokens",),
    ),
}


@pytest.mark.parametrize("job", sorted({record["job"] for record in RECORDS if "settings" in record}))
def test_the_recorded_settings_are_the_planned_ones(job, tmp_path, monkeypatch):
    """If this fails, delete the job's records and run it again."""
    scale, layers = (0.02, 28) if job.endswith("-granite") or job in TOOL_JOBS else (0.19, 30)
    monkeypatch.setattr("symphony_fl.training.scaling.read_weight_scale", lambda *_: scale)
    monkeypatch.setattr(
        "symphony_fl.training.adjustments.targets.read_model_shape", lambda _: SimpleNamespace(layers=layers)
    )
    monkeypatch.setattr("symphony_fl.training.adjustments.cores._fits_model", lambda _: layers == 30)
    file, rows = STAND_INS[job](tmp_path)
    model = save_chat_model(tmp_path / "model", "smollm2")
    options = [one for one in JOBS[job].options if not one.startswith("cohorts.")]  # here, there is one model
    if JOBS[job].dataset == "defog":  # one per database
        options.append("agents=5")
    files = [str(file)] if file else []
    request = TrainRequest(files, model, rows=rows, overrides=["tasks.held_out=4", *options])
    planned = select_settings(plan_training(request, lambda line: None))
    fill_added_options(Recipe, planned)
    records = [record for record in RECORDS if (record["job"], record["arm"]) == (job, DEFAULTS)]
    assert records
    for record in records:
        recorded = deepcopy(record["settings"])
        # Records that lack it predate the option, which acts only on a blow-up.
        recorded["learner"].setdefault("backtrack", "privacy" not in recorded)
        fill_added_options(Recipe, recorded)
        assert omit_fitted(job, recorded) == omit_fitted(job, planned)


def omit_fitted(job, settings):
    """Return the settings without those that depend on the machine, the data, or the tools and their template."""
    learner = {key: value for key, value in settings["learner"].items() if key not in FITTED.get(job, ())}
    return settings | {"learner": learner, "rows": {} if job in TOOL_JOBS else settings["rows"]}


def test_the_page_shows_the_records():
    assert (ROOT / "docs/scorecard.md").read_text(encoding="utf-8") == render_page(RECORDS)


def test_the_figure_shows_only_jobs_on_the_defaults():
    titles = {label.get_text() for label in draw_figure(RECORDS).axes[0].get_yticklabels()}
    assert {JOBS["private"].title, JOBS["home"].title} <= titles
    assert titles.isdisjoint({JOBS["private-grpo"].title, JOBS["cohorts"].title})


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
    arms = {"defaults": ["1110"], "isolated": ["1000", "0100"], "alternative": ["1010"]}
    records = [run | {"arm": arm, "after": after} for arm, after in arms.items()]
    page = render_page(records)
    assert "| 4 | | 0.500 (0.15 to 0.85) | -25.0" in page
    assert [line.get_xdata()[0] for line in draw_figure(records).axes[0].lines] == [0, 0.75, 0.5]
    assert (
        "| 4 | 0.000 | 0.750 (0.30 to 0.95) | +75.0 ± 49.0" in page
        and "| 0.250 (0.05 to 0.70) | -50.0" in page
    )


@pytest.mark.parametrize(("autocast", "added"), [(False, ["model.autocast=false"]), (True, [])])
def test_a_control_keeps_the_rounds_and_precision_of_the_defaults(autocast, added):
    run = {"job": "home", "arm": DEFAULTS, "rounds": 7, "autocast": autocast, "settings": {}}
    expected = [*JOBS["home"].options, "rounds=7", "agents=4", "strategy=isolated", *added]
    assert list_overrides("home", "isolated", [run]) == expected


def test_turns_are_compared_with_the_starter():
    run = {"job": "dialogues", "seed": 0, "commit": "abc", "cpu_minutes": 3, "bytes": 0}
    run |= {"kinds": "0012", "clusters": [0, 1, 2, 3]}
    records = [
        run | {"arm": DEFAULTS, "after": ["1110"]},
        run | {"arm": "the starter", "after": ["1010"], "seed": 1},
    ]
    assert "| 0.750 ± 0.490 | +25.0 ± 49.0 | 2 of 2 | 1 of 1 | 0 of 1 | 0: 3 CPU" in render_page(records)


def test_paraphrases_do_not_narrow_an_interval():
    run = {"job": "spider", "arm": DEFAULTS, "seed": 0, "commit": "abc", "cpu_minutes": 3, "bytes": 0}
    run |= {"before": ["0" * 8], "after": ["1110" * 2]}
    assert "+75.0 ± 32.1" in render_page([run])
    assert "+75.0 ± 49.0 | 0: 3 CPU" in render_page([run | {"clusters": [0, 1, 2, 3] * 2}])


def test_isolated_agents_are_also_scored_on_their_own_databases():
    run = {"job": "spider", "arm": DEFAULTS, "seed": 0, "commit": "abc", "cpu_minutes": 3, "bytes": 0}
    run |= {"before": ["0000"], "after": ["1111"], "clusters": [0, 1, 2, 3]}
    page = render_page([run, run | {"arm": "isolated", "after": ["1100", "0010"], "owners": [0, 0, 1, 1]}])
    assert "own database 0.750 | -62.5 ± 24.5; own database -25.0" in page


def test_a_pooled_learner_has_every_database_and_answers_the_test_first(tmp_path):
    files = [shutil.copy(DATA / "shop.sqlite", tmp_path / name) for name in ("north.sqlite", "east.sqlite")]
    queries = [f"SELECT name FROM products WHERE price > {price}" for price in (3, 1, 3, 2)]
    rows = [
        {"question": f"Which {n}?", "sql": sql, "database": "east.sqlite"} for n, sql in enumerate(queries)
    ]
    test = tmp_path / "test.jsonl"
    test.write_text("\n".join(map(json.dumps, rows)))
    model = save_chat_model(tmp_path / "model", "smollm2")
    recipe = plan_pooled({"data": files, "test": test, "model": model}, ["agents=1", "tasks.validation=0"])
    assert recipe.skills_of(0) == ["north", "east"]
    assert [task.answer for task in held_out_tasks(recipe)] == [*queries, queries[0]]
    assert describe_questions(recipe) == {"clusters": [0, 1, 0, 3]}


def test_a_question_finds_its_agent_through_a_linked_folder(tmp_path):
    (linked := tmp_path / "linked").symlink_to(tmp_path)
    files = [str(shutil.copy(DATA / "shop.sqlite", linked / name)) for name in ("north.db", "east.db")]
    rows = [{"question": "Which?", "sql": "SELECT name FROM products", "database": file} for file in files]
    test = write_rows(reversed(rows), tmp_path / "test.jsonl")
    model = save_chat_model(tmp_path / "model", "smollm2")
    request = TrainRequest(files, model, rows={"test": str(test)}, overrides=["strategy=isolated"])
    assert describe_questions(plan_training(request, lambda line: None))["owners"] == [1, 0]


def test_spider_is_read_as_published(tmp_path):
    rows = [{"db_id": name, "question": "How many?", "query": "SELECT 1"} for name in ("pets_1", "car_1")]
    (tmp_path / "spider").mkdir()
    (tmp_path / "spider/dev.json").write_text(json.dumps(rows))
    arguments = prepare_job("spider", tmp_path, tmp_path)
    (row,) = map(json.loads, arguments["test"].read_text().splitlines())
    assert (
        row["database"] == str(arguments["data"][2]) == str(tmp_path / "spider/database/pets_1/pets_1.sqlite")
    )


def test_each_database_of_defog_has_an_agent(tmp_path):
    rows = [{"question": "?", "sql": "SELECT 1", "database": name} for name in ("b.db", "a.db", "b.db")]
    (tmp_path / "defog").mkdir()
    (tmp_path / "defog/test.jsonl").write_text("\n".join(map(json.dumps, rows)))
    arguments = prepare_job("defog-granite", tmp_path, tmp_path)
    assert arguments["data"] == [tmp_path / "defog/a.db", tmp_path / "defog/b.db"]
    assert "granite" in arguments["model"]


def test_the_alternative_is_scored_on_the_test_rows(tmp_path, monkeypatch):
    monkeypatch.setattr(
        "scripts.scorecard.alternatives.ENCODER", save_random_model(tmp_path / "model", "llama")
    )
    (folder := tmp_path / "banking77").mkdir()
    (folder / "train.csv").write_text("text,category\nlost card,card\nhigh fee,fee\n")
    (folder / "test.csv").write_text(
        "text,category\nlost card,card\nhigh fee,fee\nlost card,card\nhigh fee,card\n"
    )
    record = run_alternative("banking77", tmp_path, tmp_path / "work")
    assert record["after"] == ["1110"]


def test_the_tagger_needs_the_intent_and_the_slots(tmp_path):
    answers = [("call", {"number": "901"}), ("play", {"number": "901"}), ("call", {})]
    rows = [
        {"prompt": "call 901 now", "answer": json.dumps({"intent": intent, "slots": slots})}
        for intent, slots in answers
    ]
    (test := tmp_path / "test.jsonl").write_text("\n".join(map(json.dumps, rows)))
    assert tag_linearly({"data": write_slots(tmp_path)[0], "test": test}) == {"after": ["100"]}


def test_an_untrained_model_is_scored_in_the_order_of_the_test_file(tmp_path, monkeypatch):
    monkeypatch.setattr("scripts.scorecard.alternatives.REPORT_EVERY", 3)
    (tmp_path / "judge.py").write_text(
        "def score(fact, **kwargs):\n    return [float(one == 'easy') for one in fact]\n"
    )
    (test := tmp_path / "test.csv").write_text("prompt,fact\nA?,easy\nLonger?,hard\nC?,easy\nD?,easy\n")
    arguments = {"data": write_facts(tmp_path)[0], "test": test, "reward": [f"{tmp_path}/judge.py:score"]}
    model = save_chat_model(tmp_path / "model", "smollm2")
    (tmp_path / "test.scores.json").write_text("[0, 1, 0]")  # of an interrupted call
    assert answer_untrained(model, arguments) == {"after": ["0101"]}
    assert answer_untrained(model, arguments) == {"after": ["1011"]}


def test_the_plain_query_for_cells_in_lower_case_is_asked_in_lower_case(tmp_path, capsys):
    rows = [{"question": "Who lives in Lyon?", "sql": "SELECT name FROM customers"}]
    arguments = {"data": DATA / "shop.sqlite", "test": write_rows(rows, tmp_path / "test.jsonl")}
    model = save_chat_model(tmp_path / "model", "smollm2")
    assert write_plain_sql(model, arguments, is_lower_case=True) == {"after": ["0"]}
    assert "Question: who lives in lyon?" in capsys.readouterr().out


def test_missing_data_is_named(tmp_path):
    with pytest.raises(SystemExit, match=r"xquad-en: no such folder.*xquad\.en\.json"):
        prepare_job("reading", tmp_path, tmp_path)


def test_wikisql_is_read_as_published(tmp_path):
    (tables := tmp_path / "wikisql/all_csv").mkdir(parents=True)
    sentences = []
    for page in range(40):
        (tables / f"1-{page}-1.html.csv").write_text(
            f"club#top score#c{page}\no'hara#9#x\no'hara#10#x\nb#11#x\n"
        )
        for question, value in (("Best of O'Hara?", "O'Hara"), ("Best of Z?", "Z"), ("Who won?", "B")):
            sentences.append({"original": question, "table-id": f"1-{page}-1", "variables": {"var0": value}})
        sentences.append({"original": "Top of B?", "table-id": f"1-{page}-1", "variables": {}})
    sql = 'SELECT MAX TABLEalias0.TOP_SCORE_FIELD FROM TABLE AS TABLEalias0 WHERE TABLEalias0.CLUB_FIELD = "var0" ;'
    entries = json.dumps(
        [{"sql": [sql], "sentences": sentences, "variables": [{"name": "var0", "example": "B"}]}]
    )
    (tables.parent / "wikisql.json.bz2").write_bytes(bz2.compress(entries.encode()))
    test = prepare_job("wikisql", tmp_path, tmp_path / "work")["test"]
    rows = list(map(json.loads, test.read_text().splitlines()))
    with closing(sqlite3.connect(test.with_name("test.sqlite"))) as database:
        assert {(row["question"], *database.execute(row["sql"]).fetchone()) for row in rows} == {
            ("Best of O'Hara?", 10),
            ("Top of B?", 11),
        }


@pytest.mark.weekly
def test_a_run_that_its_time_limit_cuts_is_completed(tmp_path, monkeypatch):
    model = save_chat_model(tmp_path / "model", "smollm2")
    arguments = {"data": write_labels(tmp_path)[0], "model": model, "agents": 2}
    options = "rounds=3", "limits.minutes=1e-9", "tasks.held_out=8", "learner.steps=1"
    monkeypatch.setitem(JOBS, "cut", Job("Cut", "", lambda data, work: arguments, options=options))
    record = run_job("cut", DEFAULTS, 0, tmp_path, tmp_path, [])
    history = History(tmp_path / "cut/defaults-0/history.jsonl")
    assert [event.round for event in history.events("stop")] == [1]
    assert max(history.rounds("evaluate")) == record["rounds"] == 3
    assert {len(scores) for scores in record["before"] + record["after"]} == {8}


def test_tools_count_equally_and_unrelated_rows_stand_apart():
    run = {"job": "home", "arm": DEFAULTS, "seed": 0, "commit": "abc", "minutes": 3, "cores": 1, "bytes": 0}
    run |= {"tools": [*"aaab", ""], "calls": [0, 0, 0, 3, 4], "held": [["a"], ["b"]]}
    run |= {"before": ["00000"], "after": ["11101"]}
    page = render_page([run, run | {"arm": "isolated", "after": ["11100", "00010"]}])
    assert "| 0.000 | 0.500 | +50.0 ± 0.0 | 0.50 | 1.00 to 0.00 |" in page
    assert "0.500; own 1.00, others 0.00 | +0.0 ± 0.0; own +50.0 ± 0.0 |" in page
    assert "GRPO | 0.000 | 0.500 |  |" in render_page([run, run | {"arm": "GRPO", "seed": 1}])


def test_an_agent_alone_has_a_quarter_of_the_rows(tmp_path):
    lines = write_share(write_labels(tmp_path)[0], 0, tmp_path / "share.jsonl").read_text().splitlines()
    assert len(set(lines)) == 500
    assert len({json.loads(line)["label"] for line in lines}) == 7


def test_the_cpu_time_keeps_a_process_that_has_ended():
    code = "import sys, time\nwhile time.process_time() < 0.5: pass\nprint(flush=True)\nsys.stdin.read()"
    meter = CpuMeter()
    with subprocess.Popen(
        [sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as child:
        child.stdout.readline()
        meter.read_seconds()
    assert meter.read_seconds() > 0.4


def test_the_cpu_time_continues_after_an_interruption(tmp_path):
    (file := tmp_path / "run.cpu").write_text("9000")
    with measure_cpu(file) as meter:
        pass
    assert meter.read_seconds() >= float(file.read_text()) > 9000
