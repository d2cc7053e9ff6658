"""The supervised loss on the turns of conversations and episodes.

A reply that nobody judges has no right wording, and a program's sentence as its target would replace the model's own
words. Such a turn is taught by the unlikelihood of starting a call (Welleck et al., arXiv 1908.04319).

Shapes: B rows, T tokens after the prompt.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import torch
from torch.nn.functional import softplus
from torch.nn.utils.rnn import pad_sequence

from symphony_fl.learning.model.tokenizer import left_padded
from symphony_fl.learning.prompts.context import prompt_tokens
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.rl.batches import TextRows
from symphony_fl.learning.rl.micro_batches import measure_common_start, split_rows
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.tools.episode import Target


def list_targets(gradient: PolicyGradient, prompt: Prompt) -> Sequence[Target]:
    """Return the targets of a prompt's scenario: its own, or its demonstration up to an episode's token limit."""
    scenario = prompt.scenario
    if scenario.list_targets:
        return list(scenario.list_targets())
    if not scenario.demonstration:
        return []
    limit = gradient.settings.max_new_tokens
    ids, written = scenario.format.encode_episode(scenario.demonstration)
    (prompt_ids,) = prompt_tokens(gradient.policy.base.tokenizer, [(prompt.text, True)])
    return [Target(prompt_ids, ids[:limit], written[:limit])]


def compute_episode_losses(
    gradient: PolicyGradient, targets: Sequence[Target], chances: list[float] | None = None
) -> Iterator[torch.Tensor]:
    """Yield losses that sum to the weighted mean over the targets' tokens.

    `chances` receives the probability of each row's tokens after the first, which only decides whether it is a call.
    """
    base = gradient.policy.base
    prompts, ids, weights, margins = zip(*targets, strict=True)
    padded = [
        pad_sequence(list(map(torch.tensor, rows)), True)
        for rows in (ids, [[1] * len(one) for one in ids], weights)
    ]
    *parts, weights_BT = (
        one.to(base.device) for one in (*left_padded(prompts, base.tokenizer.pad_token_id), *padded)
    )
    rows = TextRows(*parts)
    margins_B1 = torch.tensor(margins, device=base.device).unsqueeze(1)
    common = measure_common_start(rows.tokens)  # so that all steps divide their rows at the same token
    for selected in split_rows(gradient.policy.forward(train=True), rows.tokens, "train"):
        scores_BT = rows[selected].logprobs(gradient.policy.forward(train=True, common_start=common))
        own_BT = weights_BT[selected, : scores_BT.shape[1]]
        avoided_BT = scores_BT.clamp(max=-1e-6)
        log_odds_BT = avoided_BT - (-avoided_BT.expm1()).log()
        if chances is not None:
            chances += (scores_BT * (own_BT > 0))[:, 1:].sum(dim=1).exp().tolist()
        scores_BT = scores_BT.where(own_BT >= 0, softplus(log_odds_BT + margins_B1[selected]))
        yield -(scores_BT * own_BT).sum() / weights_BT.abs().sum()
