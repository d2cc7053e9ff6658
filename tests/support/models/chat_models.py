"""One-layer models with a token per byte and the chat templates that TRL installs."""

from __future__ import annotations

import importlib.util
from collections.abc import Sequence
from pathlib import Path

import torch
from tokenizers import Tokenizer, decoders, models, pre_tokenizers
from transformers import LlamaConfig, LlamaForCausalLM, PreTrainedTokenizerFast

TEMPLATES = Path(importlib.util.find_spec("trl").origin).parent / "chat_templates"
THINK = ("<think>", "</think>")
_CHATML = ("<|im_end|>", "<|im_start|>")
_TOKENS = {  # template -> special tokens, of which the first ends a sequence; ordinary added tokens; start of sequence
    "smollm2": (_CHATML, (), None),
    "qwen3": (_CHATML, THINK, None),
    "deepseek_r1_distill": (
        ("<｜end▁of▁sentence｜>",),
        ("<｜User｜>", "<｜Assistant｜>", *THINK),
        "<｜begin▁of▁sentence｜>",
    ),
    "gemma3": (("<eos>", "<start_of_turn>", "<end_of_turn>"), (), "<bos>"),
}
_WIDTH = 64


def save_chat_model(
    folder: Path, template: str, says: Sequence[str] = (), special: Sequence[str] = ()
) -> str:
    """Save a random model, or one that always writes the distinct tokens `says`. `special` adds special tokens."""
    own, added, bos = _TOKENS[template]
    letters = sorted(pre_tokenizers.ByteLevel.alphabet())
    core = Tokenizer(models.BPE({letter: index for index, letter in enumerate(letters)}, []))
    core.pre_tokenizer, core.decoder = pre_tokenizers.ByteLevel(add_prefix_space=False), decoders.ByteLevel()
    core.add_special_tokens([*own, *special, *([bos] if bos else [])])
    core.add_tokens([token for token in (*added, *says) if token not in special])
    tokenizer = PreTrainedTokenizerFast(tokenizer_object=core, eos_token=own[0], bos_token=bos)
    tokenizer.chat_template = (TEMPLATES / f"{template}.jinja").read_text(encoding="utf-8")
    config = LlamaConfig(
        vocab_size=len(tokenizer),
        hidden_size=_WIDTH,
        intermediate_size=2 * _WIDTH,
        num_hidden_layers=1,
        num_attention_heads=2,
        initializer_range=0.1,
        bos_token_id=tokenizer.bos_token_id,
        eos_token_id=tokenizer.eos_token_id,
    )
    with torch.random.fork_rng(devices=[]):
        torch.manual_seed(0)
        model = LlamaForCausalLM(config).requires_grad_(False)
    if says:
        _write_script(model, [*tokenizer.convert_tokens_to_ids(list(says)), tokenizer.eos_token_id])
    model.save_pretrained(folder)
    tokenizer.save_pretrained(folder)
    return str(folder)


def _write_script(model: LlamaForCausalLM, tokens: Sequence[int]) -> None:
    """Make each of `tokens` follow the one before, and the first follow any other token."""
    layer, inputs, outputs = model.model.layers[0], model.model.embed_tokens.weight, model.lm_head.weight
    for weight in (layer.self_attn.o_proj.weight, layer.mlp.down_proj.weight, inputs, outputs):
        weight.zero_()
    inputs[:, 0] = 1
    for index, token in enumerate(tokens):
        inputs[token], outputs[token, index] = torch.eye(_WIDTH)[index + 1], 5
