"""The guide's kind of source, from `train` to `predict`."""

import csv
import json
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

import symphony_fl as sf

ROOT = Path(__file__).parents[2]
PLUGIN = ROOT / "examples/plugins/spelling.py"
CHECK_JUDGE = """
import symphony_fl as sf
skill = sf.load("run").skill
task = skill.get_task(0)
assert skill.score([task] * 3, [task.answer, task.answer.upper(), "?"])[0] == [1, 0.5, 0]
print(*(skill.get_task(row).prompt for row in range(len(skill.tasks))), sep="\\n")
"""


def test_the_guide_shows_the_whole_example():
    code = PLUGIN.read_text()
    assert code in (ROOT / "docs/extending.md").read_text() and code.count("\n") < 60


@pytest.mark.integration
@pytest.mark.warm
def test_a_plugins_source_trains_evaluates_and_predicts(chat_model, tmp_path):
    def run(*words):  # in a process of its own, which must load the plug-in from the recipe
        done = subprocess.run([sys.executable, *words], cwd=tmp_path, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    (tmp_path / "parts.dic").write_text("\n".join(f"{a}olt{b}" for a in "bcdfghjklm" for b in "aeiouy"))
    (tmp_path / "new.csv").write_text("text\nbolla\n")
    command = "-m", "symphony_fl.cli"
    options = f"--model {chat_model} --agents 2 --rounds 1 --in-process --run-dir run".split()
    run(*command, "train", "parts.dic", f"plugins=[{PLUGIN}]", *options)
    recipe = json.loads((tmp_path / "run/recipe.json").read_text())
    assert (recipe["tasks"]["rows"][0]["kind"], recipe["selfplay"]["name"]) == ("word_lists", "typos")
    rows = set(run("-c", CHECK_JUDGE).splitlines())
    with closing(sqlite3.connect(tmp_path / "run/agents/0000/memory.sqlite")) as memory:
        trained = {prompt for (prompt,) in memory.execute("SELECT prompt FROM task")}
    assert trained & rows and trained - rows
    assert "60" in run(*command, "eval", "parts.dic", "--run", "run")
    run(*command, "predict", "new.csv", "--run", "run", "--to", "out.csv")
    (row,) = csv.DictReader((tmp_path / "out.csv").read_text(encoding="utf-8-sig").splitlines(True))
    assert row["text"] == "bolla" and float(row["confidence"]) >= 0


def test_a_kind_without_its_plugin_is_rejected(plan, write_tickets):
    with pytest.raises(sf.RecipeError, match="kind = 'absent': no plug-in"):
        plan(write_tickets(), "tasks.rows.kind=absent")
