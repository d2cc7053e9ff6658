"""A model's tokenizer and context length, without its weights: enough to render and measure prompts."""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from typing import TYPE_CHECKING

from symphony_fl.learning.model.base_model import _source, load_tokenizer
from symphony_fl.learning.model.model_check import ModelError, check_model
from symphony_fl.learning.model.model_metadata import read_context_length
from symphony_fl.learning.model.modules.hub import check_hub_model

if TYPE_CHECKING:
    from transformers import PreTrainedTokenizerBase


@dataclass(frozen=True)
class TextModel:
    """The part of `Base` that prompts need. `context` is None if the model has no limit."""

    name: str
    tokenizer: PreTrainedTokenizerBase
    context: int | None

    def transformers_tokenizer(self) -> PreTrainedTokenizerBase:
        return self.tokenizer


@lru_cache(maxsize=2)
def load_text_model(name: str, revision: str = "") -> TextModel:
    """Load the tokenizer and configuration of a model. Raises ModelError."""
    from transformers import AutoConfig

    check_model(name, "none", revision)
    check_hub_model(name, revision)
    source = _source(name)
    try:
        config = AutoConfig.from_pretrained(source, revision=revision or "main", trust_remote_code=False)
        return TextModel(name, load_tokenizer(source, revision), read_context_length(config))
    except (OSError, ValueError) as error:
        raise ModelError(f"model.name = {name!r}: cannot be loaded: {error}") from error
