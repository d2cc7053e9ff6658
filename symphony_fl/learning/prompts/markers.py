"""Completions as text and as tokens, where a tokenizer registers reasoning or tool tags as special tokens.

Decoding drops special tokens and encoding spells them out. These tags are exempt, because metrics and reward functions
read them and targets contain them. A model's own reasoning tags, such as Gemma 4's channel, read as ``<think>`` tags.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache
from itertools import chain, groupby

from symphony_fl.data.tool_calls import CALL_END, CALL_START
from symphony_fl.data.turns import THINK_END, THINK_START
from symphony_fl.learning.model.tokenizer import Tokenizer

# A model's opening and closing token -> the text that follows the opening one.
_REASONING_TOKENS = {("<|channel>", "<channel|>"): "thought", ("[THINK]", "[/THINK]"): ""}
REASONING_ENDS = (THINK_END, *(end for _, end in _REASONING_TOKENS))
MARKERS = (THINK_START, THINK_END, CALL_START, CALL_END, "<answer>", "</answer>", *chain(*_REASONING_TOKENS))


@lru_cache(maxsize=4)
def find_special_markers(tokenizer: Tokenizer) -> dict[int, str]:
    """Return the `MARKERS` that are special tokens of this tokenizer, by token id."""
    try:
        rows = tokenizer(list(MARKERS), add_special_tokens=False, split_special_tokens=False)["input_ids"]
    except Exception:  # tokenizers raises nothing narrower for an unknown character
        return {}
    return {
        ids[-1]: marker
        for marker, ids in zip(MARKERS, rows, strict=True)
        if ids
        and tokenizer.convert_ids_to_tokens(ids[-1]) == marker
        and not tokenizer.batch_decode([ids[-1:]], skip_special_tokens=True)[0]
    }


def list_reasoning_tags(tokenizer: Tokenizer) -> dict[str, str]:
    """Map the model's own reasoning tags to ``<think>`` tags, in the order of replacement. Empty for most models."""
    special = find_special_markers(tokenizer).values()
    for (start, end), name in _REASONING_TOKENS.items():
        if start in special and end in special:
            return {start + name: THINK_START, start: THINK_START, end: THINK_END}
    return {}


def to_think_tags(tokenizer: Tokenizer, text: str) -> str:
    """Replace the model's own reasoning tags by ``<think>`` tags."""
    for own, common in list_reasoning_tags(tokenizer).items():
        text = text.replace(own, common)
    return text


def to_model_tags(tokenizer: Tokenizer, text: str) -> str:
    """Replace ``<think>`` tags by the model's own. Use it only on text that the model is to write."""
    for own, common in list_reasoning_tags(tokenizer).items():
        text = text.replace(common, own)
    return text


def decode_texts(tokenizer: Tokenizer, rows: Sequence[Sequence[int]]) -> list[str]:
    """Decode completions without special tokens, except for the `MARKERS`."""
    markers = find_special_markers(tokenizer)
    if not markers:
        return tokenizer.batch_decode([list(row) for row in rows], skip_special_tokens=True)
    texts = [
        "".join(
            tokenizer.batch_decode([list(run)], skip_special_tokens=not is_marker)[0]
            for is_marker, run in groupby(row, markers.__contains__)
        )
        for row in rows
    ]
    return [to_think_tags(tokenizer, text) for text in texts]


def encode_completions(tokenizer: Tokenizer, texts: Sequence[str]) -> list[list[int]]:
    """Tokenize completions. Special tokens in them are ordinary text, except for the `MARKERS`."""
    ids = {marker: token for token, marker in find_special_markers(tokenizer).items()}
    if not ids:
        return list(tokenizer(list(texts), add_special_tokens=False)["input_ids"])
    rows = []
    for text in texts:
        parts = re.split(f"({'|'.join(map(re.escape, ids))})", to_model_tags(tokenizer, text))
        encoded = zip(parts, tokenizer(parts, add_special_tokens=False)["input_ids"], strict=True)
        rows.append([token for part, row in encoded for token in ([ids[part]] if part in ids else row)])
    return rows
