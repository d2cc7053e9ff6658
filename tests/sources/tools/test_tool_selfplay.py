"""Training on tools alone."""

import json
import random
import sys
from collections import Counter
from functools import partial

import library_tools
import numpy as np
import pytest
from chat_models import save_chat_model
from empty_store import empty_store
from episodes import call, plan_episodes, play_scripts
from in_this_process import play

import symphony_fl as sf
from scripts.measure import ROOT
from symphony_fl.build.components import build_row_skill, held_out_tasks
from symphony_fl.build.learners import recipe_learner, recipe_memory, recipe_policy
from symphony_fl.build.preflight import preflight
from symphony_fl.cli.main import main
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.recipe import RecipeError
from symphony_fl.learning.report import Meter
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.serving.local_network import LocalNetwork
from symphony_fl.sources.tools import writer_training
from symphony_fl.sources.tools.survey import survey_tools
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.tools.formats import Turn
from symphony_fl.tools.toolkit import load_toolkit
from symphony_fl.training.plan import TrainRequest, plan_training
from symphony_fl.training.shared_task import plan_shared_task

LIBRARY = f"{library_tools.__file__}:Library"
RING = {"name": "ring", "description": "Ring the bell."}
SMALL = ("tasks.held_out=3", "learner.prompts=2", "learner.samples=2", "learner.supervised=3")


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    return save_chat_model(tmp_path_factory.mktemp("model"), "smollm2", says=[" ring your bell"])


def save_schemas(folder, content):
    (folder / "bell.json").write_text(json.dumps(content))
    return [str(folder / "bell.json")]


def build_learner(recipe, folder, shared=()):
    memory = recipe_memory(recipe, folder / "memory.sqlite")
    policy = recipe_policy(recipe)
    learner = recipe_learner(recipe, policy, 0, memory, dict(shared), start=policy.get())
    if memory is not None:
        memory.close()
    return learner


def propose(recipe, folder, shared=()):
    learner = build_learner(recipe, folder, shared)
    return learner.proposer.propose(learner.gradient, 1, Meter())


def test_a_plan_divides_the_tools_and_calls_none(model, monkeypatch):
    monkeypatch.delattr(Trials, "call")
    recipe = plan_episodes(model, [], agents=4, tools=[LIBRARY])
    parts = [one.own_tools for one in build_row_skill(recipe, recipe.tasks.rows[0]).list_parts()]
    assert sorted(map(len, parts)) == [1, 1, 2, 2]
    assert len(set().union(*parts)) == 6


def test_one_owner_trains_one_learner_from_the_starter_without_sampling(model, tmp_path):
    def plan(*overrides):
        rows = {"tools": save_schemas(tmp_path, RING)}
        return plan_training(TrainRequest([], model, rows=rows, overrides=overrides), lambda line: None)

    recipe = plan()
    rows = recipe.tasks.rows[0]
    assert (recipe.agents, recipe.learner.prompts, rows.warm_start_tools, rows.checks) == (
        1,
        0,
        "starter",
        True,
    )
    assert plan("strategy=fedavg").agents == 4
    assert plan("reward.weight=0.5").learner.prompts == plan("learner.samples=6").learner.prompts == 4


def test_an_agent_offers_only_its_own_tools(model, tmp_path):
    tools = save_schemas(tmp_path, [{"name": f"{verb}_bell"} for verb in ("ring", "mute", "hang", "tune")])
    recipe = plan_episodes(model, [], "tasks.rows.writer=", "tasks.held_out=2", agents=2, tools=tools)
    own = build_row_skill(recipe, recipe.tasks.rows[0]).own_tools
    tasks, _ = propose(recipe, tmp_path)
    assert {tool["name"] for task in tasks for tool in task.example.offered} == set(own)
    assert {task.example.kind for task in tasks} == {*own, "no tool"}


def test_a_first_round_covers_the_tools_evenly(model, tmp_path):
    tools = save_schemas(tmp_path, [{"name": f"ring_{name}"} for name in "bcdefghj"])
    (test := tmp_path / "test.csv").write_text("request,tool\nChime!,ring_b\n")
    recipe = plan_episodes(
        model,
        [],
        "tasks.rows.writer=",
        "learner.supervised=18",
        "learner.steps=2",
        "selfplay.unserved=0.1",
        tools=tools,
        test=str(test),
    )
    counts = Counter(task.example.kind for task in propose(recipe, tmp_path)[0])
    assert 2 <= counts.pop("no tool") <= 6
    assert len(counts) == 8 and 4 <= min(counts.values()) <= max(counts.values()) <= 6


def test_only_the_choice_of_a_failing_tool_is_taught(model, tmp_path, caplog):
    code = 'DISPOSABLE = True\ndef ring():\n    "Ring."\ndef query(sql: str):\n    "Ask."\n    raise KeyError(sql)'
    (tmp_path / "own.py").write_text(code)
    (test := tmp_path / "test.csv").write_text("request,tool\nChime!,ring\n")
    recipe = plan_episodes(
        model, [], "tasks.rows.writer=", "learner.steps=1", tools=[str(tmp_path / "own.py")], test=str(test)
    )
    examples = [task.example for task in propose(recipe, tmp_path)[0] if task.example.tool]
    assert {(one.tool, one.dialogue.is_choice) for one in examples} == {("ring", False), ("query", True)}
    assert "no sampled call of query succeeded" in caplog.text


def test_the_shared_reward_moves_dialogues_to_a_weak_tool(model, tmp_path):
    options = "tasks.rows.partition=none", "tasks.rows.writer=", *SMALL[:3]
    recipe = plan_episodes(model, [], *options, agents=2, tools=[LIBRARY])
    levels = {kind: level for level, kind in enumerate(recipe.tasks.rows[0].kinds, 1)}
    shared = {f"0.{level}": float(kind != "set_door") for kind, level in levels.items()}
    even, steered = (
        [task.difficulty for task in propose(recipe, tmp_path, one)[0]].count(levels["set_door"])
        for one in ({}, shared)
    )
    assert steered > 2 * even > 0


def test_a_weak_tool_gets_more_dialogues_after_a_resume(model, tmp_path):
    tools = save_schemas(tmp_path, [RING, {"name": "mute"}])
    recipe = plan_episodes(
        model, [], "tasks.rows.writer=", "tasks.held_out=2", "learner.prompts=0", tools=tools
    )
    learner = build_learner(recipe, tmp_path)
    taught = learner.improve(1, 1).taught
    assert learner.proposer.weakness.counts[1].sum() == sum(bool(task.example.tool) for task, _ in taught) > 0
    learner.proposer.weakness.record_round([("ring", 1.0), ("mute", 0.0)] * 500)
    resumed = build_learner(recipe, tmp_path)
    resumed.load_state(learner.state())
    counts = Counter(task.example.tool for task in resumed.proposer.propose(resumed.gradient, 2, Meter())[0])
    assert counts["mute"] > 2 * counts["ring"] > 0


@pytest.mark.parametrize(("writer", "is_written"), [("self", True), ("", False), ("{}", True)])
def test_each_writer_fills_the_round_repeatably(model, tmp_path, writer, is_written):
    (test := tmp_path / "test.csv").write_text("request,tool\nChime!,ring\n")
    option = f"tasks.rows.writer={writer.format(model)}"
    recipe = plan_episodes(model, [], option, tools=save_schemas(tmp_path, [RING]), test=str(test))
    tasks, _ = propose(recipe, tmp_path)
    assert len(tasks) == recipe.learner.steps * recipe.learner.supervised
    assert ("ring your bell" in [task.prompt for task in tasks]) is is_written
    assert propose(recipe, tmp_path)[0] == tasks


def test_a_test_request_is_not_trained_on(model, tmp_path):
    (test := tmp_path / "test.csv").write_text("request,tool\nRing your bell!,ring\n")
    recipe = plan_episodes(model, [], tools=save_schemas(tmp_path, [RING]), test=str(test))
    assert {task.prompt for task in propose(recipe, tmp_path)[0] if task.example.kind == "ring"} == {"ring"}


def test_a_trained_writer_is_part_of_the_learners_state(model, tmp_path, monkeypatch):
    monkeypatch.setattr(
        writer_training, "group_advantages", lambda rewards: rewards * 0 + 1
    )  # its words never vary
    options = "selfplay.weight=1", "tasks.held_out=2", "learner.supervised=3"
    recipe = plan_episodes(model, [], *options, tools=save_schemas(tmp_path, RING))
    learner = build_learner(recipe, tmp_path)
    solver = learner.gradient.policy.get()
    learner.proposer.propose(learner.gradient, 1, meter := Meter())
    np.testing.assert_array_equal(learner.gradient.policy.get(), solver)
    assert 1 <= meter.report(1).figures["proposals/reward"] <= 2
    resumed = build_learner(recipe, tmp_path)
    resumed.load_state(learner.state())
    assert resumed.proposer.trainer.state["step"] == 1
    assert resumed.state().keys() == learner.state().keys() >= {"exp_avg", "writer_adapter"}


def test_examples_fill_half_of_a_step_and_seed_values(model, tmp_path):
    lines = [f'Pull rope {n}.,ring,"{{""bell"": ""Tenor""}}"' for n in range(20)]
    (examples := tmp_path / "own.csv").write_text("\n".join(["request,tool,arguments", *lines]))
    (test := tmp_path / "test.csv").write_text(f"request,tool,arguments\n{lines[3]}\n")
    schema = {"type": "object", "properties": {"bell": {"type": "string"}}, "required": ["bell"]}
    rows = {
        "tools": save_schemas(tmp_path, RING | {"parameters": schema}),
        "questions": str(examples),
        "test": str(test),
    }
    recipe = plan_episodes(model, [], "tasks.rows.writer=", "selfplay.incomplete=0", **rows)
    prompts = [task.prompt for task in propose(recipe, tmp_path)[0]]
    assert sum(one.startswith("Pull rope") for one in prompts) >= len(prompts) / 2
    assert "ring bell Tenor" in prompts and "Pull rope 3." not in prompts


@pytest.mark.parametrize(
    ("row", "problem"),
    [
        (
            {"request": "Add some.", "tool": "add_chairs", "arguments": {"count": "some"}},
            "'count': 'some' is not of",
        ),
        ({"request": "Add some.", "tool": "add_chairs", "arguments": {}}, "'count' is a required"),
        ({"request": "Go.", "tool": "fly", "arguments": {}}, "calls 'fly'"),
    ],
)
def test_an_example_that_cannot_be_taught_is_named(model, tmp_path, row, problem):
    (file := tmp_path / "own.jsonl").write_text(json.dumps(row))
    with pytest.raises(RecipeError, match=f"own.jsonl, row 1: (add_chairs: )?{problem}"):
        preflight(plan_episodes(model, [], tools=[LIBRARY], questions=str(file)), print, local=True)


def test_a_members_examples_stay_on_its_device(model, tmp_path):
    (file := tmp_path / "own.csv").write_text("request,tool\nChime!,ring\n")
    request = TrainRequest([], model, 2, rows={"tools": save_schemas(tmp_path, RING), "questions": str(file)})
    recipe, bindings = plan_shared_task(request, print)
    assert "own.csv" not in recipe.to_json()
    assert bindings.apply(recipe.tasks.rows[0]).questions == str(file)


def test_a_preview_can_be_edited_and_trained_on_alone(model, tmp_path, capsys):
    file = tmp_path / "tasks.jsonl"
    options = ["tasks.rows.warm_start=0", "selfplay.bootstrap=0", "tasks.rows.writer="]
    command = ["train", "--tools", LIBRARY, "--model", model, *options, "--preview", str(file)]
    assert main(command) == 0
    file.write_text(edited := file.read_text().replace('"content": "lend ', '"content": "borrow '))
    assert main(command) != 0 and file.read_text() == edited
    recipe = plan_episodes(
        model, [], "selfplay.fraction=0", "tasks.held_out=2", tools=[LIBRARY], questions=str(file)
    )
    skill = build_row_skill(recipe, recipe.tasks.rows[0])
    saved = [json.loads(line) for line in edited.splitlines()]
    assert [[one.text for one in row.messages if one.role == "user"] for row in skill.load_examples()] == [
        [one["content"] for one in row["messages"] if one["role"] == "user"] for row in saved
    ]
    assert any(one.unlearned - {0} for one in skill.load_examples())  # the writer's questions
    prompts = [task.prompt for task in propose(recipe, tmp_path)[0]]
    assert any(one.startswith("borrow ") for one in prompts) and not any(
        one.startswith("lend ") for one in prompts
    )


def test_a_run_from_an_earlier_one_writes_other_dialogues(model, tmp_path):
    options = "tasks.rows.writer=", "tasks.held_out=2"
    first = plan_episodes(model, [], *options, tools=[LIBRARY])
    recipe_policy(first).save(tmp_path / "adapter")
    later = plan_episodes(model, [], *options, f"adapter.start={tmp_path / 'adapter'}", tools=[LIBRARY])
    assert propose(later, tmp_path)[0] != propose(first, tmp_path)[0]


@pytest.mark.parametrize(
    ("options", "weight"), [((), 1), (("learner.supervised=0",), 1), (("learner.prompts=4",), 4)]
)
def test_targets_weigh_more_only_beside_sampled_groups(model, tmp_path, options, weight):
    recipe = plan_episodes(model, [], *options, tools=save_schemas(tmp_path, RING))
    assert recipe.learner.supervised_weight == weight


def test_episodes_are_judged_on_calling_asking_and_stopping(model, tmp_path):
    recipe = plan_episodes(model, [], *SMALL, "tasks.rows.writer=", tools=[LIBRARY])
    policy = build_learner(recipe, tmp_path).gradient.policy
    skill = get_skill(recipe.tasks.skills[0])
    rng = random.Random(0)
    written = skill.compose_dialogues(skill.load_writer(policy), ["lend"] * 60 + ["remove_chairs"] * 20, rng)
    tasks = [skill.build_task(one, list(skill.select_own().values()), rng) for one in written]
    failed = next(task for task in tasks if task.example.must_stop and "find_book" in task.answer)
    asked = next(task for task in tasks if task.example.kind == "missing value")
    search = call("find_book", **find_calls(failed.answer)[0]["arguments"])
    scripts = [
        [search, Turn("It is missing.")],
        [search, call("lend", book_id=12345, days=2)],
        [Turn("How many?")],
        [call("remove_chairs", count=2)],
    ]
    chosen = [failed, failed, asked, asked]
    assert skill.score(chosen, play_scripts(recipe, chosen, scripts).texts)[1] == [1, 0, 1, 0]


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("request,tool\nHi,\nGo,rung\n", "row 3: calls 'rung'"),
        ('request,tool,arguments\nGo,ring,"{""x"": 1}"\n', "no argument 'x'"),
        ("request,wish\nGo,ring\n", "needs the columns"),
    ],
)
def test_bad_test_rows_are_named(model, tmp_path, text, problem):
    (test := tmp_path / "test.csv").write_text(text)
    with pytest.raises(RecipeError, match=problem):
        plan_episodes(model, [], tools=save_schemas(tmp_path, {"tools": [RING]}), test=str(test))


def test_a_bad_schema_is_named(model, tmp_path):
    with pytest.raises(RecipeError, match="item 2: must be an object"):
        plan_episodes(model, [], tools=save_schemas(tmp_path, [RING, "ring"]))


def test_a_member_needs_only_its_tools(model):
    lines = []
    recipe, bindings = plan_shared_task(TrainRequest([], model, 2, rows={"tools": [LIBRARY]}), lines.append)
    assert "A WRITTEN REQUEST" in "".join(lines)
    Allowed(models=(model,), bindings=bindings).check(recipe)
    assert bindings.tools == {"library_tools": [LIBRARY]}
    assert "Emma" not in recipe.model_dump_json()
    assert recipe.tasks.rows[0].cells == "invented"


def test_real_values_need_a_members_consent(model):
    request = TrainRequest([], model, 2, rows={"tools": [LIBRARY]}, overrides=["tasks.rows.cells=real"])
    recipe, bindings = plan_shared_task(request, print)
    with pytest.raises(RecipeError, match="--real-cells"):
        Allowed(models=(model,), bindings=bindings).check(recipe)


@pytest.mark.integration
def test_the_example_home_is_surveyed_within_its_permissions(tmp_path):
    settings = json.loads((ROOT / "examples/home/mcp.json").read_text())
    settings["mcpServers"]["home"] |= {
        "command": sys.executable,
        "cwd": str(ROOT / "examples/home"),
        "tools": ["switch_*"],
        "allow": ["list_targets", "switch_fans"],
    }
    load = partial(load_toolkit, "", tuple(save_schemas(tmp_path, settings)))
    survey = survey_tools(Trials(load, 30))
    load().close()
    assert {"Kitchen", "Ceiling Fan", "TV"} & set(survey.values["switch_fans", "target"]) == {
        "Kitchen",
        "Ceiling Fan",
    }
    assert "Kitchen" in survey.values["switch_lights", "target"]
    assert {tool for tool, _ in survey.revealed} == {"switch_fans"}


@pytest.mark.integration
def test_a_run_reports_its_requests_and_exports(model, tmp_path):
    tools = save_schemas(tmp_path, [{"type": "function", "function": RING}])
    options = *SMALL, "rounds=2", "tracking.plots=false", f"tracking.uri={empty_store(tmp_path)}"
    result = play(plan_episodes(model, [], *options, agents=2, tools=tools), run := tmp_path / "run")
    assert "own requests" in result["scope"]
    assert "ring" in result["fields"]
    assert result["fields_before"] == {"ring": 0.0}
    assert main(["report", "--run", str(run)]) == 0
    page = (run / "report.html").read_text()
    assert all(
        text in page for text in ("Proposals by round", "Success by tool", "ring your bell", "own requests")
    )
    network = LocalNetwork(FinishedRun(run))
    written = network.write_tasks(network.run.agents[0].did, held_out_tasks(network.run.recipe))
    assert ["ring" in task.answer for task in written] == [True] * 3
    for number, text in enumerate(("request,tool\nHello,ring\n", "text\nHello\n")):
        (inputs := tmp_path / "inputs.csv").write_text(text)
        answers = tmp_path / f"answers{number}.csv"
        assert main(["predict", str(inputs), "--run", str(run), "--to", str(answers)]) == 0
        assert "ring your bell" in answers.read_text()
    assert main(["export", "--run", str(run), "--to", str(tmp_path / "export")]) == 0
    assert sf.load(tmp_path / "export", tools=tools)("Hello").completion == "reply: ring your bell"
