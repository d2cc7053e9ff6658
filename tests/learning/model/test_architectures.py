"""Adapters on small random models of many architectures: every sent parameter trains, and peft loads the export."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
import torch
from peft import PeftModel
from random_models import (
    ARCHITECTURES,
    POSITIONS,
    VOCABULARY,
    character_tokenizer,
    random_model,
    save_random_model,
)
from transformers import AutoModelForCausalLM, Gemma3Config

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.learning.model.modules.peft_adapters import adapter_off
from symphony_fl.learning.model.text_model import load_text_model

KINDS = ("lora", "lora_fa", "lora_sb")
FAST = {("gpt2", "lora_sb"), ("mixtral", "lora_sb"), ("mixtral", "lora"), ("qwen2", "lora_fa")}
IDS = torch.randint(3, len(VOCABULARY), (8, 16), generator=torch.Generator().manual_seed(1))


def _policy(
    model: torch.nn.Module, kind: str, targets: str | tuple[str, ...] = "all-linear", rank: int = 4
) -> Policy:
    base = Base("random", model, character_tokenizer(), b"")  # type: ignore[arg-type]
    policy = Policy(base, kind=kind, rank=rank, alpha=2.0 * rank, targets=targets)
    start = policy.initial(0)
    policy.set(start + np.random.default_rng(0).normal(0, 0.05, start.size).astype(np.float32))
    return policy


@pytest.mark.parametrize(
    ("architecture", "kind"),
    [
        pytest.param(name, kind, marks=() if (name, kind) in FAST else pytest.mark.slow)
        for name in ARCHITECTURES
        for kind in KINDS
    ],
)
def test_every_parameter_learns_and_the_export_is_the_same_model(
    architecture: str, kind: str, tmp_path: Path
) -> None:
    bare = random_model(architecture)
    policy = _policy(random_model(architecture), kind)
    policy.model(input_ids=IDS, labels=IDS).loss.backward()
    for name, parameter in zip(policy.layout.names, policy.parameters(), strict=True):
        assert parameter.grad is not None and bool((parameter.grad != 0).all()), name
    with torch.no_grad():
        adapted = policy.model.eval()(input_ids=IDS).logits
        assert (adapted - bare(input_ids=IDS).logits).abs().max() > 1e-4
        policy.save(tmp_path)
        loaded = PeftModel.from_pretrained(random_model(architecture), tmp_path).eval()
        torch.testing.assert_close(loaded(input_ids=IDS).logits, adapted, rtol=1e-4, atol=2e-5)
        merged = loaded.merge_and_unload()
        torch.testing.assert_close(merged(input_ids=IDS).logits, adapted, rtol=1e-4, atol=2e-5)
        assert torch.equal(merged.get_input_embeddings().weight, bare.get_input_embeddings().weight)


def test_frozen_factors_stay_frozen_after_an_error_with_the_adapter_off():
    model = _policy(random_model("qwen2"), "lora_fa").model
    trainable = [parameter.requires_grad for parameter in model.parameters()]
    with pytest.raises(MemoryError), adapter_off(model):
        raise MemoryError
    assert [parameter.requires_grad for parameter in model.parameters()] == trainable


def test_the_context_length_of_mpt_is_read_without_the_weights(tmp_path):
    assert load_text_model(str(save_random_model(tmp_path, "mpt"))).context == POSITIONS


def test_bases_of_a_transposed_weight_match_the_layers_linear_map() -> None:
    """GPT-2 keeps its weights as [in, out]. This one is square, so that nothing else would show."""
    model = random_model("gpt2")
    rng = np.random.default_rng(0)
    left, right = (np.linalg.qr(rng.normal(size=(32, 32)))[0] for _ in range(2))
    weight = torch.from_numpy(left * np.array([5.0, 4.0, 3.0, 2.0] + [0.01] * 28) @ right.T)  # [out, in]
    model.transformer.h[0].attn.c_proj.weight.data = weight.T.float()
    layer = _policy(model, "lora_sb").model.get_base_model().transformer.h[0].attn.c_proj
    u, v = layer.lora_B["default"].basis.double(), layer.lora_A["default"].weight.double()
    for basis, whole in ((u, left), (v.T, right)):
        share = torch.linalg.matrix_norm(torch.from_numpy(whole[:, :4]).T @ basis) ** 2 / 4
        assert share > 0.999


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    ("architecture", "target"),
    [
        ("qwen2", "embed_tokens"),  # both factors would stay zero
        ("qwen2", "lm_head"),  # its weights are the embedding's
        ("gpt2", "wpe"),
        ("qwen2", "input_layernorm"),
        ("qwen2", "self_attn"),
        ("mixtral", "experts"),
        ("qwen2", "nonsense"),
    ],
)
@pytest.mark.filterwarnings("ignore:Model has `tie_word_embeddings")  # PEFT objects before we do
def test_untrainable_targets_are_rejected_by_name(architecture: str, target: str, kind: str) -> None:
    for targets in ((target,), ("c_proj" if architecture == "gpt2" else "q_proj", target)):
        with pytest.raises(ModelError, match=rf"^adapter.targets = .*{target}: must be linear") as caught:
            _policy(random_model(architecture), kind, targets)
        assert "\n" not in str(caught.value)


def test_a_core_beyond_the_weights_directions_is_rejected() -> None:
    """Keys have 16 directions here: of a core of rank 20 a third would never learn."""
    with pytest.raises(ModelError, match=r"adapter.rank = 20: must be at most 16 .*k_proj, which is 16 x 32"):
        _policy(random_model("qwen2"), "lora_sb", rank=20)
    assert _policy(random_model("qwen2"), "lora_sb", ("q_proj",), rank=20).layout.size == 2 * 20 * 20


def test_layers_that_read_images_have_no_adapter() -> None:
    """transformers' causal LM of Gemma 3 has a vision tower, whose layers have the same names."""
    text = ARCHITECTURES["gemma3_text"] | {"vocab_size": len(VOCABULARY)}
    vision = {
        "hidden_size": 16,
        "intermediate_size": 24,
        "num_hidden_layers": 1,
        "num_attention_heads": 2,
        "image_size": 28,
        "patch_size": 14,
    }
    config = Gemma3Config(text_config=text, vision_config=vision, mm_tokens_per_image=4)
    model = AutoModelForCausalLM.from_config(config).eval().requires_grad_(False)
    assert "vision_tower" in str(dict(model.named_parameters()).keys())
    policy = _policy(model, "lora")
    assert not any("vision" in name for name in policy.layout.names)
    policy.model(input_ids=IDS, labels=IDS).loss.backward()
    assert all(parameter.grad is not None for parameter in policy.parameters())
    with pytest.raises(ModelError, match="out_proj: must be linear"):
        _policy(model, "lora", ("out_proj",))
