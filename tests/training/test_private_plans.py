"""The inputs of a private plan, the reading and division of protected rows, and the owner's warnings."""

import json
import math
import os
import random
import re
from collections import Counter
from dataclasses import replace

import pytest
from clinic import LABELS, MARK, PUBLIC, RARE, invent_visits, save_rows
from episodes import plan_episodes, write_vault
from in_this_process import play

import symphony_fl as sf
from symphony_fl.build.components import build_row_skill, held_out_tasks
from symphony_fl.build.preflight import preflight
from symphony_fl.cli.main import main
from symphony_fl.cli.peers import _allow_task
from symphony_fl.config.allowed import REAL_CELLS
from symphony_fl.edge.device import Device
from symphony_fl.examples import DATA
from symphony_fl.learning.privacy import counts
from symphony_fl.learning.privacy.accounting import Cost, Steps, compute_epsilon
from symphony_fl.learning.privacy.budget import Budget, charge_plan, charge_step, read_budget, write_budget
from symphony_fl.learning.privacy.counts import draw_noise
from symphony_fl.reports.tables import summary_table
from symphony_fl.tracking.datasets import hash_task, list_datasets
from symphony_fl.training import shared_task
from symphony_fl.training.api import _save_data
from symphony_fl.training.plan import TrainRequest, plan_training

pytestmark = pytest.mark.usefixtures("exact_counts")

PRIVATE = "privacy.epsilon=8", "rounds=2"
PATIENTS = *PRIVATE, "privacy.unit=patient"


@pytest.fixture
def public(tmp_path):
    return save_rows(tmp_path / "public.csv", PUBLIC)


def list_shares(recipe):
    parts = build_row_skill(recipe, recipe.tasks.rows[0]).list_parts()
    tasks = [(part.agent, part.get_task(index)) for part in parts for index in part.own_rows]
    return {(agent, task.prompt, task.answer, str(task.example.columns)) for agent, task in tasks}


def read_warnings(recipe):
    lines = []
    preflight(recipe, lines.append, local=True)
    return "\n".join(line for line in lines if "warning: " in line)


@pytest.mark.parametrize("partition", ["iid", "dirichlet", "column:label", "column:patient"])
def test_removing_a_row_moves_no_other(plan, public, tmp_path, partition):
    rows = invent_visits(1200)
    recipe = plan(
        save_rows(tmp_path / "rows.csv", rows), *PRIVATE, "agents=3", test=public, partition=partition
    )
    before = list_shares(recipe)
    save_rows(tmp_path / "rows.csv", rows[1:])
    assert len(before) == 1200 and len(before ^ list_shares(recipe)) == 1
    assert len({agent for agent, *_ in before}) == 3
    cells = Counter((agent, answer) for agent, _, answer, _ in before)
    assert (max(cells.values()) > 200) == (partition in ("dirichlet", "column:label"))


@pytest.mark.parametrize(
    "cells",
    [
        {"options": ["a", "b"]},
        {"option_a": "x", "option_b": "y"},
        {"system": "Be brief."},
        {"label": ["cold", "rash"]},
        {"text": [{"role": "user", "content": "odd"}]},
        {"Text": "odd", "Patient": "odd"},
    ],
)
def test_one_row_never_changes_how_others_are_read(plan, public, tmp_path, cells):
    rows = invent_visits(60)
    recipe = plan(save_rows(tmp_path / "rows.jsonl", rows), *PATIENTS, test=public)
    before = list_shares(recipe)
    save_rows(tmp_path / "rows.jsonl", [{"patient": "odd", "text": "odd", "label": "cold"} | cells, *rows])
    assert len(before) == 60 and before <= list_shares(recipe)


def test_an_environments_rows_do_not_depend_on_their_place(chat_model, tmp_path):
    _, env = write_vault(tmp_path)
    for prompt in ({}, {"prompt": "Open it."}):
        rows = [prompt | {"code": 700 + n} for n in range(20)]
        file = save_rows(tmp_path / "codes.jsonl", rows)
        recipe = plan_episodes(chat_model, [file], *PRIVATE, agents=2, env=env)
        before = list_shares(recipe)
        save_rows(tmp_path / "codes.jsonl", rows[1:])
        assert len(before) == 20 and len(before ^ list_shares(recipe)) == 1


@pytest.mark.parametrize(
    ("name", "data", "fix"),
    [
        (
            "rows.csv",
            "text,label\nZoé,cold\n".encode() + "René é,rash\n".encode("cp1252"),
            "line 3.*as UTF-8",
        ),
        ("rows.tsv", b'text\tlabel\n"a"\tcold\n"b" c\trash\n', "as CSV or JSONL"),
        ("rows.jsonl", b'{"text": "a", "label": "b"}\n{"prompt": "c", "label": "d"}', "row 2 uses 'prompt'"),
    ],
)
def test_a_file_whose_format_a_row_decides_is_rejected(plan, tmp_path, name, data, fix):
    (tmp_path / name).write_bytes(data)
    with pytest.raises(sf.RecipeError, match=fix):
        plan(tmp_path / name, *PRIVATE)


def test_the_notation_of_options_comes_from_the_test_rows(plan, tmp_path):
    rows = [{"question": f"Pick {n}", "choices": ["x", "y"], "answer": 1 + n % 2} for n in range(40)]
    file = save_rows(tmp_path / "rows.jsonl", rows[8:])
    recipe = plan(file, *PRIVATE, test=save_rows(tmp_path / "test.jsonl", rows[:8]))
    assert Counter(answer for _, _, answer, _ in list_shares(recipe)) == {"A": 16, "B": 16}
    with pytest.raises(sf.RecipeError, match="seem to be an index from 1"):
        plan(file, *PRIVATE)


def test_a_plan_with_test_rows_and_a_count_opens_no_protected_file(chat_model, public, tmp_path):
    file = tmp_path / "rows.csv"
    file.write_bytes(b"PK\x03\x04 unreadable")
    overrides = [*PRIVATE, "privacy.units=500", "privacy.plan_epsilon=0"]
    request = TrainRequest(
        [str(file)], chat_model, rows={"test": public}, overrides=overrides, on_devices=True
    )
    recipe = plan_training(request, print)
    assert recipe.tasks.rows[0].labels == LABELS and recipe.privacy.plan_epsilon == 0
    assert str(tmp_path) not in recipe.to_json()


@pytest.mark.parametrize("has_test", [True, False])
def test_one_patients_answer_becomes_no_label(plan, public, tmp_path, has_test):
    rows = [{"patient": "rare", "text": f"{MARK} {n}", "label": RARE} for n in range(50)] + invent_visits(90)
    lines = []
    file = save_rows(tmp_path / "rows.csv", rows)
    recipe = plan(file, *PATIENTS, test=public if has_test else "", report=lines.append)
    assert recipe.tasks.rows[0].labels == LABELS
    assert not re.search(f"{RARE}|{MARK}", "".join([recipe.to_json(), *lines]))
    assert "50 of 140 rows, such as row 2, have an answer outside" in read_warnings(recipe)


def write_chat(n):
    texts = {"system": "Be brief.", "user": f"{MARK} {n}", "assistant": f"one two three four five six {n}"}
    return {"messages": [{"role": role, "content": text} for role, text in texts.items()]}


@pytest.mark.parametrize(
    "write_row",
    [
        write_chat,
        lambda n: {"instruction": "Add.", "input": f"{n} + 1", "output": str(n + 1)},
        lambda n: {"text": f"call {n}", "answer": json.dumps({"number": n})},
        lambda n: {"question": f"Pick {n}", "choices": ["x", "y", "z"], "answer": n % 3},
        lambda n: {"text": f"note {n}", "label": n % 2},
    ],
)
def test_noisy_counts_find_the_task_of_a_plain_plan(plan, tmp_path, write_row):
    file = save_rows(tmp_path / "rows.jsonl", list(map(write_row, range(200))))
    plain = plan(file)
    private = plan(file, *PRIVATE)
    keys = {"metric", "labels", "template", "prompt", "answer", "source", "partition"}
    assert private.tasks.rows[0].model_dump(include=keys) == plain.tasks.rows[0].model_dump(include=keys)
    assert private.tasks.system == plain.tasks.system
    assert private.learner.max_new_tokens >= plain.learner.max_new_tokens
    assert not read_warnings(private)


@pytest.mark.integration
def test_a_small_file_without_test_rows_trains_and_serves_unscored(
    plan, chat_model, public, tmp_path, capsys
):
    file = save_rows(tmp_path / "visits.csv", invent_visits(60, 5))
    recipe = plan(
        file, "privacy.epsilon=1", "privacy.unit=patient", "rounds=1", "agents=2", "privacy.whiten=0"
    )
    assert not held_out_tasks(recipe) and len(list_shares(recipe)) == 300
    run = tmp_path / "run"
    result = play(recipe, run)
    assert "not measured" in summary_table(result) and 0.99 < result["privacy"]["epsilon"] <= 1
    for command in (["predict", public, "--to", str(tmp_path / "out.csv")], ["eval", public], ["report"]):
        assert main([*command, "--run", str(run)]) == 0, capsys.readouterr().err
    assert main(["eval", "--run", str(run)]) != 0 and "name DATA" in capsys.readouterr().err
    assert not any(MARK.encode() in file.read_bytes() for file in run.rglob("*") if file.is_file())

    request = TrainRequest([file], chat_model, overrides=PRIVATE, start=str(run))
    assert plan_training(request, print).tasks.rows[0].labels == LABELS
    uneven = save_rows(tmp_path / "uneven.jsonl", [{"text": "odd"}, *invent_visits(9)])
    with pytest.raises(sf.RecipeError, match="row 1: lacks the column 'label' of --from"):
        plan_training(replace(request, data=[uneven]), print)


@pytest.mark.parametrize("has_test", [True, False])
def test_no_digest_covers_protected_rows(plan, tmp_path, has_test):
    rows = invent_visits(90)
    save_rows(tmp_path / "train.csv", rows)
    save_rows(tmp_path / "test.csv", PUBLIC)
    recipe = plan(tmp_path, *PRIVATE, test=str(tmp_path) if has_test else "", answer="label")
    before = hash_task(recipe), list_datasets(recipe)
    save_rows(tmp_path / "train.csv", [rows[0] | {"label": "rash"}, *rows[1:]])
    assert (hash_task(recipe), list_datasets(recipe)) == before and len(before[1]) == has_test


def test_the_path_of_a_protected_table_is_no_digest(tmp_path, monkeypatch):
    from pandas import DataFrame

    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path))
    assert len({_save_data(DataFrame(PUBLIC), is_protected=True) for _ in range(2)}) == 2


def test_spellings_of_a_unit_merge_or_get_a_warning(plan, public, tmp_path):
    merged = ["Ann Lee", "ann  lee", "Zoé", "Zoe\u0301", "007", "7.0"]
    rows = [PUBLIC[0] | {"patient": name, "text": name} for name in (*merged, "Lee, Ann", "Zoe", "y")]
    recipe = plan(save_rows(tmp_path / "rows.csv", rows), *PATIENTS, "agents=1", test=public)
    units = build_row_skill(recipe, recipe.tasks.rows[0]).list_units()
    assert [unit.indices for unit in units] == [[0, 1], [2, 3], [4, 5], [6], [7], [8]]
    assert "'ann lee' and 'lee, ann'; 'zoé' and 'zoe'" in read_warnings(recipe)


def test_a_unit_with_public_rows_is_rejected(plan, public, tmp_path):
    rows = [*invent_visits(9), PUBLIC[0] | {"text": "another visit"}]
    recipe = plan(save_rows(tmp_path / "rows.csv", rows), *PATIENTS, "agents=1", test=public)
    with pytest.raises(
        sf.RecipeError, match="public.csv: its rows are public, .* row 2, belong to a 'patient'"
    ):
        read_warnings(recipe)


def test_a_unit_in_several_files_is_rejected(plan, public, tmp_path):
    files = [save_rows(tmp_path / f"{name}.csv", invent_visits(40)) for name in "ab"]
    recipe = plan(files, *PATIENTS, test=public)
    with pytest.raises(sf.RecipeError, match="40 of 40 units .* not 8; keep each patient in one file"):
        read_warnings(recipe)


def test_equal_rows_in_several_files_get_a_warning_with_their_total(plan, public, tmp_path):
    files = [save_rows(tmp_path / f"{name}.csv", invent_visits(400)) for name in "abcd"]
    recipe = plan(files, *PRIVATE, "rounds=24", test=public)
    total = re.search(r"400 of 400 units are in up to 4 files.* epsilon ([\d.]+) on", read_warnings(recipe))
    assert 16 < float(total[1]) < 19


def test_a_plain_plan_shows_how_often_the_smallest_file_is_seen(plan, public, tmp_path):
    files = [save_rows(tmp_path / f"{size}.csv", invent_visits(size)) for size in (240, 12)]
    lines = []
    plan(files, "rounds=10", "tasks.validation=0", test=public, report=lines.append)
    assert "each seen 1.6 to 7.5 times, most often those of 12.csv" in "".join(lines)


def test_members_share_only_the_labels_of_their_test_rows(chat_model, public, tmp_path):
    rows = [*invent_visits(30), *(row | {"label": RARE} for row in invent_visits(9, seed=1))]
    file = save_rows(tmp_path / "rows.csv", rows)
    request = TrainRequest([file], chat_model, 2, rows={"test": public}, overrides=PRIVATE)
    recipe, bindings = shared_task.plan_shared_task(request, print)
    assert RARE not in recipe.to_json() and str(tmp_path) not in recipe.to_json()
    save_rows(tmp_path / "public.csv", [*PUBLIC, {"patient": "x", "text": "hot", "label": "fever"}])
    assert shared_task.find_new_labels(shared_task.bind_recipe(recipe, bindings)) == ["fever"]
    os.remove(file)
    again, _ = shared_task.plan_shared_task(
        shared_task.reuse_counts(request, recipe), print, [*LABELS, "fever"]
    )
    assert again.privacy == recipe.privacy


def test_real_cells_need_the_owners_consent(chat_model, tmp_path):
    overrides = ["tasks.held_out=2", "tasks.rows.cells=real"]
    request = TrainRequest([str(DATA / "shop.sqlite")], chat_model, 2, overrides=overrides)
    real, bindings = shared_task.plan_shared_task(request, print)
    invented = shared_task._change_rows(real, cells="invented")
    assert "real ones" in shared_task.describe_task(real)["cells"]
    assert "made-up" in shared_task.describe_task(invented)["cells"]
    device = Device(tmp_path, 1, "", None, False, bindings=bindings)
    _allow_task(device, invented)
    _allow_task(replace(device, sources=[REAL_CELLS]), real)
    with pytest.raises(sf.RecipeError, match="symphony up --real-cells"):
        _allow_task(device, real)


def test_counts_get_the_noise_and_the_threshold_of_their_cost(monkeypatch):
    rng = random.Random(0)
    monkeypatch.setattr(counts.secrets, "SystemRandom", lambda: rng)
    monkeypatch.setattr(counts, "draw_noise", draw_noise)
    drawn = Counter(counts.release_count(10, 0.5) for _ in range(40_000))
    for value in range(5, 16):
        assert drawn[value] / 40_000 == pytest.approx(
            math.tanh(0.25) * math.exp(-0.5 * abs(value - 10)), rel=0.1
        )
    released = counts.release_frequent([*range(20_000), *[-1] * 50], Cost(0.5, 0.01))
    assert released.pop(-1) > 30 and 0.002 < len(released) / 20_000 < 0.01


def test_a_plan_is_charged_once_for_each_time_that_it_is_published(tmp_path):
    write_budget(tmp_path, Budget(limit=3, unit="", runs={}))
    cost = Cost(1.0, 1e-7)
    assert charge_plan(tmp_path, "run", cost)
    assert all(charge_step(tmp_path, "run", 4.0, 0.2, 8, 1e-5, cost) for _ in range(2))
    assert read_budget(tmp_path).compute_total() == 1 + compute_epsilon([Steps(4.0, 0.2, 2)], 1e-5 - 1e-7)
    assert [charge_plan(tmp_path, "run", cost) for _ in range(2)] == [True, False]
