"""`symphony feedback elicit` and `judge`, on a random chat model."""

from __future__ import annotations

import io
import json
import re
import shutil
from collections import Counter
from pathlib import Path

import pytest

from symphony_fl.cli.main import main
from symphony_fl.identity.key_file import open_key_file
from symphony_fl.learning.feedback.contents import Demonstration, FeedbackError, Preference
from symphony_fl.learning.feedback.records import Provenance, Record
from symphony_fl.learning.feedback.review import screen_judge
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.learning.judges.verdicts import Comparison
from symphony_fl.storage.folders import home_folder

IDEALS = [Record(Demonstration(f"{n}+2", str(n + 2)), Provenance(domain="sums")) for n in range(6)]


@pytest.fixture
def run(make_run) -> Path:
    return make_run("tasks.prompt=chat")


def test_elicit_stores_the_chosen_answers_and_asks_about_each_prompt_once(
    run, tmp_path, monkeypatch, capsys
) -> None:
    prompts = tmp_path / "prompts.csv"
    prompts.write_text("prompt\n1+2\n2+2\n3+2\n4+2\n")
    command = ["feedback", "elicit", str(run), str(prompts), "--agent", "1", "--role", "expert"]
    monkeypatch.setattr("sys.stdin", io.StringIO("B\nwhat?\ns\na\n"))
    assert main([*command, "--count", "3"]) == 0
    shown = re.findall(r"Prompt: (.*)\n\nA: ((?s:.*?))\n\nB: ((?s:.*?))\n\nBetter", capsys.readouterr().out)
    first, _, third = ([text.replace("\n   ", "\n") for text in pair] for pair in shown)
    store = FeedbackStore(home_folder(run, 1) / FILE)
    assert {record.provenance.role for record in store} == {"expert"}
    assert [record.content for record in store] == [
        Preference(first[0], first[2], first[1]),
        Preference(*third),
    ]

    monkeypatch.setattr("sys.stdin", io.StringIO("a\n" * 9))
    assert main(command) == 0
    assert sorted(record.content.prompt for record in store) == ["1+2", "2+2", "3+2", "4+2"]
    assert main(command) == 0
    assert "nothing to compare" in capsys.readouterr().out


def test_elicit_on_a_device_stores_beside_its_key(run, tmp_path, monkeypatch, capsys) -> None:
    device, prompts = tmp_path / "device", tmp_path / "prompts.csv"
    shutil.copytree(home_folder(run, 0) / "adapter", device / "homes/one/adapter")
    founding = {"recipe_json": (run / "recipe.json").read_text()}
    (device / "homes/one/founding.json").write_text(json.dumps(founding))
    device.chmod(0o700)
    open_key_file(device / "key")
    prompts.write_text("prompt\n1+2\n2+2\n")
    monkeypatch.setattr("sys.stdin", io.StringIO("a\nq\n"))
    assert main(["feedback", "elicit", str(device), str(prompts)]) == 0
    assert len(FeedbackStore(device / FILE)) == 1
    assert main(["feedback", "elicit", str(home_folder(run, 0)), str(prompts)]) == 2
    assert "name the run, with --agent N" in capsys.readouterr().err


def test_judge_stores_nothing_from_a_model_that_fails_screening(run, capsys) -> None:
    assert main(["feedback", "judge", str(run)]) == 2
    assert "has no unjudged demonstrations" in capsys.readouterr().err
    store = FeedbackStore(home_folder(run, 0) / FILE)
    store.add(IDEALS)
    assert main(["feedback", "judge", str(run)]) == 2
    assert "of 6 known pairs, which is no better than chance" in capsys.readouterr().err
    assert len(store) == len(IDEALS)


def test_judge_rates_each_prompt_once_and_skips_what_the_judge_cannot_read(run, chat_model, caplog) -> None:
    store = FeedbackStore(home_folder(run, 0) / FILE)
    store.add(IDEALS[:2])
    store.add([Record(Demonstration("9+9", "1" * 1000))])
    command = ["feedback", "judge", str(run), "--no-screening"]
    for options, prompts in ((["--count", "1"], 1), (["--model", str(chat_model)], 2)):
        assert main([*command, *options]) == 0
        judged = [record for record in store if record.provenance.role == "judge"]
        rewards = Counter(record.content.prompt for record in judged if record.content.kind == "reward")
        assert list(rewards.values()) == [3] * prompts
        assert {record.provenance.domain for record in judged} == {"sums"}
    assert "exceeds the judge's context" in caplog.text


def test_a_judge_that_knows_the_answers_passes_screening() -> None:
    class Calculator:
        def compare(self, pairs):
            return [
                Comparison("A" if int(pair.a) == int(pair.prompt[0]) + 2 else "B", 1.0, 0) for pair in pairs
            ]

    store = FeedbackStore(Path(":memory:"))
    store.add(IDEALS[:4])
    with pytest.raises(FeedbackError, match="needs 5 demonstrations"):
        screen_judge(store, Calculator())
    store.add(IDEALS)
    screen_judge(store, Calculator())
