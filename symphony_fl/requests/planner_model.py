"""A planner's model in this process: greedy decoding, constrained to a JSON schema by llguidance."""

from __future__ import annotations

import threading
from collections.abc import Mapping
from copy import deepcopy
from functools import cached_property
from typing import Any

import torch
from jinja2 import TemplateError
from llguidance import LLMatcher
from llguidance.hf import from_tokenizer

from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.learning.model.modules.module_forward import name_cache_argument
from symphony_fl.learning.model.tokenizer import with_plain_text
from symphony_fl.requests.planning import Messages, PlanError


class LocalModel:
    """A `CompleteJson` on an instruct model. Calls run one at a time.

    Parameters
    ----------
    name : a hub name or a folder.

    Raises
    ------
    ModelError
        The model cannot be loaded, or has no chat template or fast tokenizer.
    """

    def __init__(self, name: str) -> None:
        try:
            self._base = load_base(name, device="auto")
            self._tokenizer = self._base.transformers_tokenizer()
            if self._tokenizer.chat_template is None:
                raise ModelError("must be an instruct model with a chat template")
            self._vocabulary = from_tokenizer(
                self._tokenizer, max(self._base.vocabulary, len(self._tokenizer))
            )
        except ValueError as error:
            reason = str(error).removeprefix(f"model.name = {name!r}: ")
            raise ModelError(f"planner = {name!r}: {reason}") from error
        self._lock = threading.Lock()
        self._prefix: list[int] = []
        self._prefix_cache: Any = None

    def __call__(self, messages: Messages, schema: Mapping[str, Any], max_tokens: int) -> str:
        """Return a greedy JSON reply that follows `schema`. Raises PlanError on failure or beyond `max_tokens`."""
        grammar = LLMatcher.grammar_from_json_schema(dict(schema), overrides={"whitespace_flexible": False})
        with self._lock, torch.inference_mode():
            try:
                return self._generate(messages, LLMatcher(self._vocabulary, grammar, log_level=0), max_tokens)
            except (TemplateError, RuntimeError) as error:  # no system role; out of memory
                raise PlanError(f"{type(error).__name__}: {error}") from error

    def _generate(self, messages: Messages, matcher: LLMatcher, max_tokens: int) -> str:
        """Decode greedily among the tokens that `matcher` allows, until its grammar is complete, and return the text.

        Raises PlanError if the prompt or the reply is too long, or the grammar fails.
        """
        prompt = self._encode(messages, add_generation_prompt=True)
        if self._base.context is not None and len(prompt) + max_tokens > self._base.context:
            raise PlanError(f"the prompt has {len(prompt)} tokens, too many for the model's context")
        cache, cached = self._reuse_prefix(self._encode(messages[:-1], add_generation_prompt=False), prompt)
        pending = prompt[cached:]
        written: list[int] = []
        while not matcher.is_stopped():
            if len(written) >= max_tokens:
                raise PlanError(f"the reply exceeds {max_tokens} tokens")
            tokens = matcher.compute_ff_tokens()  # the schema leaves no choice, so they need no forward pass
            if not tokens:
                logits, cache = self._forward(pending, cache)
                allowed = torch.frombuffer(bytearray(matcher.compute_logit_bias()), dtype=torch.uint8)
                tokens = [int(logits.masked_fill(allowed[: len(logits)] == 0, -torch.inf).argmax())]
                pending = []
            matcher.consume_tokens(tokens)
            pending += tokens
            written += tokens
        if matcher.is_error():
            raise PlanError("the model's tokenizer cannot follow the schema")
        return self._vocabulary.decode_str(written)

    def _reuse_prefix(self, prefix: list[int], prompt: list[int]) -> tuple[Any, int]:
        """Return a copy of the key-value cache of `prefix`, and its length; (None, 0) unless `prompt` starts with it.

        The prefix holds the instruction and demonstrations, and its cache is recomputed only when it changes.
        """
        if prompt[: len(prefix)] != prefix:  # some templates render the last turn differently
            return None, 0
        if prefix != self._prefix:
            self._prefix_cache = self._forward(prefix, None)[1]
            self._prefix = prefix
        return deepcopy(self._prefix_cache), len(prefix)

    @cached_property
    def _cache_name(self) -> str:
        return name_cache_argument(self._base.model)

    def _forward(self, tokens: list[int], cache: Any) -> tuple[torch.Tensor, Any]:
        """Run tokens after a key-value cache, and return (last logits on the CPU, new cache).

        Raises PlanError if the model returns no cache.
        """
        ids = torch.tensor([tokens], device=self._base.device)
        cached = {self._cache_name: cache}
        output = self._base.model(input_ids=ids, use_cache=True, logits_to_keep=1, **cached)
        if (cache := getattr(output, "past_key_values", None)) is None:
            raise PlanError("the model has no key-value cache")
        return output.logits[0, -1].float().cpu(), cache

    def _encode(self, messages: Messages, *, add_generation_prompt: bool) -> list[int]:
        """Apply the chat template and return token ids. Special tokens inside the messages become plain text."""
        special = [token.content for token in self._tokenizer.added_tokens_decoder.values() if token.special]
        plain = [{**message, "content": with_plain_text(message["content"], special)} for message in messages]
        text = self._tokenizer.apply_chat_template(
            plain, tokenize=False, add_generation_prompt=add_generation_prompt
        )
        return list(self._tokenizer(text, add_special_tokens=False, split_special_tokens=False)["input_ids"])
