"""A tokenizer for prompts that were assembled from tokens, which decoding and encoding again could change."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from symphony_fl.learning.model.tokenizer import Tokenizer


class KnownPrompts:
    """A `Tokenizer` that returns the `known` tokens of some texts, and otherwise acts as `tokenizer`."""

    def __init__(self, tokenizer: Tokenizer, known: Mapping[str, list[int]]) -> None:
        self._tokenizer = tokenizer
        self._known = known

    def __call__(self, text: list[str], **options: bool) -> Mapping[str, Any]:
        """Return the ``input_ids`` of each text."""
        rows = [self._known.get(one) or self._tokenizer([one], **options)["input_ids"][0] for one in text]
        return {"input_ids": rows}

    def __getattr__(self, name: str) -> Any:
        return getattr(self._tokenizer, name)
