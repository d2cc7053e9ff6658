"""Small random models of many architectures, built by transformers, and a tokenizer with a token per character."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import torch
from tokenizers import Tokenizer, decoders, models, pre_tokenizers
from transformers import AutoConfig, AutoModelForCausalLM, PreTrainedModel, PreTrainedTokenizerFast

VOCABULARY = [
    "<pad>",
    "<eos>",
    "<unk>",
    *"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789 :,.=+-*?'\n",
]
POSITIONS = 64

_GPT = {"n_embd": 32, "n_layer": 2, "n_head": 4, "n_positions": POSITIONS}
_BLOCKS = {"hidden_size": 32, "num_hidden_layers": 2, "num_attention_heads": 4}
_LLAMA = _BLOCKS | {"intermediate_size": 48, "num_key_value_heads": 2, "max_position_embeddings": POSITIONS}
ARCHITECTURES: dict[str, dict[str, Any]] = {
    "bloom": {"hidden_size": 32, "n_layer": 2, "n_head": 4},
    "codegen": _GPT | {"rotary_dim": 4, "n_ctx": POSITIONS},
    "falcon": _BLOCKS | {"max_position_embeddings": POSITIONS},
    "gemma": _LLAMA | {"head_dim": 8},
    "gemma2": _LLAMA | {"head_dim": 8},
    "gemma3_text": _LLAMA | {"head_dim": 8},
    "gpt2": _GPT,
    "gpt_bigcode": _GPT,
    "gpt_neo": {
        "hidden_size": 32,
        "num_layers": 2,
        "num_heads": 4,
        "attention_types": [[["global", "local"], 1]],
        "max_position_embeddings": POSITIONS,
    },
    "gpt_neox": _BLOCKS | {"intermediate_size": 48, "max_position_embeddings": POSITIONS},
    "gptj": _GPT | {"rotary_dim": 4},
    "llama": _LLAMA,
    "mistral": _LLAMA,
    "mixtral": _LLAMA | {"num_local_experts": 4},
    "mpt": {"d_model": 32, "n_layers": 2, "n_heads": 4, "max_seq_len": POSITIONS},
    "opt": _BLOCKS | {"ffn_dim": 48, "word_embed_proj_dim": 32, "max_position_embeddings": POSITIONS},
    "phi": _BLOCKS | {"intermediate_size": 48, "max_position_embeddings": POSITIONS},
    "phi3": _LLAMA,
    "qwen2": _LLAMA | {"tie_word_embeddings": True},
}
_DELTA = _LLAMA | {
    "layer_types": ["linear_attention", "full_attention"],
    "head_dim": 16,
    "linear_key_head_dim": 8,
    "linear_value_head_dim": 8,
    "linear_num_key_heads": 2,
    "linear_num_value_heads": 4,
}
HYBRIDS: dict[str, dict[str, Any]] = {
    "qwen3_5_text": _DELTA,
    "qwen3_next": _DELTA
    | {
        "num_experts": 4,
        "num_experts_per_tok": 2,
        "moe_intermediate_size": 16,
        "shared_expert_intermediate_size": 16,
    },
    "lfm2": _LLAMA | {"layer_types": ["conv", "full_attention"], "block_auto_adjust_ff_dim": False},
    "granitemoehybrid": _LLAMA
    | {
        "layer_types": ["mamba", "attention"],
        "num_local_experts": 2,
        "shared_intermediate_size": 48,
        "mamba_n_heads": 4,
        "mamba_d_state": 8,
        "mamba_chunk_size": 8,
        "logits_scaling": 3.0,
    },
    "mamba": {"hidden_size": 32, "num_hidden_layers": 2, "state_size": 4},
}


def random_model(architecture: str, **settings: Any) -> PreTrainedModel:
    """Frozen, the same at every call; ``settings`` replace those of `ARCHITECTURES`."""
    chosen = (ARCHITECTURES | HYBRIDS)[architecture] | settings
    config = AutoConfig.for_model(
        architecture, vocab_size=len(VOCABULARY), pad_token_id=0, bos_token_id=None, eos_token_id=1, **chosen
    )
    with torch.random.fork_rng(devices=[]):
        torch.manual_seed(7)
        model: PreTrainedModel = AutoModelForCausalLM.from_config(config)
    return model.eval().requires_grad_(False)


def character_tokenizer() -> PreTrainedTokenizerFast:
    """One token per character."""
    tokenizer = Tokenizer(models.WordLevel({word: i for i, word in enumerate(VOCABULARY)}, unk_token="<unk>"))
    tokenizer.pre_tokenizer = pre_tokenizers.Split("", "isolated")
    tokenizer.decoder = decoders.Fuse()
    return PreTrainedTokenizerFast(
        tokenizer_object=tokenizer, pad_token="<pad>", eos_token="<eos>", unk_token="<unk>"
    )


def save_random_model(folder: Path, architecture: str, **settings: Any) -> Path:
    """A folder as of any model that transformers saved."""
    random_model(architecture, **settings).save_pretrained(folder)
    character_tokenizer().save_pretrained(folder)
    return folder
