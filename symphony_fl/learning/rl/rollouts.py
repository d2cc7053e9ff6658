"""Rollouts that were sampled elsewhere: made into what the learner reads, and checked against the weights they name.

After INTELLECT-2 (arXiv 2505.07291, section 2.3), whose workers commit to hidden states that the trainer recomputes:
here they send the log-probabilities they sampled with, and every one of them is recomputed. Chance is not theirs
either: a token follows from one number in [0, 1) that the step's seed gives, so a worker that keeps what it likes is
found out.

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
    """(lengths int64 [B], token ids int64 [S], log-probabilities float32 [S]), completion after completion."""
    mask = rollout.completion_mask.bool()
    lengths = rollout.completion_mask.sum(dim=1)
    found = (lengths, rollout.completion_ids[mask], rollout.logprobs[mask])
    return found[0].cpu().numpy(), found[1].cpu().numpy(), found[2].cpu().numpy()


def rebuilt(
    base: Base, prompts: Sequence[Prompt], lengths: np.ndarray, ids: np.ndarray, logprobs: np.ndarray
) -> Rollout:
    """The rollout that `flat_completions` was taken of, to the bit; `prompts` are those of its B rows."""
    tokenizer, device = base.tokenizer, base.device
    prompt_ids, prompt_mask, source_B = encode_prompts(tokenizer, prompts, device)
    counts = torch.from_numpy(lengths)
    mask = torch.arange(int(counts.max())).unsqueeze(0) < counts.unsqueeze(1)  # [B, T]
    completion_ids = torch.full(mask.shape, tokenizer.pad_token_id, dtype=torch.int64)
    recorded = torch.zeros(mask.shape, dtype=torch.float32)
    completion_ids[mask], recorded[mask] = torch.from_numpy(ids), torch.from_numpy(logprobs)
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
    """Whether each completion ends as sampling ends: at a token that ends texts, at one that completes a stop string,
    or at ``longest`` tokens; and no stop string stands before. Lengths and ids as of `flat_completions`.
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
    """How far a rollout is from what the adapter in `policy` samples with this seed.

    Returns
    -------
    (largest |recorded - recomputed log-probability| over all tokens, largest distance of a token's chance number to the
    interval of the cumulative distribution that is the token's own)

    Both are 0 up to rounding if the adapter sampled it. NaN is never returned: it counts as infinite.
    """
    drawn_BT = uniforms(len(rollout.completion_mask), max_new_tokens, temperature, seed).numpy()
    forward = policy.forward(train=False)
    furthest, misses = 0.0, 0.0
    tokens = Tokens(rollout.prompt_ids, rollout.prompt_mask, rollout.completion_ids, rollout.completion_mask)
    for rows in split_rows(forward, tokens, "score", max_rows=rows_per_pass):
        part = tokens.select(rows)
        with torch.no_grad():
            values = score_tokens(forward, part, partial(_locate_tokens, part.completion_ids, temperature))
        mask, width = part.completion_mask.bool().cpu().numpy(), part.widths[1]
        chosen, below, above = values.cpu().numpy()[mask].T
        points = drawn_BT[rows, :width][mask]
        recorded = rollout.logprobs[rows, :width].cpu().numpy()[mask]
        furthest = max(furthest, _find_largest(np.abs(chosen - recorded)))
        misses = max(misses, _find_largest(np.maximum(below - points, points - above)))
    return furthest, misses


def _locate_tokens(
    ids: torch.Tensor, temperature: float, logits: torch.Tensor, indices: torch.Tensor
) -> torch.Tensor:
    """Return each token's log-probability and the two ends of its CDF interval, [N, 3]."""
    tokens = ids.flatten()[indices].unsqueeze(1)
    logprobs = torch.log_softmax(logits / temperature, dim=1)
    cumulative = accumulate_probabilities(logprobs)
    chosen, above = logprobs.gather(1, tokens), cumulative.gather(1, tokens) / cumulative[:, -1:]
    return torch.cat([chosen, above - chosen.exp(), above], dim=1)


def _find_largest(errors: np.ndarray) -> float:
    return float(np.where(np.isnan(errors), np.inf, errors).max(initial=0.0))
