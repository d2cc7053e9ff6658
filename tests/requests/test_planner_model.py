"""Constrained decoding of a local planner, on a random model with a byte-level tokenizer and on SmolLM2."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from pretrained import smollm2_or_skip

from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.requests.orchestrator import understand
from symphony_fl.requests.planning import PlanError
from symphony_fl.requests.readers import interpreter_of
from symphony_fl.requests.request import Request
from symphony_fl.requests.task_graph import Step, TaskGraph

SCHEMA = {
    "type": "object",
    "properties": {"word": {"type": "string", "pattern": "^[a-z]{12}$"}},
    "required": ["word"],
    "additionalProperties": False,
}
TEMPLATE = "{% for m in messages %}{{ m.content }}<end>{% endfor %}{% if add_generation_prompt %}>{% endif %}"


def save_model(folder: Path, template: str | None) -> str:
    import torch
    from tokenizers import Tokenizer, decoders, models, pre_tokenizers
    from transformers import LlamaConfig, LlamaForCausalLM, PreTrainedTokenizerFast

    alphabet = sorted(pre_tokenizers.ByteLevel.alphabet())
    backend = Tokenizer(models.BPE({token: index for index, token in enumerate(alphabet)}, []))
    backend.pre_tokenizer, backend.decoder = (
        pre_tokenizers.ByteLevel(add_prefix_space=False),
        decoders.ByteLevel(),
    )
    PreTrainedTokenizerFast(
        tokenizer_object=backend, eos_token="<end>", chat_template=template
    ).save_pretrained(folder)
    torch.manual_seed(0)
    config = LlamaConfig(
        vocab_size=264,
        hidden_size=16,
        intermediate_size=16,
        num_hidden_layers=1,
        num_attention_heads=2,
        max_position_embeddings=128,
        initializer_range=0.5,
        eos_token_id=256,
    )
    LlamaForCausalLM(config).save_pretrained(folder)
    return str(folder)


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> str:
    return save_model(tmp_path_factory.mktemp("planner"), TEMPLATE)


def chat(system: str, user: str) -> list[dict[str, str]]:
    return [{"role": "system", "content": system}, {"role": "user", "content": user}]


def test_replies_follow_the_schema_and_equal_greedy_decoding_without_a_cache(folder: str) -> None:
    import torch
    from transformers import AutoModelForCausalLM, AutoTokenizer

    from symphony_fl.requests.planner_model import LocalModel

    planner = LocalModel(folder)
    model, tokenizer = AutoModelForCausalLM.from_pretrained(folder), AutoTokenizer.from_pretrained(folder)
    letters, words = "abcdefghijklmnopqrstuvwxyz", set()
    for system, user in (("plan", "one"), ("plan", "a second"), ("other rules", "one")):
        word = ""
        for _ in range(12):
            ids = tokenizer(f'{system}<end>{user}<end>>{{"word":"{word}', return_tensors="pt").input_ids
            with torch.inference_mode():
                word += letters[model(ids).logits[0, -1, tokenizer.encode(letters)].argmax()]
        assert json.loads(planner(chat(system, user), SCHEMA, 40)) == {"word": word}
        words.add(word)
    assert len(words) == 3


def test_replies_and_prompts_are_bounded(folder: str, caplog: pytest.LogCaptureFixture) -> None:
    from symphony_fl.requests.planner_model import LocalModel

    with pytest.raises(PlanError, match="exceeds 12 tokens"):
        LocalModel(folder)(chat("plan", "one"), SCHEMA, 12)
    graph = understand(interpreter_of(["nq"], "phrases", planner=folder), Request("Who wrote Emma?"))
    assert graph == TaskGraph((Step("nq", ("Who wrote Emma?",)),))
    assert "too many for the model's context" in caplog.text


def test_an_unusable_model_is_rejected_at_the_start(tmp_path: Path) -> None:
    with pytest.raises(ModelError, match=r"^planner = .*must be an instruct model"):
        interpreter_of(["nq"], "phrases", planner=save_model(tmp_path, None))
    with pytest.raises(ModelError, match=r"^planner = "):
        interpreter_of(["nq"], "phrases", planner=str(tmp_path / "missing"))


@pytest.mark.slow
def test_smollm2_decomposes_a_comparison() -> None:
    interpreter = interpreter_of(["nq"], "phrases", planner=str(smollm2_or_skip()))
    text = "Which was founded first, Toyota or Ford?"
    *steps, last = understand(interpreter, Request(text)).steps
    assert len(steps) >= 2 and last.question[-1] == text
