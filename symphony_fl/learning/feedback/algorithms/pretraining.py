"""Continued pretraining: next-token prediction on experts' domain documents.

Gururangan et al., "Don't Stop Pretraining: Adapt Language Models to Domains and Tasks", arXiv 2004.10964, which trains
all weights. Here only the adapter is trained, as everywhere in an agent.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

import numpy as np
import torch

from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.feedback.contents import Content, Document
from symphony_fl.learning.model.tokenizer import Tokenizer
from symphony_fl.learning.rl.batches import TextRows

LENGTH = 128  # predicted tokens per passage


@dataclass(frozen=True)
class Pretraining:
    """Continued pretraining with the mean per-token cross-entropy of passages."""

    kinds: ClassVar[tuple[str, ...]] = ("document",)

    def learn(self, student: Student, contents: Sequence[Content]) -> None:
        """Train for one round on passages, capped per document so that long documents do not dominate."""
        texts = [content.text for content in contents if isinstance(content, Document)]
        base = student.policy.base
        rng = np.random.default_rng(student.seed)
        length = LENGTH if base.context is None else min(LENGTH, base.context - 1)
        per_document = -(-student.steps * student.batch // len(texts))
        selected = []
        for text in texts:
            chunks = passages(base.tokenizer, text, length)
            selected += [chunks[index] for index in rng.permutation(len(chunks))[:per_document]]
        rows = _collate_passages(selected, base.tokenizer.pad_token_id, student.policy.parameters()[0].device)
        for batch in student.batches(len(rows)):
            batch_rows = rows[batch]
            student.step(-student.logprobs(batch_rows).sum() / batch_rows.completion_mask.sum())


def passages(tokenizer: Tokenizer, text: str, length: int) -> list[list[int]]:
    """Tokenize a text, append EOS, and split it into passages of one context token and up to ``length`` targets.

    Every token except the first is predicted exactly once.
    """
    (ids,) = tokenizer([text], add_special_tokens=False)["input_ids"]
    whole = [*ids, tokenizer.eos_token_id]
    return [whole[start : start + length + 1] for start in range(0, len(whole) - 1, length)]


def _collate_passages(chunks: Sequence[Sequence[int]], pad: int, device: torch.device) -> TextRows:
    """Batch passages with the first token as the prompt and the rest, right-padded, as the completion."""
    first_ids = torch.tensor([[ids[0]] for ids in chunks])
    target_ids = [torch.tensor(ids[1:]) for ids in chunks]
    padded = torch.nn.utils.rnn.pad_sequence(target_ids, batch_first=True, padding_value=pad)
    mask = torch.nn.utils.rnn.pad_sequence([torch.ones_like(row) for row in target_ids], batch_first=True)
    return TextRows(*(part.to(device) for part in (first_ids, torch.ones_like(first_ids), padded, mask)))
