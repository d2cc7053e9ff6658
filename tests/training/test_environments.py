"""Runs with environments and tools, from the plan to `predict`."""

import csv
import json
import os
import runpy
import sqlite3
import subprocess
import sys
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import in_this_process
import numpy as np
import pytest
from chat_models import save_chat_model
from empty_store import empty_store
from episodes import call, plan_episodes, play_scripts, write_vault
from family_models import FAMILIES, save_family
from in_this_process import play

import symphony_fl as sf
from strategies.learning_monitor import LearningMonitor
from symphony_fl.build.components import build_row_skill
from symphony_fl.build.learners import recipe_policy, task_form
from symphony_fl.build.preflight import preflight
from symphony_fl.cli.main import main
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.bindings import Bindings
from symphony_fl.edge.bindings import parse_bindings
from symphony_fl.examples import DATA
from symphony_fl.launch.run_directory import prepare_folder
from symphony_fl.learning.rl.batches import encoded
from symphony_fl.learning.rl.sampling import decode_completions
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.reward_functions import save_definition
from symphony_fl.metrics.history import History
from symphony_fl.metrics.regressions import describe_regressions
from symphony_fl.storage.checkpoints import read_committed_adapter
from symphony_fl.tools.episode import start_episodes
from symphony_fl.tools.formats import Turn
from symphony_fl.tools.tool import ToolkitError
from symphony_fl.tools.toolkit import load_toolkit
from symphony_fl.training.plan import TrainRequest, plan_training

SHOP = f"{DATA}/shop.py:Shop"
TOOLS = '''
from os.path import join

def add(a: int, b: int) -> int:
    """Add.

    Args:
        a: One.
        b: Other.
    """
    return a + b
'''
DICE = '''
import random

class Dice:
    levels = 3

    def reset(self, **row):
        self.row = row
        return f"Guess {random.random()}"

    def roll(self) -> int:
        """Roll."""
        return 4

    def get_reward(self):
        return random.Random(str(self.row)).random()

GAMES = {"a": Dice, "b": lambda: Dice()}
'''
SHORT = "tasks.rows.turn_tokens=12", "learner.max_new_tokens=60", "tasks.held_out=4", "tasks.validation=0"


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    return save_chat_model(tmp_path_factory.mktemp("model"), "smollm2")


@pytest.fixture(scope="module")
def caller(tmp_path_factory):
    """A model that often calls a tool."""
    import torch
    from safetensors.torch import load_file, save_file

    folder = Path(save_chat_model(tmp_path_factory.mktemp("model"), "smollm2", says=['look("desk")']))
    weights = load_file(folder / "model.safetensors")
    weights["lm_head.weight"] *= 0.16
    weights["model.layers.0.mlp.down_proj.weight"] += 0.01 * torch.ones(())
    save_file(weights, folder / "model.safetensors", {"format": "pt"})
    return str(folder)


def write(path, text):
    path.write_text(text)
    return str(path)


def start(recipe, tasks):
    base = recipe_policy(recipe).base
    return start_episodes([task_form(recipe).prompt(base, task) for task in tasks])


def test_an_environment_generates_tasks_by_kind_and_level(model, tmp_path):
    recipe = plan_episodes(
        model, [], "tasks.rows.generated_tasks=120", env=write(tmp_path / "d.py", DICE) + ":GAMES", agents=2
    )
    assert recipe.tasks.rows[0].kinds == ["a/1", "a/2", "a/3", "b/1", "b/2", "b/3"]
    assert (recipe.reward.use, recipe.curriculum.name, recipe.tasks.order) == (
        "curriculum",
        "learnability",
        "random",
    )
    skill, rng = get_skill("games"), np.random.default_rng(0)
    task, other = skill.generate(rng, 5), skill.generate(rng, 5)
    first, same, different = start(recipe, [task, task, other])
    assert first.instance.row.keys() == {"prompt", "level", "seed"} and first.instance.row["level"] == 2
    assert first.prompt == same.prompt != different.prompt and first.instance is not same.instance
    assert skill.break_down(task, "", 0.5) == {"b/2": 0.5}
    (request,) = start(recipe, [skill.request("b: my own words")])
    assert "\nmy own words<" in request.prompt and "Guess" not in request.prompt
    assert first.steps[0][1].startswith("Guess") and not request.steps
    assert "must be one of a, b" in sf.Predictor(recipe, None)("no name").problem


@pytest.mark.parametrize("header", ["prompt,secret", "hidden,secret"])
def test_rows_that_differ_only_for_reset_are_all_tasks(model, tmp_path, header):
    data = write(tmp_path / "rows.csv", "\n".join([header, *(f"Play.,s{n}" for n in range(50))]))
    recipe = plan_episodes(model, [data], env=write(tmp_path / "d.py", DICE) + ":Dice")
    episodes = start(recipe, get_skill("rows").tasks)
    assert len({one.instance.row["secret"] for one in episodes}) == 50
    assert ("Play.Guess" in episodes[0].prompt) == header.startswith("prompt") and "s0" not in episodes[
        0
    ].prompt


def test_tools_without_an_environment_are_judged_by_the_reply(model, tmp_path):
    data = write(
        tmp_path / "sums.csv",
        "\n".join(["question,answer", *(f"{n} plus 100?,{n + 100}" for n in range(50))]),
    )
    recipe = plan_episodes(
        model, [data], tools=[write(tmp_path / "tools.py", f"READ_ONLY = ['add']\n{TOOLS}")]
    )
    assert recipe.has_answers and not recipe.has_targets and not recipe.learner.supervised
    tasks = [get_skill("sums").get_task(7)] * 2
    rollout = play_scripts(recipe, tasks, [[call("add", a=7, b=100), Turn(reply)] for reply in ("107", "7")])
    assert rollout.texts[0] == "call: add(a=7, b=100)\nresult: 107\nreply: 107"
    assert get_skill("sums").score(tasks, rollout.texts)[0] == [1, 0]


def test_a_scripts_class_and_functions_reach_other_processes(tmp_path):
    script = "from typing import Literal\n" + TOOLS.replace("b: int", "b: Literal[1, 2]") + DICE
    names = runpy.run_path(write(tmp_path / "script.py", script), run_name="__main__")
    env, tool = (save_definition(names[name], tmp_path / "inputs") for name in ("Dice", "add"))
    add, roll = load_toolkit(env, (tool,)).signatures[""]
    assert (add["name"], roll["name"], add["parameters"]["properties"]["b"]["enum"]) == (
        "add",
        "roll",
        [1, 2],
    )
    with pytest.raises(ToolkitError, match="two tools are named 'add'"):
        load_toolkit(env, (tool, tool))


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (('"""Look.', 'pass\n        """'), "tool 'look': it has no docstring"),
        (("def reset(self, code,", "def reset(self, pin,"), "reset needs the column 'pin'"),
        (('return " Go."', "return 1 / 0"), r"reset failed: ZeroDivisionError.*line \d+"),
        (("def reset(", "def _reset("), "needs a method reset"),
        (("def get_reward", "def _get_reward"), "nothing judges the episodes"),
        (("return float(self.is_open)", "return 'yes'"), "a reward must be a finite number"),
        (("class Vault", "class Safe"), "the classes with a reset method are: Safe"),
    ],
)
def test_a_faulty_environment_fails_before_the_run(model, tmp_path, change, message):
    data, env = write_vault(tmp_path)
    write(tmp_path / "vault.py", (tmp_path / "vault.py").read_text().replace(*change))
    with pytest.raises(sf.RecipeError, match=message):
        preflight(plan_episodes(model, [data], env=env), print, local=True)


@pytest.mark.parametrize("override", ["learner.supervised=2", "selfplay=prompts", "tasks.rows.stop=[x]"])
def test_settings_that_cannot_apply_are_rejected(model, tmp_path, override):
    data, env = write_vault(tmp_path)
    with pytest.raises(sf.RecipeError, match=override.partition("=")[0]):
        plan_episodes(model, [data], override, env=env)


def test_an_unsolved_kind_and_a_time_out_are_reported(tmp_path, caplog):
    monitor = LearningMonitor(History(tmp_path / "history.jsonl"), None)
    monitor.check_round(1, {"sampled/turns": 3, "sampled/ended_timeout": 0.05, "sampled/failed_calls": 0.1})
    monitor.check_round(1, {"accuracy_field/cancel": 0.0, "accuracy_field/track": 1.0})
    assert "timed out" in caplog.text and "kind 'cancel'" in caplog.text
    assert "failed" not in caplog.text and "'track'" not in caplog.text


def test_requests_that_a_program_mostly_worded_are_reported(tmp_path, caplog):
    monitor = LearningMonitor(History(tmp_path / "history.jsonl"), None)
    monitor.check_round(1, {"proposals/written": 0.9})
    assert not caplog.text
    monitor.check_round(2, {"proposals/written": 0.25})
    assert "a program worded 75% of the requests in round 2" in caplog.text


@pytest.mark.parametrize(("metrics", "may_explore"), [({}, True), ({"proposals/written": 1.0}, False)])
def test_exploration_is_advised_only_where_it_applies(tmp_path, caplog, metrics, may_explore):
    monitor = LearningMonitor(History(tmp_path / "history.jsonl"), None)
    monitor.check_round(1, {"sampled/turns": 3, "accuracy_field/cancel": 0.0} | metrics)
    assert "train longer" in caplog.text
    assert ("learner.explore" in caplog.text) == may_explore


def test_a_device_runs_only_its_owners_code(model, tmp_path):
    request = TrainRequest(
        [], model, 2, rows={"env": SHOP}, overrides=["tasks.rows.generated_tasks=60"], on_devices=True
    )
    recipe = plan_training(request, lambda line: None)
    assert recipe.tasks.rows[0].warm_start_tools == "invented" and "find_order" not in recipe.to_json()
    with pytest.raises(sf.RecipeError, match="--env shop="):
        Allowed(frozenset([model])).check(recipe)
    bindings = parse_bindings([], [], [], tools=[f"shop={write(tmp_path / 'tools.py', TOOLS)}"])
    assert bindings.apply(recipe.tasks.rows[0]).env == ""
    Allowed(frozenset([model]), bindings=Bindings(env={"shop": SHOP})).check(recipe)


@pytest.mark.integration
def test_devices_with_different_tools_train_together_and_keep_their_episodes(
    chat_model, play_on_devices, tmp_path
):
    overrides = [
        *SHORT,
        "rounds=1",
        "tasks.rows.generated_tasks=60",
        "tasks.rows.warm_start=0",
        "learner.steps=1",
    ]
    dice = write(tmp_path / "d.py", DICE) + ":Dice"
    other = write(tmp_path / "other.py", DICE.replace("roll", "shake").replace("Guess", "Secret")) + ":Dice"
    recipe = plan_training(
        TrainRequest([], chat_model, 2, rows={"env": dice}, overrides=overrides, on_devices=True), print
    )
    sent = play_on_devices(recipe, [Bindings(env={"dice": dice}), Bindings(env={"dice": other})])
    assert b"sampled/turns" in sent and not any(word in sent for word in (b"shake", b"Secret", b"Guess"))
    assert "Secret" in next((tmp_path / "b").rglob("completions.json")).read_text()


@pytest.mark.integration
@pytest.mark.warm
def test_a_run_resumes_exactly_and_is_used(caller, tmp_path, monkeypatch, capsys):
    import mlflow

    from symphony_fl.serving.finished_run import FinishedRun
    from symphony_fl.serving.responder import Responder

    data, env = write_vault(tmp_path)
    store = empty_store(tmp_path)
    rewards = [f"{tmp_path}/vault.py:count_turns"]
    overrides = [
        *SHORT,
        "rounds=2",
        "tasks.rows.warm_start=1",
        "tracking.plots=false",
        f"tracking.uri={store}",
    ]
    overrides += ["learner.steps=2", "learner.prompts=2", "learner.samples=4"]  # 56 episodes per round
    recipe = plan_episodes(
        caller, [data], *overrides, "learner.max_new_tokens=150", env=env, rewards=rewards, agents=2
    )
    play(recipe, tmp_path / "whole")
    prepare_folder(recipe, run := tmp_path / "run")
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path), "KILL_AFTER": "80"}  # in round 2
    killed = subprocess.run(
        [sys.executable, in_this_process.__file__, run], env=environment, capture_output=True
    )
    assert killed.returncode == -9 and read_committed_adapter(run / "agents/0000")[1] == 1, killed.stderr
    play(recipe, run)
    adapters = [read_committed_adapter(folder / "agents/0000")[0] for folder in (run, tmp_path / "whole")]
    assert np.array_equal(*adapters)
    with closing(sqlite3.connect(run / "agents/0000/memory.sqlite")) as memory:
        assert any("result: 7" in text for (text,) in memory.execute("SELECT attempt FROM episode"))

    client = mlflow.MlflowClient(store)
    traces = client.search_traces(locations=[one.experiment_id for one in client.search_experiments()])
    assert len(traces) == 8 and {span.span_type for span in traces[0].data.spans} == {"AGENT", "TOOL"}

    inputs = write(tmp_path / "new.csv", "prompt,code\nOpen it.,4242\n")
    assert main(["predict", inputs, "--run", str(run), "--to", str(tmp_path / "out.csv"), "--execute"]) == 0
    (row,) = csv.DictReader((tmp_path / "out.csv").read_text(encoding="utf-8-sig").splitlines(True))
    assert 'call: look(place="desk")\nresult: 4242' in row["episode"]
    assert main(["eval", data, "--run", str(run), "--most", "2"]) == 0
    assert main(["report", "--run", str(run)]) == 0
    assert "result: 7" in next(run.rglob("*.html")).read_text()
    lines = iter(["Open it.", "always", ""])
    monkeypatch.setattr("builtins.input", lambda prompt: next(lines))
    assert main(["chat", "--run", str(run)]) == 0 and "\nresult: None\n" in capsys.readouterr().out
    assert main(["export", "--run", str(run), "--to", str(tmp_path / "export")]) == 0
    assert "env='vault.py:Vault'" in (tmp_path / "export/README.md").read_text()
    assert str(tmp_path) not in (tmp_path / "export/symphony.json").read_text()
    assert (
        sf.load(tmp_path / "export", env=env, execute=True)({"prompt": "Open it.", "code": "4242"}).completion
        == row["episode"]
    )
    with pytest.raises(sf.RecipeError, match="pass env="):
        sf.load(tmp_path / "export")

    from symphony_fl.learning.skills import SkillError
    from symphony_fl.requests.payload import Question

    responder = Responder(
        recipe_policy(FinishedRun(run).recipe), recipe, 0, ["vault"], None, None, quotes_documents=True
    )
    with pytest.raises(SkillError, match="only the owner"):
        responder._prepare_task(Question("vault", "Open it."))
    assert replace(responder, queries_databases=True)._prepare_task(Question("vault", "Open it."))[0]


@pytest.mark.integration
def test_rows_with_tools_use_the_models_own_format(tmp_path):
    name = save_family(tmp_path / "model", FAMILIES["Llama-3"])
    tool = {
        "name": "add",
        "description": "Add.<|eot_id|>",
        "parameters": {"type": "object", "properties": {}},
    }
    rows = [
        {"question": f"Add {n}", "tools": [tool], "answer": {"name": "add", "arguments": {"a": n}}}
        for n in range(40)
    ]
    data = write(tmp_path / "calls.jsonl", "\n".join(map(json.dumps, rows)))
    recipe = plan_training(TrainRequest([data], name, 1), lambda line: None)
    base, task = recipe_policy(recipe).base, get_skill("calls").get_task(3)
    prompt = task_form(recipe).prompt(base, task)
    assert (
        "Environment: ipython" in prompt.text
        and "<tools>" not in prompt.text
        and "Add.< |eot_id|>" in prompt.text
    )
    ids = encoded(base.tokenizer, [(prompt, task.answer)], base.device).completion_ids
    assert base.transformers_tokenizer().decode(ids[0]) == '{"name": "add", "parameters": {"a": 3}}<|eot_id|>'
    assert decode_completions(base.tokenizer, [prompt], ids) == [task.answer]
    earlier = plan_training(
        TrainRequest([data], name, 1, overrides=["tasks.tool_format=text"]), lambda line: None
    )
    assert "<tools>" in task_form(earlier).prompt(base, task).text


def test_a_reset_text_beyond_the_context_costs_only_its_own_row(model, tmp_path):
    from clients.agents.greedy_answers import answer_tasks
    from symphony_fl.storage.answer_counts import read_answer_counts

    code = DICE.replace('{random.random()}"', '" * (20_000 if row["seed"] == 4 else 1)')
    env = write(tmp_path / "d.py", code) + ":Dice"
    recipe = plan_episodes(model, [], *SHORT, "tasks.rows.generated_tasks=60", env=env)
    shared = tmp_path / "evaluations/0"
    shared.mkdir(parents=True)
    answers = answer_tasks(recipe_policy(recipe), recipe, get_skill("dice").tasks[:6], 20, shared)
    assert set(answers.by_index) == {0, 1, 2, 3, 5} and answers.skips.total() == 1
    assert read_answer_counts(tmp_path) == (6, 6)


def test_a_spreadsheet_reaches_reset_whatever_its_case_and_a_bad_cell_names_its_row(model, tmp_path):
    env = f"{Path(__file__).parents[2]}/scripts/convert_assistant.py:APPS"
    text = "Prompt,Environment,Name,Stars\n" + "".join(f"Rate {n},Books,00{n},{n or ''}\n" for n in range(40))
    (file := tmp_path / "rows.csv").write_text(text + "Play,music,x,\nRate,BOOKS,y,1\n")
    recipe = plan_episodes(model, [str(file)], env=env)
    skill = build_row_skill(recipe, recipe.tasks.rows[0])
    episodes = start(recipe, [skill.get_task(0), skill.get_task(7)])
    assert [(one.instance._name, one.instance._stars) for one in episodes] == [("000", None), ("007", 7)]
    assert skill.kinds == ("Books", "music") and skill.get_task(41).difficulty == 1
    for row, message in (("Rate,books,x,many", "'many' as 'stars'"), ("Total,,,", "must be one of music")):
        file.write_text(text + row)
        with pytest.raises(sf.RecipeError, match=rf"rows.csv, \w+ 42: .*{message}"):
            plan_episodes(model, [str(file)], env=env)


def test_an_uncalled_tool_is_reported_only_if_tasks_fail(model, tmp_path):
    data, env = write_vault(tmp_path)
    recipe = plan_episodes(model, [data], env=env)
    skill, look = (
        build_row_skill(recipe, recipe.tasks.rows[0]),
        'call: look(place="unlock(")\nresult: unlock(1)',
    )
    for text, score, warns in (
        (look, 0, True),
        (look, 1, False),
        (f"{look}\ncall: unlock(code=1)", 0, False),
    ):
        statistics = skill.inspect_answers([(skill.get_task(0), text, score)])
        assert bool(describe_regressions({"completions": statistics})) == warns
