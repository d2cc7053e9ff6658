"""Tools that may write: in training, in evaluation and in use."""

import csv
import io
import json
import os
import signal
import subprocess
import sys
import time

import numpy as np
import psutil
import pytest
from chat_models import save_chat_model
from clinic import save_rows
from empty_store import empty_store
from episodes import call, plan_episodes, play_scripts
from in_this_process import play
from tool_runs import write_tool_run

import symphony_fl as sf
from symphony_fl.build.learners import recipe_policy
from symphony_fl.cli.main import main
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.serving.predict_journal import Journal
from symphony_fl.tools.formats import Turn
from symphony_fl.tools.permissions import Access
from symphony_fl.tools.tool import ToolkitError
from symphony_fl.tools.toolkit import load_toolkit
from symphony_fl.training.api import _save_code

NOTES = '''
from pathlib import Path

def _log(line):
    with Path(__file__).with_name("calls.log").open("a") as file:
        print(line, file=file)

def list_notes():
    """List the notes."""
    _log("list")
    return {"titles": ["Taxes", "Zanzibar"]}

def delete_note(title: str):
    """Delete a note."""
    _log(f"delete {title}")
    return "deleted"
'''
READS = 'READ_ONLY = ["list_*"]\n'
DELETE = {"name": "delete_note", "arguments": {"title": "Taxes"}}
SHORT = (
    "tasks.held_out=3",
    "learner.prompts=2",
    "learner.samples=2",
    "learner.supervised=3",
    "learner.steps=1",
)
READ_ONLY = ["count_words"]


def count_words(text: str):
    """Count words."""
    return len(text.split())


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    return save_chat_model(tmp_path_factory.mktemp("model"), "smollm2", says=['delete_note(title="Taxes")'])


def write_notes(folder, declarations=""):
    (folder / "notes.py").write_text(declarations + NOTES)
    (folder / "calls.log").write_text("")
    return [str(folder / "notes.py")]


def read_calls(folder):
    return (folder / "calls.log").read_text().splitlines()


@pytest.fixture
def run(model, tmp_path, monkeypatch):
    """A finished run whose model always deletes. Its tools are disposable, which permits nothing in use."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("tool_runs.save_chat_model", lambda *arguments: model)
    tools = write_notes(tmp_path, READS + "DISPOSABLE = True")
    rows = {"kind": "tools", "tools": tools, "metric": "tool_calls", "episodes": "auto", "max_turns": 2}
    write_tool_run(tmp_path, "", "selfplay=requests", **rows)
    return str(tmp_path / "run")


@pytest.mark.parametrize(
    ("declarations", "line", "executed"),
    [
        ("", "compared   list_notes, delete_note: they may write", set()),
        (READS, "executed   list_notes: they only read", {"list"}),
        ("DISPOSABLE = True", "executed   list_notes, delete_note: their data", {"list", "delete"}),
    ],
)
def test_self_written_tasks_run_only_what_the_plan_lists(model, tmp_path, declarations, line, executed):
    lines = []
    recipe = plan_episodes(model, [], *SHORT, tools=write_notes(tmp_path, declarations), report=lines.append)
    assert line in "\n".join(lines) and not read_calls(tmp_path)
    skill = get_skill("notes")
    tasks = skill.write_tasks(recipe_policy(recipe), skill.draw_held_out(np.random.default_rng(0), 2))
    task = next(one for one in tasks if "delete_note" in one.answer)
    (right,) = find_calls(task.answer)
    scripts = [[turn, Turn("Done.")] for turn in (Turn("", [right]), call("delete_note", title="Other"))]
    assert skill.score([task] * 2, play_scripts(recipe, [task] * 2, scripts).texts)[1] == [1, 0]
    assert {line.split()[0] for line in read_calls(tmp_path)} == executed


@pytest.mark.integration
def test_training_and_evaluation_write_nothing(model, tmp_path, capsys):
    options = [
        *SHORT,
        "tasks.rows.max_turns=2",
        "tracking.plots=false",
        f"tracking.uri={empty_store(tmp_path)}",
    ]
    play(plan_episodes(model, [], *options, tools=write_notes(tmp_path)), tmp_path / "run")
    test = save_rows(tmp_path / "test.jsonl", [{"request": "Drop the taxes.", "calls": [DELETE]}])
    assert main(["eval", "--run", str(tmp_path / "run")]) == 0
    assert "% of 3 tasks" in capsys.readouterr().out
    assert main(["eval", test, "--run", str(tmp_path / "run")]) == 0
    assert "% of 1 tasks" in capsys.readouterr().out
    assert not read_calls(tmp_path)


def test_with_peers_no_real_value_becomes_a_target(model, tmp_path):
    recipe = plan_episodes(model, [], *SHORT, "tasks.rows.cells=invented", tools=write_notes(tmp_path, READS))
    skill = get_skill("notes")
    tasks = skill.write_tasks(recipe_policy(recipe), skill.draw_held_out(np.random.default_rng(0), 12))
    rollout = play_scripts(recipe, tasks[:1], [[call("list_notes"), Turn("Done.")]])
    assert "Zanzibar" not in repr((tasks, [one.example.columns for one in tasks], rollout.texts))
    assert not read_calls(tmp_path)


def test_a_score_that_needs_results_needs_a_declaration(model, tmp_path):
    data = save_rows(tmp_path / "rows.jsonl", [{"prompt": f"Note {n}?", "answer": "No."} for n in range(30)])
    with pytest.raises(sf.RecipeError, match=r"needs the results of list_notes, delete_note.*READ_ONLY"):
        plan_episodes(model, [data], tools=write_notes(tmp_path))
    recipe = plan_episodes(model, [data], tools=write_notes(tmp_path, READS))
    script = [call("list_notes"), call("delete_note", title="Taxes"), call("delete_note"), Turn("No.")]
    (episode,) = play_scripts(recipe, [get_skill("rows").get_task(0)], [script]).episodes
    listed, valid, invalid = (text for role, text in episode.steps if role == "result")
    assert "Zanzibar" in listed and valid == "ok" and "'title': Field required" in invalid
    assert read_calls(tmp_path) == ["list"]


@pytest.mark.parametrize(
    ("declarations", "message"),
    [
        ('READ_ONLY = "list_notes"', "must list the names"),
        ('READ_ONLY = ["list_note"]', "names 'list_note', but the tools are: list_notes, delete_note"),
        ('DISPOSABLE = "no"', "must be True or False"),
    ],
)
def test_a_bad_declaration_is_named(tmp_path, declarations, message):
    with pytest.raises(ToolkitError, match=f"notes.py: .*{message}"):
        load_toolkit("", tuple(write_notes(tmp_path, declarations)))


def test_a_function_keeps_the_declarations_of_its_module():
    assert load_toolkit("", (_save_code(count_words),)).access == {"count_words": Access.READS}


def test_load_returns_a_call_unless_told_to_run_it(run, tmp_path):
    prediction = sf.load(run)("Tidy up.")
    assert (prediction.calls, prediction.problem) == ([DELETE], "")
    assert prediction.answer == 'not executed: delete_note(title="Taxes")'
    asked = []
    assert sf.load(run, execute=asked.append)("Tidy up.").calls == asked == [DELETE]
    assert not read_calls(tmp_path)
    assert "result: deleted" in sf.load(run, execute=True)("Tidy up.").completion
    assert read_calls(tmp_path) == ["delete Taxes"]
    with pytest.raises(sf.RecipeError, match="must be True, False or a function"):
        sf.load(run, execute="no")


@pytest.mark.parametrize(
    ("typed", "questions", "deletions"),
    [
        ("a\n", 1, 0),
        ("a\n\nb\nn\n", 2, 0),
        ("a\nb\nc\n", 3, 0),
        ("a\ny\nb\n", 2, 1),
        ("a\nalways\nb\n", 1, 2),
    ],
)
def test_chat_asks_before_a_call(run, tmp_path, monkeypatch, capsys, typed, questions, deletions):
    monkeypatch.setattr(sys, "stdin", io.StringIO(typed))
    assert main(["chat", "--run", run]) == 0
    assert capsys.readouterr().out.count('delete_note(title="Taxes") may write. Run it?') == questions
    assert len(read_calls(tmp_path)) == deletions


def read_output():
    with open("out.csv", encoding="utf-8-sig", newline="") as file:
        return list(csv.DictReader(file))


def test_predict_returns_calls(run, tmp_path, capsys):
    data = save_rows(tmp_path / "in.csv", [{"request": "Tidy up."}])
    assert main(["predict", data, "--run", run, "--to", "out.csv"]) == 0
    assert json.loads(read_output()[0]["calls"]) == [DELETE] and not read_calls(tmp_path)
    assert "--execute" in capsys.readouterr().err


@pytest.mark.parametrize("stopped_row", [1, 3])
def test_a_resumed_job_repeats_no_effect(run, tmp_path, monkeypatch, capsys, stopped_row):
    data = save_rows(tmp_path / "in.csv", [{"request": f"Tidy up {n}."} for n in range(5)])
    command = ["predict", data, "--run", run, "--to", "out.csv", "--execute"]
    append = Journal.append

    def stop_before_saving(journal, predictions):
        if len(read_calls(tmp_path)) == stopped_row:
            raise KeyboardInterrupt
        append(journal, predictions)

    with monkeypatch.context() as patch:
        patch.setattr(Journal, "append", stop_before_saving)
        assert main(command) == 130
    assert main(command[:-1]) == 2  # without --execute, it is another job
    assert main(command) == 0
    assert len(read_calls(tmp_path)) == len(read_output()) == 5
    assert f"row {stopped_row + 1}: it was interrupted, and is not repeated" in capsys.readouterr().err


HOLDER = """
import sys
from pathlib import Path
from symphony_fl.tools.servers.server import Instance
from symphony_fl.tools.servers.settings import ServerSettings

script = 'trap "" TERM; echo $$ "$0"  > started; sleep 600'
Instance(ServerSettings(command="sh", args=["-c", script, "${EPISODE_DIR}"]), Path.cwd()).connect()
"""


def wait_until(condition):
    while not condition():
        time.sleep(0.05)


@pytest.mark.integration
def test_a_killed_process_leaves_no_server_or_folder(tmp_path):
    started = tmp_path / "started"
    with subprocess.Popen([sys.executable, "-c", HOLDER], cwd=tmp_path) as holder:
        wait_until(lambda: holder.poll() is not None or (started.exists() and started.read_text()))
        number, folder = started.read_text().split()
        server = psutil.Process(int(number))
        assert os.path.isdir(folder)
        holder.send_signal(signal.SIGKILL)
    wait_until(lambda: not os.path.isdir(folder))
    wait_until(lambda: not server.is_running() or server.status() == psutil.STATUS_ZOMBIE)
