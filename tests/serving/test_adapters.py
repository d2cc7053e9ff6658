"""One agent's adapter by itself: asked, evaluated, exported for others."""

from __future__ import annotations

import io
import json
from pathlib import Path

import pytest
from answering_run import answering_run
from peft import PeftModel
from transformers import AutoModelForCausalLM, AutoTokenizer

from symphony_fl.cli.main import main
from symphony_fl.learning.policy_generation import PolicyGeneration
from symphony_fl.serving.finished_run import FinishedRun

PROMPT = "<reverse>abc="


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("runs") / "one"
    answering_run(folder, [{"reverse": 0.9}, {"sort": 0.9}])
    (folder / "result.json").write_text('{"bytes_sent_per_agent": 1234.0}')
    return folder


def test_an_exported_folder_answers_alike_with_plain_peft(run: Path, tmp_path: Path) -> None:
    assert main(["export", "--run", str(run), "--agent", "1", "--to", str(tmp_path / "out")]) == 0
    base = tmp_path / "out" / "base"
    model = PeftModel.from_pretrained(AutoModelForCausalLM.from_pretrained(base), tmp_path / "out")
    tokenizer = AutoTokenizer.from_pretrained(base)
    asked = tokenizer(PROMPT, return_tensors="pt", return_token_type_ids=False)
    written = model.generate(**asked, max_new_tokens=8, do_sample=False)[0, asked["input_ids"].shape[1] :]
    known = FinishedRun(run)
    (ours,) = PolicyGeneration(known.policy(known.agents[1]))([PROMPT], max_new_tokens=8)
    assert tokenizer.decode(written, skip_special_tokens=True).replace(" ", "") == ours.text
    card = (tmp_path / "out" / "README.md").read_text()
    assert "| sort | 90 % |" in card and 'dtype="float32"' in card and str(Path.home()) not in card
    assert main(["export", "--run", str(run), "--to", str(tmp_path / "out")]) == 2  # is there already


def test_tasks_of_a_file_are_asked(run: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    known = FinishedRun(run)
    (ours,) = PolicyGeneration(known.policy(known.agents[0]))([PROMPT], max_new_tokens=8)
    rows = [{"prompt": PROMPT, "answer": ours.text}, {"prompt": "<sort>b=", "answer": "never"}]
    file = tmp_path / "tasks.jsonl"
    file.write_text("\n".join(map(json.dumps, rows)))
    assert main(["eval", str(file), "--run", str(run), "--json", str(tmp_path / "out.json")]) == 0
    found = json.loads((tmp_path / "out.json").read_text())
    assert found["score"] == 0.5 and [task["reward"] for task in found["tasks"]] == [1.0, 0.0]
    file.write_text(json.dumps({"prompt": "Hello, world", "answer": "!"}))
    assert main(["eval", str(file), "--run", str(run)]) == 2
    assert "the model's tokenizer cannot encode part of 'Hello, world'" in capsys.readouterr().err
    assert main(["eval", str(file), "--run", str(run), "--agent", "2"]) == 2


def test_lines_are_typed_to_an_agent(
    run: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(PROMPT + "\nHello\\nworld\n"))
    assert main(["chat", "--run", str(run), "--agent", "1"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert "% sure)" in lines[1] and "not answered" in lines[2] and "'Hello\\nworld'" in lines[2]
