"""Beam search for the candidates of a vote, among the texts that the vote allows.

As in PICARD (Scholak et al., arXiv 2109.05093), only the likeliest tokens are checked, as text, so any tokenizer works.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Sequence
from os.path import commonprefix
from typing import NamedTuple

import torch
from torch.nn.utils.rnn import pad_sequence

from symphony_fl.learning.model.forward import Forward
from symphony_fl.learning.model.tokenizer import Tokenizer
from symphony_fl.learning.prompts.context import prompt_tokens
from symphony_fl.learning.prompts.markers import decode_texts, encode_completions
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.stop_strings import ending, is_stopped
from symphony_fl.learning.prompts.targets import format_target
from symphony_fl.learning.rl.host_reads import read_tokens
from symphony_fl.learning.rl.micro_batches import Tokens, split_rows
from symphony_fl.learning.rl.shared_prompts import read_prompts, score_tokens
from symphony_fl.learning.skills.text import reopen_thoughts
from symphony_fl.learning.skipped import LogitsNotFinite

CHECKED_TOKENS = 32
MIN_GROUP = 4  # prompts whose common start pays for a batch of their own
MARGIN = 7.0  # of log-probability behind the best beam, beyond which a beam is dropped


class Beam(NamedTuple):
    """A completion's log-probability, its tokens with theirs, and the row of the cache that it extends."""

    score: float = 0.0
    ids: tuple[int, ...] = ()
    logprobs: tuple[float, ...] = ()
    parent: int = 0


class Search:
    """The beams of one prompt. Without a vote it has one, which is greedy decoding.

    `observe` receives the best beam's tokens at each step, and returns whether to end the search.
    """

    def __init__(
        self,
        tokenizer: Tokenizer,
        prompt: Prompt,
        ends: Collection[int],
        observe: Callable[[list[int]], bool] | None = None,
    ) -> None:
        self.tokenizer = tokenizer
        self.prompt = prompt
        self.ends = ends
        self.observe = observe
        self.width = prompt.vote.candidates if prompt.vote else 1
        self.live = [Beam()]
        self.ended: list[Beam] = []

    def advance(
        self, first: int, tokens: list[list[int]], logprobs: list[list[float]], is_last: bool
    ) -> None:
        """Extend the live beams, which are the batch's rows from `first` on, by their likeliest `tokens`."""
        options = [
            Beam(beam.score + logprob, (*beam.ids, token), (*beam.logprobs, logprob), row)
            for row, beam in enumerate(self.live, first)
            for token, logprob in zip(tokens[row], logprobs[row], strict=True)
        ]
        options.sort(key=lambda beam: -beam.score)
        self.live = []
        for beam in options:
            best = max(self.live + self.ended, default=beam).score
            is_full = len(self.live) + sum(one.score >= beam.score for one in self.ended) >= self.width
            if is_full or beam.score < best - MARGIN:
                break
            self._add(beam, is_checked=True)
        if not self.live + self.ended:
            self._add(options[0], is_checked=False)
        if (self.observe and self.observe(list(max(self.live + self.ended).ids))) or is_last:
            self.ended = self.ended or self.live
            self.live = []

    def _add(self, beam: Beam, *, is_checked: bool) -> None:
        text = decode_texts(self.tokenizer, [list(beam.ids)])[0]
        vote = self.prompt.vote
        has_ended = beam.ids[-1] in self.ends or is_stopped(text, self.prompt.stop)
        if not (is_checked and vote) or vote.allows(reopen_thoughts(self.prompt.text, text), has_ended):
            (self.ended if has_ended else self.live).append(beam)


def run_searches(forward: Forward, searches: Sequence[Search], tokens: Tokens) -> None:
    """Run one search per row of `tokens` to its end, within the memory budget. Raises LogitsNotFinite.

    A model whose cache cannot be copied searches with a single beam.
    """
    if not getattr(forward, "forks_cache", True):
        for row, search in enumerate(searches):
            search.width = 1
            _run_batch(forward, [search], tokens.select(slice(row, row + 1)))
        return
    for group in _group_by_prefix([search.prompt.text for search in searches]):
        owners = [row for row in group for _ in range(searches[row].width)]
        for part in split_rows(forward, tokens.select(torch.tensor(owners)), "sample"):
            if rows := [row for row in dict.fromkeys(owners[part]) if searches[row].live]:
                _run_batch(forward, [searches[row] for row in rows], tokens.select(torch.tensor(rows)))


def score_answers(
    forward: Forward, tokenizer: Tokenizer, prompt: Prompt, ends: Collection[int], texts: Sequence[str]
) -> list[float]:
    """Return each text's log-probability as the whole answer, or -inf for all if one exceeds the context."""
    (start,) = prompt_tokens(tokenizer, [(prompt.text, prompt.whole)])
    stop = ending(tokenizer, prompt.stop)
    rows = encode_completions(tokenizer, [format_target(tokenizer, prompt, text) + stop for text in texts])
    end_ids = torch.tensor(sorted(set(ends)), device=forward.device)
    if not stop:
        rows = [[*row, min(ends)] for row in rows]
    if forward.context and len(start) + max(map(len, rows)) > forward.context:
        return [-math.inf] * len(texts)
    tensors = [torch.tensor(row, device=forward.device) for row in rows]
    ids = pad_sequence(tensors, True, tokenizer.pad_token_id)
    mask = pad_sequence(list(map(torch.ones_like, tensors)), True)
    prompt_ids = ids.new_tensor([start] * len(rows))

    def score(logits: torch.Tensor, indices: torch.Tensor) -> torch.Tensor:
        """Return the tokens' log-probabilities, where any of the `ends` counts for another."""
        targets = ids.flatten()[indices]
        logprobs = logits.log_softmax(dim=-1)
        chosen = logprobs.gather(-1, targets.unsqueeze(-1)).squeeze(-1)
        return torch.where(targets == min(ends), logprobs[..., end_ids].logsumexp(dim=-1), chosen)

    tokens = Tokens(prompt_ids, torch.ones_like(prompt_ids), ids, mask)
    with torch.no_grad():
        logprobs = score_tokens(forward, tokens, score, packs_short=True)
    return logprobs.masked_fill(mask == 0, 0.0).sum(dim=1).tolist()


def _group_by_prefix(texts: Sequence[str]) -> list[list[int]]:
    """Group the texts' indices by a long common start, such as a schema. Those that share none form the last group."""
    groups: list[list[int]] = []
    for row in sorted(range(len(texts)), key=texts.__getitem__):
        if not groups or len(commonprefix([texts[groups[-1][0]], texts[row]])) < 0.6 * len(texts[row]):
            groups.append([])
        groups[-1].append(row)
    rest = [row for group in groups if len(group) < MIN_GROUP for row in group]
    merged = [group for group in groups if len(group) >= MIN_GROUP]
    if rest:
        merged.append(rest)
    return merged


def _run_batch(forward: Forward, searches: Sequence[Search], tokens: Tokens) -> None:
    logits, cache, seen = read_prompts(forward, tokens.prompt_ids, tokens.prompt_mask)
    for remaining in reversed(range(tokens.widths[1])):
        top = logits[:, -1].log_softmax(dim=1).topk(min(CHECKED_TOKENS, logits.shape[2]))
        ids, logprobs = read_tokens(top.indices, top.values)
        if not all(math.isfinite(row[0]) for row in logprobs):
            raise LogitsNotFinite("the model's logits are not finite")
        first = 0
        for search in searches:
            if count := len(search.live):
                search.advance(first, ids, logprobs, not remaining)
                first += count
        if not (beams := [beam for search in searches for beam in search.live]):
            return
        parents, token = torch.tensor([(beam.parent, beam.ids[-1]) for beam in beams], device=seen.device).T
        if [beam.parent for beam in beams] != list(range(len(seen))):
            cache.batch_select_indices(parents)
        position = seen[parents].sum(1, keepdim=True)
        seen = torch.cat([seen[parents], torch.ones_like(position)], dim=1)
        logits = forward.logits(token.unsqueeze(1), seen, position, cache, last_only=True)
