"""Reconstruction of rollouts that were sampled elsewhere, and their verification against the stated weights.

This follows INTELLECT-2 (arXiv 2505.07291, section 2.3), whose workers commit to hidden states that the
trainer recomputes. Here they send their sampling log-probabilities, and all are recomputed. Workers do not
control the randomness either: each token follows from a uniform draw that the step's seed determines, so
cherry-picking is detected.

Shapes: B rows, T completion tokens, V vocabulary.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import numpy as np
import torch

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.prompts.markers import decode_texts
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.stop_strings import is_stopped
from symphony_fl.learning.rl.inverse_cdf import accumulate_probabilities
from symphony_fl.learning.rl.micro_batches import Tokens, split_rows
from symphony_fl.learning.rl.sampling import Rollout, decode_completions, encode_prompts, uniforms
from symphony_fl.learning.rl.shared_prompts import score_tokens


def flat_completions(rollout: Rollout) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
    """Return the completions' lengths, int64 [B], and their unpadded, concatenated ids and log-probabilities.

    The latter are int64 [S] and float32 [S], for S tokens in total.
    """
    mask = rollout.completion_mask.bool()
    lengths = rollout.completion_mask.sum(dim=1)
    columns = (lengths, rollout.completion_ids[mask], rollout.logprobs[mask])
    return columns[0].cpu().numpy(), columns[1].cpu().numpy(), columns[2].cpu().numpy()


def rebuilt(
    base: Base, prompts: Sequence[Prompt], lengths: np.ndarray, ids: np.ndarray, logprobs: np.ndarray
) -> Rollout:
    """Rebuild a `Rollout` exactly from the arrays of `flat_completions` and the prompts of its B rows."""
    tokenizer = base.tokenizer
    device = base.device
    prompt_ids, prompt_mask, source_B = encode_prompts(tokenizer, prompts, device)
    counts = torch.from_numpy(lengths)
    mask = torch.arange(int(counts.max())).unsqueeze(0) < counts.unsqueeze(1)  # [B, T]
    completion_ids = torch.full(mask.shape, tokenizer.pad_token_id, dtype=torch.int64)
    recorded = torch.zeros(mask.shape, dtype=torch.float32)
    completion_ids[mask] = torch.from_numpy(ids)
    recorded[mask] = torch.from_numpy(logprobs)
    return Rollout(
        prompt_ids[source_B],
        prompt_mask[source_B],
        completion_ids.to(device),
        mask.long().to(device),
        recorded.to(device),
        decode_completions(tokenizer, prompts, completion_ids),
    )


def ends_as_sampled(
    base: Base, prompts: Sequence[Prompt], lengths: np.ndarray, ids: np.ndarray, longest: int
) -> bool:
    """Return whether every completion ends where sampling would have stopped.

    That is at an end token, at the token that completes the first stop string, or at ``longest`` tokens.
    Lengths and ids are as from `flat_completions`.
    """
    rows = [row.tolist() for row in np.split(ids, np.cumsum(lengths)[:-1])]
    texts = decode_texts(base.tokenizer, rows)
    before = decode_texts(base.tokenizer, [row[:-1] for row in rows])
    for prompt, row, text, start in zip(prompts, rows, texts, before, strict=True):
        ended = len(row) == longest or row[-1] in base.end_ids or is_stopped(text, prompt.stop)
        if not ended or is_stopped(start, prompt.stop):
            return False
    return True


def check_sampled(
    policy: Policy,
    rollout: Rollout,
    *,
    temperature: float,
    max_new_tokens: int,
    seed: int,
    rows_per_pass: int,
) -> tuple[float, float]:
    """Measure how far a rollout deviates from the sample that the adapter of `policy` draws with this seed.

    Returns
    -------
    (largest |recorded - recomputed log-probability| over all tokens,
    largest distance from a token's uniform draw to its interval of the cumulative distribution)

    Both are 0 up to rounding if the adapter sampled it. NaN is never returned: it counts as infinite.
    """
    uniforms_BT = uniforms(len(rollout.completion_mask), max_new_tokens, temperature, seed).numpy()
    forward = policy.forward(train=False)
    logprob_error = 0.0
    cdf_error = 0.0
    tokens = Tokens(rollout.prompt_ids, rollout.prompt_mask, rollout.completion_ids, rollout.completion_mask)
    for rows in split_rows(forward, tokens, "score", max_rows=rows_per_pass):
        part = tokens.select(rows)
        with torch.no_grad():
            values = score_tokens(forward, part, partial(_locate_tokens, part.completion_ids, temperature))
        mask = part.completion_mask.bool().cpu().numpy()
        width = part.widths[1]
        chosen, below, above = values.cpu().numpy()[mask].T
        points = uniforms_BT[rows, :width][mask]
        recorded = rollout.logprobs[rows, :width].cpu().numpy()[mask]
        logprob_error = max(logprob_error, _find_largest(np.abs(chosen - recorded)))
        cdf_error = max(cdf_error, _find_largest(np.maximum(below - points, points - above)))
    return logprob_error, cdf_error


def _locate_tokens(
    ids: torch.Tensor, temperature: float, logits: torch.Tensor, indices: torch.Tensor
) -> torch.Tensor:
    """Return each token's log-probability and the two ends of its CDF interval, [N, 3]."""
    tokens = ids.flatten()[indices].unsqueeze(1)
    logprobs = torch.log_softmax(logits / temperature, dim=1)
    cumulative = accumulate_probabilities(logprobs)
    chosen = logprobs.gather(1, tokens)
    above = cumulative.gather(1, tokens) / cumulative[:, -1:]
    return torch.cat([chosen, above - chosen.exp(), above], dim=1)


def _find_largest(errors: np.ndarray) -> float:
    """Return the largest error, at least 0, counting NaN as infinite."""
    return float(np.where(np.isnan(errors), np.inf, errors).max(initial=0.0))
