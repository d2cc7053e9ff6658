"""A run of one skill of rows, on a random chat model whose turns end with another token than `<eos>`."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

TEMPLATE = (
    "{% for message in messages %}{{ message['role'] }}:{{ message['content'] }}<end>\n{% endfor %}"
    "{% if add_generation_prompt %}assistant:{% endif %}"
)


@pytest.fixture(scope="session")
def chat_model(tmp_path_factory: pytest.TempPathFactory) -> Path:
    from random_models import VOCABULARY, character_tokenizer, random_model

    folder = tmp_path_factory.mktemp("chat_model")
    tokenizer = character_tokenizer()
    tokenizer.add_special_tokens({"additional_special_tokens": ["<end>"]})
    tokenizer.chat_template = TEMPLATE
    tokenizer.save_pretrained(folder)
    model = random_model("llama", max_position_embeddings=1024)
    model.resize_token_embeddings(len(tokenizer), mean_resizing=False)
    model.generation_config.eos_token_id = [tokenizer.eos_token_id, len(VOCABULARY)]
    model.save_pretrained(folder)
    return folder


@pytest.fixture
def make_run(chat_model: Path, tmp_path: Path) -> Iterator[Callable[..., Path]]:
    """Return a function that writes a finished run of the skill `sums`, with recipe overrides."""
    from answering_run import answering_run

    from symphony_fl.learning.skills import SKILLS

    def write_run(*overrides: str) -> Path:
        rows = tmp_path / "sums.jsonl"
        rows.write_text("".join(json.dumps({"sum": f"{n}+1", "answer": n + 1}) + "\n" for n in range(40)))
        skill = {"name": "sums", "source": str(rows), "template": "Add {sum}\nResult:", "max_new_tokens": 4}
        settings = [f"model.name={chat_model}", "tasks.skills=[sums]", f"tasks.rows=[{json.dumps(skill)}]"]
        answering_run(
            tmp_path / "run", [{"sums": 0.5}] * 2, [*settings, "learner.max_new_tokens=4", *overrides]
        )
        return tmp_path / "run"

    yield write_run
    SKILLS.pop("sums", None)
