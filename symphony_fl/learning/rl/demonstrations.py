"""The supervised loss on whole episodes. Only the model's own turns count."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import torch
from torch.nn.utils.rnn import pad_sequence

from symphony_fl.learning.model.tokenizer import left_padded
from symphony_fl.learning.prompts.context import prompt_tokens
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.rl.batches import TextRows
from symphony_fl.learning.rl.micro_batches import split_rows
from symphony_fl.learning.rl.policy_gradient import PolicyGradient

EpisodeTokens = tuple[list[int], list[int], list[int]]
"""The prompt's ids, the further ids, and a 1 for each of those that the model writes."""


def encode_demonstrations(gradient: PolicyGradient, prompts: Sequence[Prompt]) -> list[EpisodeTokens]:
    """Return the demonstrations of the prompts that have one, up to the token limit of an episode."""
    limit = gradient.settings.max_new_tokens
    batch = []
    for prompt in prompts:
        if prompt.scenario and prompt.scenario.demonstration:
            ids, written = prompt.scenario.format.encode_episode(prompt.scenario.demonstration)
            (prompt_ids,) = prompt_tokens(gradient.policy.base.tokenizer, [(prompt.text, True)])
            batch.append((prompt_ids, ids[:limit], written[:limit]))
    return batch


def compute_episode_losses(
    gradient: PolicyGradient, batch: Sequence[EpisodeTokens]
) -> Iterator[torch.Tensor]:
    """Yield losses that sum to the mean cross-entropy of the model's own tokens."""
    base = gradient.policy.base
    forward = gradient.policy.forward
    prompts, ids, written = zip(*batch, strict=True)
    padded = [
        pad_sequence(list(map(torch.tensor, rows)), True)
        for rows in (ids, [[1] * len(one) for one in ids], written)
    ]
    *parts, written_BT = (
        one.to(base.device) for one in (*left_padded(prompts, base.tokenizer.pad_token_id), *padded)
    )
    rows = TextRows(*parts)
    for selected in split_rows(forward(train=True), rows.tokens, "train"):
        logprobs = rows[selected].logprobs(forward(train=True))
        yield -(logprobs * written_BT[selected, : logprobs.shape[1]]).sum() / written_BT.sum()
