"""Tiny random models with the layout, RoPE settings and chat conventions of common families.

Their tokenizers have a token per byte, and their chat templates are those that TRL installs.
"""

from __future__ import annotations

from copy import deepcopy
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
from chat_models import TEMPLATES, THINK
from tokenizers import Regex, Tokenizer, decoders, models, pre_tokenizers, processors
from transformers import AutoConfig, AutoModelForCausalLM, PreTrainedTokenizerFast
from transformers.models.qwen2.tokenization_qwen2 import PRETOKENIZE_REGEX

from symphony_fl.learning.model.modules.quantization import nf4_config


@dataclass(frozen=True)
class Family:
    """`special` lists the special tokens; the first is EOS, and the second ends a turn if `ends` is 2."""

    model_type: str
    template: str
    special: str
    settings: dict[str, Any]
    bos: str | None = None
    ends: int = 1
    vision: dict[str, Any] | None = None
    is_4bit: bool = False


def _rope(theta: float, kind: str = "default", **settings: Any) -> dict[str, Any]:
    return {"rope_parameters": {"rope_theta": theta, "rope_type": kind, **settings}}


_SIZES = {
    "hidden_size": 64,
    "intermediate_size": 128,
    "num_hidden_layers": 2,
    "num_attention_heads": 2,
    "num_key_value_heads": 1,
    "max_position_embeddings": 16384,
    "initializer_range": 0.1,
}
_VISION = {"hidden_size": 16, "intermediate_size": 32, "num_hidden_layers": 1, "num_attention_heads": 2}
_CHATML = "<|im_end|> <|im_start|> <|endoftext|>"
_GEMMA_TOKENS = "<eos> <end_of_turn> <start_of_turn>"
_LLAMA = _rope(
    5e5,
    "llama3",
    factor=32.0,
    low_freq_factor=1.0,
    high_freq_factor=4.0,
    original_max_position_embeddings=8192,
)
_QWEN3 = _rope(1e6) | {"head_dim": 32}
_GEMMA = {"head_dim": 32, "layer_types": ["sliding_attention", "full_attention"], "sliding_window": 32}
_GEMMA3 = _GEMMA | {"query_pre_attn_scalar": 32, "rope_theta": 5e5, "rope_local_base_freq": 1e4}
_GEMMA3 |= {"num_hidden_layers": 6, "layer_types": ["sliding_attention"] * 5 + ["full_attention"]}
_GEMMA3_4B = _GEMMA3 | {"rope_scaling": {"rope_type": "linear", "factor": 8.0}}
_GEMMA4 = _GEMMA | {
    "global_head_dim": 64,
    "hidden_size_per_layer_input": 16,
    "vocab_size_per_layer_input": 272,
}
_PHI4 = _rope(2e4, "longrope", partial_rotary_factor=0.75, short_factor=[1.0] * 12, long_factor=[2.0] * 12)
_LFM2 = _rope(5e5) | {"layer_types": ["conv", "full_attention"], "block_auto_adjust_ff_dim": False}
_EXPERTS = _QWEN3 | {
    "num_experts": 4,
    "num_experts_per_tok": 2,
    "moe_intermediate_size": 32,
    "norm_topk_prob": True,
}

FAMILIES = {
    "Llama-3": Family(
        "llama", "llama3_1", "<|eot_id|> <|start_header_id|> <|end_header_id|>", _LLAMA, "<|begin_of_text|>"
    ),
    "SmolLM2": Family("llama", "smollm2", _CHATML, _rope(1e5) | {"tie_word_embeddings": True}),
    "Qwen2.5": Family("qwen2", "qwen2_5", _CHATML, _rope(1e6) | {"tie_word_embeddings": True}),
    "Qwen3": Family("qwen3", "qwen3", _CHATML, _QWEN3),
    "Qwen3-MoE": Family("qwen3_moe", "qwen3", _CHATML, _EXPERTS),
    "Gemma-3-1B": Family("gemma3_text", "gemma3", _GEMMA_TOKENS, _GEMMA3, "<bos>", 2),
    "Gemma-3-4B": Family("gemma3", "gemma3", _GEMMA_TOKENS, _GEMMA3_4B, "<bos>", 2, _VISION),
    "Gemma-4": Family(
        "gemma4",
        "gemma4_v10",
        "<eos> <turn|> <|turn> <|think|> <|channel> <channel|>",
        _GEMMA4,
        "<bos>",
        2,
        _VISION | {"num_key_value_heads": 2, "head_dim": 8, "position_embedding_size": 16},
    ),
    "Phi-4-mini": Family(
        "phi3", "phi4_mini", "<|endoftext|> <|end|> <|system|> <|user|> <|assistant|>", _PHI4, ends=2
    ),
    "Mistral": Family("mistral", "mistral_v3", "</s> [INST] [/INST]", _rope(1e6), "<s>"),
    "LFM2": Family("lfm2", "lfm2", _CHATML, _LFM2, "<|startoftext|>"),
    "bnb-4bit": Family("qwen2", "qwen2_5", _CHATML, _rope(1e6), is_4bit=True),
}


def build_tokenizer(family: Family) -> PreTrainedTokenizerFast:
    letters = [*sorted(pre_tokenizers.ByteLevel.alphabet()), "er"]  # GGUF needs at least one merge
    core = Tokenizer(models.BPE({letter: index for index, letter in enumerate(letters)}, [("e", "r")]))
    split = pre_tokenizers.Split(Regex(PRETOKENIZE_REGEX), "isolated")
    splits = [] if family.template == "smollm2" else [split]
    to_bytes = pre_tokenizers.ByteLevel(add_prefix_space=False, use_regex=not splits)
    core.pre_tokenizer, core.decoder = pre_tokenizers.Sequence([*splits, to_bytes]), decoders.ByteLevel()
    eos, *others = family.special.split()
    core.add_special_tokens([eos, *others, *filter(None, [family.bos])])
    core.add_tokens(list(THINK) if family.template == "qwen3" else [])
    if family.bos:
        start = family.bos, core.token_to_id(family.bos)
        core.post_processor = processors.TemplateProcessing(f"{family.bos} $A", special_tokens=[start])
    return PreTrainedTokenizerFast(
        tokenizer_object=core,
        eos_token=eos,
        bos_token=family.bos,
        extra_special_tokens=others,
        chat_template=(TEMPLATES / f"{family.template}.jinja").read_text(encoding="utf-8"),
    )


def save_family(folder: Path, family: Family) -> str:
    """Save the model in bfloat16 or 4 bit, as checkpoints are published, and return its `model.name`."""
    tokenizer = build_tokenizer(family)
    ends = tokenizer.convert_tokens_to_ids(family.special.split()[: family.ends])
    ids = {"bos_token_id": tokenizer.bos_token_id, "eos_token_id": ends[0], "pad_token_id": 271}
    settings = deepcopy(_SIZES | ids | {"vocab_size": 272} | family.settings)
    if family.vision:
        settings = {"text_config": settings, "vision_config": dict(family.vision)}
    with torch.random.fork_rng(devices=[]):
        torch.manual_seed(0)
        model = AutoModelForCausalLM.from_config(AutoConfig.for_model(family.model_type, **settings))
    model.generation_config.eos_token_id = ends
    if family.is_4bit:
        original = folder.with_name(f"{folder.name}-original")
        model.bfloat16().save_pretrained(original)
        model = AutoModelForCausalLM.from_pretrained(
            original, quantization_config=nf4_config(torch.bfloat16), device_map="cpu"
        )
    (model if family.is_4bit else model.bfloat16()).save_pretrained(folder)
    tokenizer.save_pretrained(folder)
    if family.model_type == "phi3":
        file = folder / "tokenizer_config.json"
        file.write_text(file.read_text().replace("TokenizersBackend", "GPT2Tokenizer"))
    return str(folder)
