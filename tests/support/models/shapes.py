"""Small Llamas of all shapes with random weights, and adapters for them."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
import torch
from transformers import LlamaConfig, LlamaForCausalLM

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import Base
from symphony_fl.toy.tiny import tiny_tokenizer

VOCABULARY = len(tiny_tokenizer())

ROPES = {
    "default": {"rope_type": "default", "rope_theta": 500.0},
    "linear": {"rope_type": "linear", "rope_theta": 1000.0, "factor": 3.0},
    "llama3": {
        "rope_type": "llama3",
        "rope_theta": 100.0,
        "factor": 4.0,
        "low_freq_factor": 1.0,
        "high_freq_factor": 4.0,
        "original_max_position_embeddings": 16,
    },
    "yarn": {
        "rope_type": "yarn",
        "rope_theta": 1000.0,
        "factor": 4.0,
        "original_max_position_embeddings": 16,
    },
}


@dataclass(frozen=True)
class Shape:
    """A small Llama and its adapter."""

    kv_heads: int = 2
    groups: int = 2
    head: int = 8
    per_head: int = 8  # the hidden size by the number of heads, which need not be `head`
    layers: int = 2
    tied: bool = True
    rope: str = "default"
    kind: str = "lora"
    targets: str | tuple[str, ...] = "all-linear"
    rank: int = 3

    def base(self) -> Base:
        heads = self.kv_heads * self.groups
        config = LlamaConfig(
            vocab_size=VOCABULARY,
            hidden_size=heads * self.per_head,
            intermediate_size=40,
            num_hidden_layers=self.layers,
            num_attention_heads=heads,
            num_key_value_heads=self.kv_heads,
            head_dim=self.head,
            tie_word_embeddings=self.tied,
            initializer_range=0.2,
            max_position_embeddings=64,
            rope_parameters=dict(ROPES[self.rope]),
        )
        with torch.random.fork_rng():
            torch.manual_seed(0)
            model = LlamaForCausalLM(config)
            for parameter in model.parameters():
                if parameter.dim() == 1:  # the norms' weights are 1 in a new model
                    torch.nn.init.uniform_(parameter, 0.5, 1.5)
        return Base("random", model.eval().requires_grad_(False), tiny_tokenizer(), b"")

    def policy(self) -> Policy:
        policy = Policy(
            self.base(), kind=self.kind, rank=self.rank, alpha=2.0 * self.rank, targets=self.targets
        )
        drawn = policy.initial(1)
        noise = np.random.default_rng(2).normal(0, 0.1, size=drawn.shape)
        policy.set(drawn + noise.astype(np.float32))  # B off zero
        return policy
