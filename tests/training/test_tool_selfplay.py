"""Training on tools alone."""

import json
import random
import sys
from collections import Counter
from functools import partial

import library_tools
import numpy as np
import pytest
import torch
from chat_models import save_chat_model
from empty_store import empty_store
from episodes import call, plan_episodes, play_scripts
from in_this_process import play
from transformers import AutoModelForCausalLM

import symphony_fl as sf
from scripts.measure import ROOT
from symphony_fl.build.components import build_row_skill, held_out_tasks
from symphony_fl.build.learners import recipe_learner, recipe_memory, recipe_policy
from symphony_fl.cli.main import main
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.recipe import RecipeError
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.demonstrations import encode_demonstrations
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.serving.local_network import LocalNetwork
from symphony_fl.sources.tools.drafts import Draft
from symphony_fl.sources.tools.proposer import TRAINED_GROUPS, Proposal, compute_rewards
from symphony_fl.sources.tools.results import is_failure
from symphony_fl.sources.tools.survey import survey_tools
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.sources.tools.values import Detail
from symphony_fl.sources.tools.writing import write_requests
from symphony_fl.tools.formats import OPEN, Turn
from symphony_fl.tools.toolkit import load_toolkit
from symphony_fl.training.plan import TrainRequest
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
    learner = recipe_learner(recipe, recipe_policy(recipe), 0, memory, dict(shared))
    if memory is not None:
        memory.close()
    return learner


def propose(recipe, folder):
    learner = build_learner(recipe, folder)
    return learner.proposer.propose(learner.gradient, 1, Meter())


def test_a_plan_divides_the_tools_and_calls_none(model, monkeypatch):
    monkeypatch.delattr(Trials, "call")
    recipe = plan_episodes(model, [], agents=4, tools=[LIBRARY])
    halves = [set(one.own_tools) for one in build_row_skill(recipe, recipe.tasks.rows[0]).list_parts()]
    assert list(map(len, halves)) == [3] * 4
    assert halves[0].isdisjoint(halves[1]) and halves[2].isdisjoint(halves[3])


def test_an_agent_sees_only_the_names_of_other_tools(model, tmp_path):
    tools = [
        {"name": f"{verb}_bell", "description": f"{verb} the bell now."}
        for verb in ("ring", "mute", "hang", "tune")
    ]
    (test := tmp_path / "test.csv").write_text("request,tool\nChime!,ring_bell\n")
    recipe = plan_episodes(
        model, [], "tasks.rows.writer=", agents=2, tools=save_schemas(tmp_path, tools), test=str(test)
    )
    own = build_row_skill(recipe, recipe.tasks.rows[0]).own_tools
    tasks, _ = propose(recipe, tmp_path)
    decoys = [tool for tool in tasks[0].example.offered if tool["name"] not in own]
    assert len(decoys) == 2
    assert "now" not in str(decoys)
    assert {task.example.draft.tool for task in tasks} == {*own, *(tool["name"] for tool in decoys), ""}
    learner = build_learner(recipe, tmp_path)
    for step in (0, 1):  # a decoy cannot be run, so it is only a target
        sampled, _ = learner.compose_step(tasks[step::2], 1, step)
        assert {task.example.draft.tool for task in sampled} <= {*own, ""}


def test_a_first_round_covers_the_tools_evenly(model, tmp_path):
    tools = save_schemas(tmp_path, [{"name": f"ring_{name}"} for name in "bcdefghj"])
    (test := tmp_path / "test.csv").write_text("request,tool\nChime!,ring_b\n")
    recipe = plan_episodes(
        model, [], "tasks.rows.writer=", "selfplay.incomplete=0", tools=tools, test=str(test)
    )
    counts = Counter(task.example.draft.tool for task in propose(recipe, tmp_path)[0])
    assert len(counts) == 9  # with the requests for no tool
    assert 4 <= min(counts.values()) <= max(counts.values()) <= 7


def test_the_shared_reward_moves_requests_to_a_weak_tool(model, tmp_path):
    recipe = plan_episodes(model, [], "tasks.rows.partition=none", agents=2, tools=[LIBRARY])
    shared = {f"0.{level}": float(kind != "lend") for level, kind in enumerate(recipe.tasks.rows[0].kinds, 1)}
    even, steered = (
        Counter(
            task.prompt for task in build_learner(recipe, tmp_path, one).proposer.sampler.sample(200, 1, 0)
        )
        for one in ({}, shared)
    )
    assert steered["lend"] > 3 * even["lend"] > 0


@pytest.mark.parametrize(
    ("options", "is_written", "is_trained"),
    [
        ((), True, True),
        (("selfplay.weight=0",), True, False),
        (("tasks.rows.writer=",), False, False),
        (("tasks.rows.writer={}",), True, False),
        (("learner.prompts=0",), True, False),
    ],
)
def test_each_writer_fills_the_round_repeatably(model, tmp_path, options, is_written, is_trained):
    (test := tmp_path / "test.csv").write_text("request,tool\nPlease ring your bell!,ring\n")
    options = [one.format(model) for one in options]
    recipe = plan_episodes(
        model, [], *options, agents=2, tools=save_schemas(tmp_path, [RING]), test=str(test)
    )
    tasks, drafts = propose(recipe, tmp_path)
    requests = [task.prompt.lower() for task in tasks]
    assert len(tasks) >= recipe.learner.supervised
    assert any("your" in one for one in requests) is is_written
    assert "please ring your bell" not in requests
    assert bool(drafts) is is_trained
    assert propose(recipe, tmp_path)[0] == tasks


def test_a_request_starts_with_a_value_only_if_it_is_required(model, tmp_path):
    policy = recipe_policy(plan_episodes(model, [], tools=save_schemas(tmp_path, [RING])))
    details = [Detail("place", "attic"), Detail("note", "late")]
    draft = Draft("ring", "ring", "Ring the bell", details, required={"place"})
    requests, _ = write_requests(policy, [draft] * 40, 1, 1.0, random.Random(0))
    starts = {one.partition(" ")[0] for one in requests}
    assert starts & {"attic", "late"} == {"attic"}


def test_the_proposer_gains_by_faithful_varied_and_sometimes_solved_requests():
    texts = ["ring", "chime", "toll", "toll", "peal"]
    draft = Draft("ring", "ring", "Ring")
    proposals = [Proposal(draft, text, "", Task("bell", text, "")) for text in texts]
    proposals[-1].fault = "ambiguous"
    rates = dict(zip((one.task for one in proposals), [0.5, 0, 1, 1, 0.5], strict=True))
    assert compute_rewards(proposals, rates) == [2, 1.5, 1, 1, 0]


def test_the_proposer_trains_on_a_bounded_number_of_groups(model, tmp_path, monkeypatch):
    monkeypatch.setattr(
        "symphony_fl.sources.tools.proposer.compute_rewards",
        lambda proposals, rates: list(map(float, range(len(proposals)))),
    )
    recipe = plan_episodes(model, [], "tasks.held_out=3", tools=save_schemas(tmp_path, RING))
    (score,) = propose(recipe, tmp_path)[1]
    groups = score({})[0].advantages.view(-1, recipe.selfplay.group)
    assert groups.any(dim=1).sum() == TRAINED_GROUPS < len(groups)


@pytest.mark.parametrize("weight", [0, 3])
def test_replies_are_held_near_the_base_model_after_their_first_word(tmp_path, weight):
    model = save_chat_model(tmp_path / "model", "smollm2")
    (test := tmp_path / "test.csv").write_text("request,tool\nChime!,ring\n")
    tools = save_schemas(tmp_path, RING | {"description": "Ring the bell. " * 30})
    options = "tasks.rows.writer=", f"selfplay.reply_kl={weight}"
    recipe = plan_episodes(model, [], *options, tools=tools, test=str(test))
    learner = build_learner(recipe, tmp_path)
    written = {task.example.draft.tool: task for task in propose(recipe, tmp_path)[0]}
    ring = written["ring"].example
    build = partial(get_skill("bell").build_task, draft=ring.draft, offered=ring.offered)
    tasks = [build("Ring.", has_reply=False), written[""], build("Ring it now.", has_reply=True)]
    policy = learner.gradient.policy
    policy.set(np.random.default_rng(0).normal(0, 0.2, len(policy.get())).astype(np.float32))

    loss = sum(learner.supervision.compute_losses(learner.gradient, tasks, Meter()))

    prompts = [learner.settings.form.prompt(policy.base, task) for task in tasks]
    untrained = AutoModelForCausalLM.from_pretrained(model)
    targets = []
    total = 0
    for prompt, ids, marks in encode_demonstrations(learner.gradient, prompts):
        inputs = torch.tensor([prompt + ids[:-1]])
        with torch.no_grad():
            base = untrained(inputs).logits[0, -len(ids) :].log_softmax(dim=1)
        own = policy.model(inputs).logits[0, -len(ids) :].log_softmax(dim=1)
        targets.append([token for token, mark in zip(ids, marks, strict=True) if mark == 1])
        total -= own[torch.tensor(marks) == 1, targets[-1]].sum()
        total += weight * (base.exp() * (base - own))[torch.tensor(marks) == OPEN].sum()
    expected = recipe.learner.supervised_weight * total / sum(map(len, targets))
    assert policy.base.tokenizer.batch_decode(targets)[1] == "I'm"
    torch.testing.assert_close(loss, expected)
    torch.testing.assert_close(*(torch.autograd.grad(one, policy.parameters()) for one in (loss, expected)))


def test_the_penalty_on_replies_needs_targets(model, tmp_path):
    options = "learner.supervised=0", "selfplay.reply_kl=2"
    with pytest.raises(RecipeError, match="reply_kl: has no effect"):
        plan_episodes(model, [], *options, tools=save_schemas(tmp_path, RING))


@pytest.mark.parametrize(
    ("options", "weight"), [((), 4), (("learner.supervised=0",), 1), (("learner.prompts=0",), 1)]
)
def test_targets_weigh_more_only_beside_sampled_groups(model, tmp_path, options, weight):
    recipe = plan_episodes(model, [], *options, tools=save_schemas(tmp_path, RING))
    assert recipe.learner.supervised_weight == weight


def test_an_action_after_a_failed_search_is_wrong(model, tmp_path):
    recipe = plan_episodes(model, [], *SMALL, "agents=1", tools=[LIBRARY])
    policy = build_learner(recipe, tmp_path).gradient.policy
    skill = get_skill(recipe.tasks.skills[0])
    drafter = skill.build_drafter(policy, skill.tool_names, random.Random(0))
    draft = next(one for one in map(drafter.draw, ["lend"] * 100) if one.reply)
    tasks = [skill.build_task("Lend it.", draft, list(drafter.signatures.values()), has_reply=False)] * 2
    search = call("find_book", **draft.chain.calls[0]["arguments"])
    scripts = [[search, Turn("It is missing.")], [search, call("lend", book_id=12345, days=2)]]
    texts = play_scripts(recipe, tasks, scripts).texts
    assert is_failure(texts[1].rpartition("result: ")[2])
    assert skill.score(tasks, texts)[1] == [1, 0]


def test_an_episode_stops_once_it_can_be_judged(model, tmp_path):
    recipe = plan_episodes(model, [], *SMALL, "selfplay.unserved=0", tools=save_schemas(tmp_path, RING))
    written = propose(recipe, tmp_path)[0][0].example
    skill = get_skill("bell")
    tasks = [
        skill.build_task("Ring.", written.draft, written.offered, has_reply=one)
        for one in (False, True, True)
    ]
    reply = Turn("It has rung loudly.")
    texts = play_scripts(
        recipe, tasks, [[call("ring"), reply]] * 2 + [[call("ring"), call("ring"), reply]]
    ).texts
    assert texts[:2] == ["call: ring()\nresult: ok", "call: ring()\nresult: ok\nreply: It has run [cut]"]
    assert skill.score(tasks, texts)[1] == [1, 1, 0]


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
    assert {"Kitchen", "Ceiling Fan", "TV"} & set(survey.origins["switch_fans", "target"]) == {
        "Kitchen",
        "Ceiling Fan",
    }
    assert "Kitchen" in survey.origins["switch_lights", "target"]
    assert {tool for tool, _ in survey.revealed} == {"switch_fans"}


@pytest.mark.integration
def test_a_run_reports_its_requests_and_exports(model, tmp_path, caplog):
    tools = save_schemas(tmp_path, [{"type": "function", "function": RING}])
    options = *SMALL, "rounds=2", "tracking.plots=false", f"tracking.uri={empty_store(tmp_path)}"
    result = play(plan_episodes(model, [], *options, agents=2, tools=tools), run := tmp_path / "run")
    assert "own requests" in result["scope"]
    assert "ring" in result["fields"]
    assert result["fields_before"] == {"ring": 0.0}
    assert "a program worded" in caplog.text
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
