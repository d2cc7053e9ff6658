"""Training batches: scored rollouts, the rows of a forward and backward pass, and tokenised reference texts.

Shapes: B rows, P prompt tokens, T completion tokens, H hidden size.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np
import torch

from symphony_fl.learning.model.forward import BudgetedForward, Forward
from symphony_fl.learning.model.memory_budget import Mode, plan_memory
from symphony_fl.learning.model.tokenizer import Tokenizer, left_padded
from symphony_fl.learning.prompts.context import prompt_tokens
from symphony_fl.learning.prompts.markers import encode_completions
from symphony_fl.learning.prompts.prompt import Prompt, as_prompt
from symphony_fl.learning.prompts.stop_strings import ending
from symphony_fl.learning.rl.micro_batches import Tokens, map_micro_batches, split_rows
from symphony_fl.learning.rl.sampling import Rollout
from symphony_fl.learning.rl.shared_prompts import completion_logprobs, read_whole_rows
from symphony_fl.learning.rl.token_scores import gather_logprobs, score_states


@dataclass(frozen=True)
class Anchor:
    """A KL penalty with its ``weight``.

    The reference is the model with an earlier ``adapter``, float32 [P], or the base model if that is None.
    """

    weight: float
    adapter: np.ndarray | None = None


@dataclass(frozen=True)
class Scored:
    """A rollout of B rows, ``samples`` to a group, with advantages float32 [B] and its weight in the step's loss.

    ``policy`` is the digest of the adapter that sampled. ``anchor`` is its KL reference; the default comes from the
    settings.
    """

    rollout: Rollout
    policy: bytes
    advantages: torch.Tensor
    samples: int
    weight: float = 1.0
    anchor: Anchor | None = None


@dataclass(frozen=True)
class Batch:
    """Rows to learn from; tensors as in `Rollout`. ``all_rows`` and ``all_tokens`` also count rows left out."""

    prompt_ids: torch.Tensor
    prompt_mask: torch.Tensor
    completion_ids: torch.Tensor
    completion_mask: torch.Tensor
    old_logprobs: torch.Tensor
    advantages: torch.Tensor
    all_rows: int
    all_tokens: int
    anchor: Anchor | None
    turn_mask: torch.Tensor | None = None
    common_start: int = 0  # tokens that the prompts of the whole batch share, if they are many

    @property
    def sampled_mask(self) -> torch.Tensor:
        """The mask [B, T] of the tokens that the model wrote, which alone enter the loss."""
        return self.completion_mask if self.turn_mask is None else self.turn_mask

    def parts(self, rows: int, forward: Forward | None = None) -> Iterator[Batch]:
        """Yield micro-batches of at most ``rows`` distinct rows that fit the memory budget of ``forward``."""
        tokens = Tokens(self.prompt_ids, self.prompt_mask, self.completion_ids, self.completion_mask)
        for part in split_rows(forward, tokens, "train", max_rows=rows):
            selected = tokens.select(part)
            yield Batch(
                *selected,
                self.old_logprobs[part, : selected.widths[1]],
                self.advantages[part],
                self.all_rows,
                self.all_tokens,
                self.anchor,
                self.sampled_mask[part, : selected.widths[1]],
                self.common_start,
            )


@dataclass(frozen=True)
class TextRows:
    """B prompts with a completion each, int64: the counterpart of `Rollout` for given texts.

    Attributes
    ----------
    prompt_ids, prompt_mask : [B, P], padded on the left.
    completion_ids, completion_mask : [B, T], padded on the right; the end of sequence is part of a completion.
    """

    prompt_ids: torch.Tensor
    prompt_mask: torch.Tensor
    completion_ids: torch.Tensor
    completion_mask: torch.Tensor

    def __len__(self) -> int:
        return len(self.prompt_ids)

    def __getitem__(self, rows: torch.Tensor | slice) -> TextRows:
        """Select rows and trim the columns that are padding in all of them."""
        return TextRows(*self.tokens.select(rows))

    @property
    def tokens(self) -> Tokens:
        """The ids and masks of the prompts and completions as one tuple, without copying."""
        return Tokens(self.prompt_ids, self.prompt_mask, self.completion_ids, self.completion_mask)

    def split(self, forward: Forward, mode: Mode, *, shares: bool = True) -> Iterator[TextRows]:
        """Yield micro-batches that fit the memory budget; see `split_rows`.

        With ``shares``, equal prompts and equal rows count once against the budget.
        """
        return (self[rows] for rows in split_rows(forward, self.tokens, mode, shares=shares))

    def logprobs(self, forward: Forward, *, packs_short: bool = False) -> torch.Tensor:
        """Return the log-probability of every completion token, float32 [B, T], with gradient; 0 on padding."""
        logprobs_BT = completion_logprobs(forward, *self.tokens, packs_short=packs_short)
        return logprobs_BT.masked_fill(self.completion_mask == 0, 0.0)

    def logprobs_apart(self, forward: BudgetedForward) -> torch.Tensor:
        """Return `logprobs` from a single pass in which rows share no computation, as per-record gradients need."""
        states = read_whole_rows(forward, self.tokens)[:, :-1]
        ids = self.completion_ids
        mask = self.completion_mask
        chunk = plan_memory(forward.shape, sum(self.tokens.widths)).chunk_tokens
        chosen = score_states(
            forward, states, ids, mask, gather_logprobs, ids.numel() if forward.trains_head else chunk
        )
        return chosen.masked_fill(self.completion_mask == 0, 0.0)

    def states(self, forward: Forward) -> torch.Tensor:
        """Return the hidden states at the last prompt token and each completion token, float32 [B, 1 + T, H]."""
        return map_micro_batches(
            forward, self.tokens, lambda part, _: read_whole_rows(forward, part), shares=False
        )


def encoded(
    tokenizer: Tokenizer,
    texts: Sequence[tuple[Prompt | str, str]],
    device: torch.device,
    *,
    end_ids: Sequence[int] = (),
) -> TextRows:
    """Tokenise (prompt, completion) pairs.

    A completion ends with a stop string of its prompt if the tokenizer can encode one, else with ``end_ids``, by
    default the end-of-sequence token.
    """
    prompts = [as_prompt(prompt) for prompt, _ in texts]
    prompt_ids = prompt_tokens(tokenizer, [(prompt.text, prompt.whole) for prompt in prompts])
    endings = {stop: ending(tokenizer, stop) for stop in {prompt.stop for prompt in prompts}}
    suffixes = [endings[prompt.stop] for prompt in prompts]
    completions = [text + end for (_, text), end in zip(texts, suffixes, strict=True)]
    ids = encode_completions(tokenizer, completions)
    rows = [
        torch.tensor(row if end else [*row, *(end_ids or [tokenizer.eos_token_id])])
        for row, end in zip(ids, suffixes, strict=True)
    ]
    for index, (prompt, (_, text)) in enumerate(zip(prompts, texts, strict=True)):
        if prompt.tool_format and (calls := prompt.tool_format.encode_target(text)):
            rows[index] = torch.tensor(calls)
    padded = torch.nn.utils.rnn.pad_sequence(rows, batch_first=True, padding_value=tokenizer.pad_token_id)
    mask = torch.nn.utils.rnn.pad_sequence([torch.ones_like(row) for row in rows], batch_first=True)
    parts = (*left_padded(prompt_ids, tokenizer.pad_token_id), padded, mask)
    return TextRows(*(part.to(device) for part in parts))
