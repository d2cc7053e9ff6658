"""The output layer of Transformers' modules."""

import pytest
import torch
from transformers import LlamaConfig, LlamaForCausalLM

from symphony_fl.learning.model.modules.module_forward import ModuleForward


@pytest.mark.parametrize("rows", [1, 3])
def test_it_gets_contiguous_inputs(rows):
    """Otherwise PyTorch copies its weight for every row."""
    sizes = {"hidden_size": 8, "intermediate_size": 8, "num_hidden_layers": 1, "num_attention_heads": 2}
    model, seen = LlamaForCausalLM(LlamaConfig(vocab_size=16, **sizes)), []
    model.lm_head.register_forward_hook(lambda _, inputs, output: seen.append(inputs[0].stride()))
    forward, ones = ModuleForward(model), torch.ones(rows, 5, dtype=torch.int64)
    forward.logits(ones, ones, ones.cumsum(1), forward.new_cache(), last_only=True)
    forward.states(ones, ones, ones.cumsum(1), None)
    assert seen == [(8, 8, 1)] * 2
