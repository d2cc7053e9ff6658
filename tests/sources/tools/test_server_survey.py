"""The survey and the sampled calls of a server that keeps its data in files."""

import json
import random
import sys
from functools import partial

import pytest
import shelf_server

from symphony_fl.sources.tools.plans import Planner
from symphony_fl.sources.tools.survey import survey_tools
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.tools.toolkit import load_toolkit


@pytest.fixture(scope="module")
def trials(tmp_path_factory):
    folder = tmp_path_factory.mktemp("shelf")
    (folder / "data").mkdir()
    (folder / "data" / "menu.txt").touch()
    server = {
        "command": sys.executable,
        "args": ["-S", shelf_server.__file__, "${EPISODE_DIR}"],
        "cwd": "${EPISODE_DIR}",
        "files": "data",
        "fresh": True,
        "disposable": True,
    }
    (folder / "mcp.json").write_text(json.dumps({"mcpServers": {"shelf": server}}))
    load = partial(load_toolkit, "", (str(folder / "mcp.json"),))
    yield Trials(load, 30)
    load().close()


@pytest.fixture(scope="module")
def survey(trials):
    return survey_tools(trials)


def draw_plans(trials, survey, tool, written, count):
    planner = Planner(trials, survey, written, {}, None, 0.0, random.Random(0))
    return [planner.draw(tool, [tool]) for _ in range(count)]


def test_values_come_from_quotations_and_files(survey):
    assert sorted(survey.values["get_hour", "zone"]) == ["New/Town", "Old/Town"]
    assert survey.values["remove_files", "names"] == ["menu.txt"]


def test_the_models_values_count_if_the_server_accepts_them(trials, survey):
    plans = draw_plans(trials, survey, "get_hour", {("get_hour", "zone"): ["Mid/Town", "falcon"]}, 40)
    zones = {plan.chain.calls[-1]["arguments"]["zone"] for plan in plans}
    assert zones == {"New/Town", "Old/Town", "Mid/Town"}


def test_no_user_states_the_servers_own_folder(trials, survey):
    written = {("create_file", "root"): ["Quill"], ("create_file", "title"): ["plan"]}
    for plan in draw_plans(trials, survey, "create_file", written, 2):
        assert plan.chain.calls[-1]["arguments"] == {"root": ".", "title": "plan"}
        assert [fact.name for cue in plan.cues for fact in cue.facts] == ["title"]


def test_each_sampled_call_starts_from_the_initial_files(trials, survey):
    assert all(draw_plans(trials, survey, "remove_files", {}, 2))
    trials.restart()
    assert trials.call("count_files", {"root": "."}) == "1"


def test_a_message_without_an_effect_is_a_failure(trials, survey):
    assert draw_plans(trials, survey, "run_order", {("run_order", "order"): ["dust"]}, 1) == [None]
    (plan,) = draw_plans(trials, survey, "run_order", {("run_order", "order"): ["dust", "sweep"]}, 1)
    assert plan.chain.calls[-1]["arguments"] == {"order": "sweep"}
