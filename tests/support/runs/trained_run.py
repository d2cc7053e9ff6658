"""A small random chat model that was trained to tell two intents apart."""

from __future__ import annotations

import csv
import json
from collections.abc import Callable
from contextlib import chdir
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from empty_store import empty_store
from in_this_process import run_here
from random_models import character_tokenizer, save_random_model

from symphony_fl.cli.main import main
from symphony_fl.metrics.history import History

CHAT = "{% for m in messages %}{{ m.role[0] }}:{{ m.content }}<eos>{% endfor %}a:"
NO_SYSTEM_ROLE = CHAT.replace("in messages", "in messages if m.role != 'system'")
TRAIN = [(f"{verb} {n}", label) for n in range(20) for verb, label in (("play", "music"), ("rain", "sky"))]
TEST = [("play 77", "music"), ("rain 31", "sky"), ("sort it, then add 2", "music"), ("Q<eos>Z", "other")]


@dataclass
class Trained:
    """A finished run whose training file is gone."""

    folder: Path
    test: Path
    accuracy: float
    solved: str

    def call(self, *arguments: object) -> Any:
        """Run a command on the run and return its JSON result."""
        result = self.folder.parent / "result.json"
        result.unlink(missing_ok=True)  # another test's Symphony directory may hold its record
        assert main([*map(str, arguments), "--run", str(self.folder), "--json", str(result)]) == 0
        return json.loads(result.read_text())

    def list_completions(self, *arguments: object) -> list[str]:
        return [task["completion"] for task in self.call("eval", *arguments)["tasks"]]


def write_rows(file: Path, rows: list[tuple[str, str]], header: str = "text,intent") -> Path:
    with file.open("w", newline="") as stream:
        csv.writer(stream).writerows([header.split(","), *rows])
    return file


def save_model(folder: Path, template: str = CHAT) -> Path:
    save_random_model(folder, "llama", initializer_range=0.3, max_position_embeddings=1024)
    tokenizer = character_tokenizer()
    tokenizer.chat_template = template
    tokenizer.save_pretrained(folder)
    (folder / "generation_config.json").write_text('{"do_sample": true, "repetition_penalty": 9.0}')
    return folder


def train(folder: Path, model: str, steps: int, learning_rate: float, labels: bool = False) -> Trained:
    source, test = write_rows(folder / "train.csv", TRAIN), write_rows(folder / "test.csv", TEST)
    rows = {
        "name": "intents",
        "source": str(source),
        "test": str(test),
        "template": "Say: {text}?",
        "answer": "intent",
        "metric": "match",
        "stop": ["."],
        "partition": "iid",
        "max_new_tokens": 8,
        "labels": ["music", "sky"] * labels,
    }
    recipe = {
        "agents": 2,
        "rounds": 1,
        "strategy": "isolated",
        "model": {"name": model},
        "learner": {
            "name": "grpo",
            "steps": steps,
            "prompts": 1,
            "samples": 2,
            "supervised": 4,
            "learning_rate": learning_rate,
            "max_new_tokens": 8,
        },
        "tasks": {"skills": ["intents"], "rows": [rows], "prompt": "chat", "system": "Be\nbrief."},
    }
    (folder / "mine.yaml").write_text(json.dumps(recipe))
    run_here(str(folder / "mine.yaml"), [f"tracking.uri={empty_store(folder)}"], folder / "run")
    source.unlink()
    *_, last = (
        event for event in History(folder / "run/history.jsonl").events("evaluate") if event.agent == 0
    )
    return Trained(folder / "run", test, last.metrics["accuracy/mean"], last.solved)


def export_answerer(folder: Path, *arguments: object) -> Callable[..., str]:
    """Export an adapter and execute the code of its model card."""
    assert main(["export", "--to", str(folder), *map(str, arguments)]) == 0
    code = (folder / "README.md").read_text().split("```python\n")[1].split("\n```")[0]
    assert "symphony" not in code
    namespace: dict[str, Callable[..., str]] = {}
    with chdir(folder):
        exec(code, namespace)
    return namespace["answer"]
