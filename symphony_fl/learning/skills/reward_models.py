"""Sequence classifiers as reward functions, named `model:NAME[:LABEL]`.

A classifier with several labels reads the completion, and the reward is the probability of LABEL. A model with one
output is a reward model: it reads the prompt and the completion, and the reward is its raw output, as in TRL.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

from symphony_fl.learning.model.model_check import looks_like_folder
from symphony_fl.learning.model.model_metadata import read_model_metadata
from symphony_fl.learning.skills.text import without_thoughts

if TYPE_CHECKING:
    from transformers import PreTrainedModel, PreTrainedTokenizerBase

BATCH = 16
Turns = str | Sequence[Mapping[str, Any]]


@dataclass(frozen=True)
class RewardModel:
    """A reward function backed by a classifier, whose weights are loaded on the CPU at the first call."""

    name: str
    label: str = ""

    def check(self) -> None:
        """Raise ValueError if the model's configuration rules out its use. Loads neither torch nor weights."""
        if not self.name:
            raise ValueError("must have the form model:NAME or model:NAME:LABEL")
        if looks_like_folder(self.name) and not (Path(self.name).expanduser() / "config.json").is_file():
            raise ValueError(f"{self.name} is not a model folder (no config.json in it)")
        if (metadata := read_model_metadata(self.name)) is None:  # the first call reports the cause
            return
        architectures = metadata.config.get("architectures") or ()
        if architectures and not any(name.endswith("ForSequenceClassification") for name in architectures):
            raise ValueError(f"is a {architectures[0]}; name a model for sequence classification")
        if labels := metadata.config.get("id2label"):
            self._find_label({int(index): name for index, name in labels.items()})

    def __call__(self, prompts: Sequence[Turns], completions: Sequence[Turns]) -> list[float]:
        """Return each completion's probability of `label`, or the raw output of a model with one output.

        Reasoning blocks are not judged, and long inputs are truncated.
        """
        import torch

        model, tokenizer = _load_classifier(self.name)
        config = model.config
        label = self._find_label(config.id2label)
        replies = [without_thoughts(_join_turns(completion)).strip() for completion in completions]
        limit = min(tokenizer.model_max_length, getattr(config, "max_position_embeddings", None) or 1 << 20)
        rows = [
            _encode(tokenizer, prompt if label is None else None, reply, limit)
            for prompt, reply in zip(prompts, replies, strict=True)
        ]
        # Decoder classifiers find the last token by the padding token of their configuration.
        size = BATCH if tokenizer.pad_token_id == config.pad_token_id is not None else 1
        order = sorted(range(len(rows)), key=lambda index: len(rows[index]["input_ids"]))
        rewards = torch.zeros(len(rows))
        for start in range(0, len(order), size):
            indices = order[start : start + size]
            batch = tokenizer.pad([rows[index] for index in indices], padding=size > 1, return_tensors="pt")
            with torch.no_grad():
                logits = model(**batch).logits
            if label is not None:
                independent = config.problem_type == "multi_label_classification"
                logits = logits.sigmoid() if independent else logits.softmax(dim=1)
            rewards[indices] = logits[:, label or 0]
        return rewards.tolist()

    def _find_label(self, labels: Mapping[int, str]) -> int | None:
        """Return the index of the rewarded label, or None for a model with one output. Raises ValueError if unknown."""
        if len(labels) == 1 and not self.label:
            return None
        for index, name in labels.items():
            if len(labels) > 1 and name.casefold() == self.label.casefold():
                return index
        if len(labels) == 1:
            raise ValueError(f"has a single output; remove ':{self.label}'")
        raise ValueError(
            f"must end in the label to reward, as in model:{self.name}:{labels[max(labels)]}; "
            f"its labels: {', '.join(labels.values()):.500}"
        )


def _join_turns(turns: Turns) -> str:
    """Return a text unchanged, or the contents of messages separated by blank lines."""
    return turns if isinstance(turns, str) else "\n\n".join(str(turn.get("content") or "") for turn in turns)


def _encode(tokenizer: PreTrainedTokenizerBase, prompt: Turns | None, reply: str, limit: int) -> Any:
    """Tokenize a reply to at most `limit` tokens: alone if `prompt` is None, else as a chat or as a text pair."""
    from symphony_fl.learning.model.tokenizer import with_plain_text

    if prompt is not None and tokenizer.chat_template is not None:
        turns = [{"role": "user", "content": prompt}] if isinstance(prompt, str) else list(prompt)
        special = [token.content for token in tokenizer.added_tokens_decoder.values() if token.special]
        messages = [
            {"role": turn["role"], "content": with_plain_text(_join_turns([turn]), special)}
            for turn in (*turns, {"role": "assistant", "content": reply})
        ]
        text = str(tokenizer.apply_chat_template(messages, tokenize=False))
        ids = tokenizer(text, add_special_tokens=False, split_special_tokens=False)["input_ids"]
        return {"input_ids": ids[-limit:]}
    texts = [reply] if prompt is None else [_join_turns(prompt), reply]
    row = tokenizer(*texts, truncation=True, max_length=limit, split_special_tokens=True)
    return row if row["input_ids"] else {"input_ids": [tokenizer.eos_token_id]}


def release_classifiers() -> None:
    """Empty the cache of loaded reward models."""
    _load_classifier.cache_clear()


@lru_cache(maxsize=4)
def _load_classifier(name: str) -> tuple[PreTrainedModel, PreTrainedTokenizerBase]:
    """Load and cache a float32 classifier in eval mode, with its tokenizer. Raises ValueError if it has no head."""
    from transformers import AutoModelForSequenceClassification, AutoTokenizer
    from transformers.utils import logging

    logging.disable_progress_bar()
    source = str(Path(name).expanduser()) if looks_like_folder(name) else name
    model, loading = AutoModelForSequenceClassification.from_pretrained(
        source, dtype="float32", use_safetensors=True, trust_remote_code=False, output_loading_info=True
    )
    if loading["missing_keys"]:
        raise ValueError(
            f"{name} has no trained classification head ({min(loading['missing_keys'])} is missing)"
        )
    return model.eval(), AutoTokenizer.from_pretrained(source, trust_remote_code=False, padding_side="right")
