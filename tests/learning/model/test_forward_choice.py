"""The models that the plain forward pass supports; all others use Hugging Face's modules."""

from __future__ import annotations

import logging
from collections.abc import Callable

import pytest
import torch
from shapes import VOCABULARY, Shape
from transformers import LlamaConfig, LlamaForCausalLM, MistralConfig, MistralForCausalLM

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.forward import LlamaForward
from symphony_fl.learning.model.forward_choice import forward_of
from symphony_fl.learning.model.modules.module_forward import ModuleForward, reason_for_modules


def test_a_policy_reports_its_forward_pass(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.INFO, "symphony_fl.learning.model.adapters"):
        plain = Shape().policy()
        asked = Policy(plain.base, rank=2, alpha=4.0, plain=False)
        dropping = Policy(plain.base, rank=2, alpha=4.0, dropout=0.1)
    records = [record for record in caplog.records if record.name.startswith("symphony_fl")]
    assert [record.getMessage().split(": ", 1)[1] for record in records] == [
        "forward pass uses llama_forward",
        "forward pass uses transformers (asked for)",
        "forward pass uses transformers (dropout in the adapter)",
    ]
    assert isinstance(plain.forward(train=True), LlamaForward)
    for policy in (asked, dropping):
        assert isinstance(policy.forward(train=True), ModuleForward) and not policy.model.training
        assert isinstance(policy.forward(train=False), ModuleForward) and not policy.model.training


def _changed(change: Callable[[LlamaForCausalLM], object]) -> LlamaForCausalLM:
    model = Shape().base().model
    change(model)
    return model


def _configured(**options: object) -> LlamaForCausalLM:
    sizes = {"vocab_size": VOCABULARY, "hidden_size": 16, "intermediate_size": 16, "num_attention_heads": 2}
    config = LlamaConfig(**{**sizes, "num_hidden_layers": 1, **options})
    return LlamaForCausalLM(config).requires_grad_(False)


UNKNOWN = {
    "MistralForCausalLM is not": lambda: MistralForCausalLM(
        MistralConfig(
            vocab_size=VOCABULARY,
            hidden_size=16,
            intermediate_size=16,
            num_attention_heads=2,
            num_key_value_heads=2,
            num_hidden_layers=1,
        )
    ),
    "rotary embedding of type dynamic": lambda: _configured(
        rope_parameters={"rope_type": "dynamic", "rope_theta": 100.0, "factor": 2.0}
    ),
    "activation gelu": lambda: _configured(hidden_act="gelu"),
    "attention dropout 0.1": lambda: _configured(attention_dropout=0.1),
    "has a bias": lambda: _configured(attention_bias=True),
    "a linear layer has a bias": lambda: _configured(mlp_bias=True),
    "gradient checkpointing": lambda: _changed(
        lambda model: getattr(model, "activation_checkpointing_enable", model.gradient_checkpointing_enable)()
    ),
    "torch.bfloat16 on cpu": lambda: _changed(lambda model: model.to(torch.bfloat16)),
    "is trained": lambda: _changed(lambda model: model.model.norm.requires_grad_(True)),
    "has hooks": lambda: _changed(
        lambda model: model.model.layers[0].register_forward_hook(lambda *inputs: None)
    ),
    "a linear layer is Other": lambda: _changed(
        lambda model: (
            setattr(
                model.model.layers[1].mlp,
                "up_proj",
                type("Other", (torch.nn.Linear,), {})(32, 40, bias=False),
            )
            or model.requires_grad_(False)
        )
    ),
}


@pytest.mark.parametrize("reason", UNKNOWN)
def test_unsupported_models_use_the_modules(reason: str) -> None:
    model = UNKNOWN[reason]()
    assert reason in (reason_for_modules(model) or "")
    assert isinstance(forward_of(model), ModuleForward)
    assert reason_for_modules(Shape().base().model) is None
