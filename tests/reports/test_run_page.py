"""`symphony report` shows an agent's own completions, and `symphony diff` the differences of two runs."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from answering_run import answering_run

from symphony_fl.cli.main import main
from symphony_fl.config.recipe import load_recipe
from symphony_fl.metrics.history import Event, History


def finished(folder: Path, accuracy: float, solved: str) -> Path:
    """A run of two agents that was evaluated before and after its only round."""
    answering_run(folder, [{"reverse": accuracy}, {"reverse": accuracy}])
    recipe = load_recipe(str(folder / "recipe.json"))
    history = History(folder / "history.jsonl", write=True)
    for round, found in ((0, 0.25), (1, accuracy)):
        for agent in (0, 1):
            figures = {f"accuracy/{skill}": found for skill in recipe.tasks.skills} | {"accuracy/mean": found}
            history.add(Event("evaluate", round, agent, figures, "abc", solved))
            history.add(Event("train", round, agent, {"reward/local": found, "reward/reverse": found}))
    history.close()
    result = history.summary(2) | {"status": "completed", "agents": 2, "seconds": 1.0, "folder": str(folder)}
    (folder / "result.json").write_text(json.dumps(result | {"mlflow_uri": "sqlite:///x"}))
    return folder


def test_the_page_compares_an_agents_completions_with_the_base_models(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run = finished(tmp_path / "run", 0.5, "01")
    assert main(["report", "--run", str(run), "--agent", "1", "--samples", "2"]) == 0
    assert capsys.readouterr().out.strip() == str(run / "report.html")
    page = (run / "report.html").read_text()
    assert page.count("<svg") == 8 and "Sample completions of agent 1" in page
    rows = re.findall(r"<tr><td>\w*</td><td><code>&lt;(\w+)&gt;.*?</tr>", page, re.DOTALL)
    assert rows == [skill for skill in load_recipe("smoke", []).tasks.skills for _ in range(2)]
    assert page.count("✓") and page.count("✗"), "the embedded model solves some tasks and not others"
    # An adapter that was never trained changes nothing.
    pairs = re.findall(
        r"<td><code>([^<]*)</code>\s*[✓✗]</td>\s*<td><code>([^<]*)</code>\s*[✓✗]</td>\s*</tr>", page
    )
    assert len(pairs) == len(rows) and all(base == agent for base, agent in pairs)
    assert main(["report", "--run", str(run), "--agent", "2"]) == 2
    assert "--agent 2: must be 0 to 1" in capsys.readouterr().err


def test_two_runs_are_compared_setting_by_setting_and_task_by_task(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    one, other = finished(tmp_path / "one", 0.5, "0011"), finished(tmp_path / "other", 0.75, "0110")
    recipe = load_recipe(str(other / "recipe.json"), ["rounds=7"])
    (other / "recipe.json").write_text(recipe.to_json())
    assert main(["diff", str(one), str(other)]) == 0
    said = capsys.readouterr().out
    lines = [line.split() for line in said.splitlines()]
    assert ["rounds", "2", "7"] in lines and ["accuracy", "after", "0.500", "0.750", "+0.250"] in lines
    assert ["accuracy,", "sort", "0.500", "0.750", "+0.250"] in lines
    assert (
        "Of the same 8 held-out answers, 2 are correct only in the second run and 2 only in the first."
        in said
    )
    assert main(["diff", str(one), str(one)]) == 0
    assert "no differences" in capsys.readouterr().out
    assert main(["diff", str(one), str(tmp_path)]) == 2
    assert "no started run found" in capsys.readouterr().err
