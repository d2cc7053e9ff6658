"""Quantized weights, reasoning tags and tokenizer files that only some families have."""

import json
from dataclasses import replace

import pytest
import torch
from chat_models import save_chat_model
from family_models import FAMILIES, build_tokenizer, save_family
from random_models import save_random_model
from transformers import AutoModelForCausalLM

from symphony_fl.build.learners import recipe_policy
from symphony_fl.build.model_size import build_model_shape, read_model_shape
from symphony_fl.config.recipe import load_recipe
from symphony_fl.learning.model.checkpoint_options import infer_model_overrides
from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.learning.model.model_metadata import ModelMetadata, read_model_metadata
from symphony_fl.learning.model.text_model import TextModel
from symphony_fl.learning.prompts.markers import decode_texts, encode_completions
from symphony_fl.learning.prompts.targets import format_target
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.serving.card_code import build_card_code
from symphony_fl.serving.merge import save_merged
from symphony_fl.serving.ollama_route import describe_route
from symphony_fl.serving.portable import save_tokenizer

REASONED = "<think>\nodd\n</think>no"


def load(model, *overrides):
    return load_recipe("smoke", [f"model.name={model}", *overrides])


@pytest.mark.integration
@pytest.mark.parametrize("name", ["Qwen3-MoE", "Gemma-3-4B", "Gemma-4", "bnb-4bit"])
def test_the_planner_counts_the_weights_that_stay_unquantized(name, tmp_path):
    recipe = load(
        save_family(tmp_path / "base", FAMILIES[name]), "model.quantization=nf4", "adapter.targets=[o_proj]"
    )
    metadata, policy = read_model_metadata(recipe.model.name), recipe_policy(recipe)
    full = sum(one.numel() for one in policy.base.model.parameters() if one.is_floating_point())
    assert metadata.unquantized_parameters == pytest.approx(full, rel=0.02)
    assert metadata.parameters == pytest.approx(policy.base.model.num_parameters(), rel=0.001)
    loaded = policy.forward(train=False).compute_shape()
    assert read_model_shape(recipe).resident_bytes == pytest.approx(loaded.resident_bytes, abs=10_000)


def test_olmoe_in_4_bit_is_planned_above_its_13_gb_of_weights():
    sizes = {"hidden_size": 2048, "intermediate_size": 1024, "num_experts": 64, "vocab_size": 50304}
    metadata = ModelMetadata.assume_llama(sizes | {"num_hidden_layers": 16, "num_attention_heads": 16})
    recipe = load("tiny", "model.quantization=nf4", "model.dtype=bfloat16", "adapter.targets=[q_proj]")
    assert 13.4e9 < build_model_shape(metadata, recipe).resident_bytes < 14.5e9


@pytest.mark.parametrize(
    ("stored", "chosen", "fix"),
    [
        ({"quant_method": "gptq"}, None, "use the original model"),
        ({"load_in_8bit": True, "load_in_4bit": False}, None, "use the original model"),
        ({"load_in_4bit": True}, "none", "set model.quantization=nf4"),
    ],
)
def test_unusable_quantized_weights_are_rejected_when_planning(stored, chosen, fix, tmp_path):
    file = save_random_model(tmp_path, "llama") / "config.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | {"quantization_config": stored}))
    with pytest.raises(ModelError, match=fix):
        infer_model_overrides(str(tmp_path), "", chosen, pin=True)


@pytest.mark.integration
@pytest.mark.parametrize("architecture", ["qwen2", "gpt2", "mixtral"])
def test_a_qlora_adapter_is_merged_into_the_weights_that_it_was_trained_on(architecture, tmp_path):
    base = save_random_model(tmp_path / "base", architecture, initializer_range=0.2)
    recipe, ids = load(base, "model.quantization=nf4"), torch.arange(3, 20)[None]
    policy = recipe_policy(recipe)
    policy.set(policy.initial(0) + 0.01)
    policy.save(tmp_path / "adapter")
    save_merged(recipe, tmp_path / "adapter", tmp_path / "merged", print)
    merged = AutoModelForCausalLM.from_pretrained(tmp_path / "merged")
    torch.testing.assert_close(merged(ids).logits, policy.model(ids).logits, atol=1e-3, rtol=0)


@pytest.mark.parametrize("architecture", ["phi", "qwen3_5_text"])
def test_other_architectures_get_the_gguf_route(architecture, tmp_path):
    note, convert, create = describe_route(save_random_model(tmp_path, architecture))
    assert "through GGUF" in note and "convert_hf_to_gguf.py" in convert and create.endswith("Modelfile-gguf")


@pytest.mark.parametrize("prompt", ["chat", "few_shot"])
def test_a_chat_template_without_bos_gets_none_and_sentencepiece_files_are_kept(prompt, tmp_path):
    base = save_family(tmp_path / "base", replace(FAMILIES["SmolLM2"], bos="<s>"))
    (tmp_path / "base/tokenizer.model").write_bytes(b"pieces")
    save_tokenizer(load(base, f"tasks.prompt={prompt}"), tmp_path)
    assert json.loads((tmp_path / "tokenizer_config.json").read_text())["add_bos_token"] == (prompt != "chat")
    assert (tmp_path / "tokenizer.model").read_bytes() == b"pieces"


@pytest.mark.parametrize(
    ("special", "written"),
    [
        ("<|channel> <channel|>", "<|channel>thought\nodd\n<channel|>no"),
        ("[THINK] [/THINK]", "[THINK]\nodd\n[/THINK]no"),
    ],
)
def test_a_models_own_reasoning_tags_read_as_think_tags(special, written):
    tokenizer = build_tokenizer(replace(FAMILIES["Gemma-4"], special=f"<eos> {special}"))
    ids = tokenizer.encode(written, add_special_tokens=False)
    assert decode_texts(tokenizer, [[*ids, tokenizer.eos_token_id]]) == [REASONED]
    assert encode_completions(tokenizer, [REASONED]) == [ids]


@pytest.mark.parametrize("thinking", [False, True])
def test_targets_follow_gemma_4s_reasoning_channel(thinking):
    model = TextModel("gemma", build_tokenizer(FAMILIES["Gemma-4"]), None)
    prompt = TaskForm(chat=True, thinking=thinking).question(model, "Is 3 even?")
    assert prompt.thinks == thinking
    assert format_target(model.tokenizer, prompt, REASONED) == (REASONED if thinking else "no")


def test_the_model_card_separates_the_reasoning_channel(tmp_path, monkeypatch):
    says = ["<|channel>", "thought", "odd", "<channel|>", "no"]
    model, names = save_chat_model(tmp_path, "gemma3", says, [says[0], says[3]]), {}
    monkeypatch.chdir(tmp_path)
    exec(build_card_code(load(model), "base", merged=True), names)
    assert names["answer"]("3") == "<think>odd</think>no"
