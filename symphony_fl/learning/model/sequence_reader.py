"""A key-value cache for one sequence that changes at its end, such as a conversation or a speculative draft.

The cache lasts as long as the adapter, so a request reads only the tokens in which it differs from the previous one.

A Llama can also assemble a prompt's start from pieces of sequences that it has read before, such as the prompts of
single tools. Their keys are rotated to their new positions. A piece has not attended to the others, so the result is
only close to that of reading the prompt (Ma et al., "Block-Attention for Efficient Prefilling", arXiv 2409.15355).

Shapes: N positions, V vocabulary.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate, chain
from os.path import commonprefix

import torch

from symphony_fl.learning.model.forward import BudgetedForward, LlamaForward
from symphony_fl.learning.model.key_values import KeyValues
from symphony_fl.learning.model.llama_forward import shift_keys
from symphony_fl.learning.skipped import LogitsNotFinite

MAX_SOURCE_BYTES = 640 << 20  # of the keys and values that stay cached for pieces, in float16

Piece = tuple[tuple[int, ...], int, int]
"""A source sequence, and the start and the end of the tokens to take from it."""


class SequenceReader:
    """Reads sequences without gradients. A model that cannot crop its cache reads a changed one from its start."""

    def __init__(self, forward: BudgetedForward) -> None:
        self._forward = forward
        self._kept = forward.recall()
        self.context = forward.context
        self.can_crop = getattr(forward, "allows_gaps", False)

    def read(self, ids: Sequence[int], count: int = 1) -> torch.Tensor:
        """Return the log-probabilities [N, V] of the token after each of the last `count` tokens."""
        return self.project(self.read_states(ids, count))

    def read_states(self, ids: Sequence[int], count: int) -> torch.Tensor:
        """Return the final states of the last `count` tokens."""
        kept = self._kept
        self._crop(min(len(commonprefix([kept.ids, list(ids)])), len(ids) - count))
        device = self._forward.device
        start = len(kept.ids)
        new = torch.tensor([ids[start:]], device=device)
        positions = torch.arange(start, len(ids), device=device)[None]
        kept.ids = []  # in case that the pass fails
        states = self._forward.states(new, new.new_ones(1, len(ids)), positions, kept.cache)
        kept.ids = list(ids)
        return states[0, -count:]

    def project(self, states: torch.Tensor) -> torch.Tensor:
        """Return the log-probabilities [N, V] of final states. Raises LogitsNotFinite."""
        logprobs = self._forward.project(states).log_softmax(dim=-1)
        if logprobs[:, 0].isnan().any():
            raise LogitsNotFinite("the model's logits are not finite")
        return logprobs

    def assemble(self, pieces: Sequence[Piece]) -> None:
        """Start the sequence with these pieces. Without any, or with another model, later reads are exact."""
        kept = self._kept
        forward = self._forward
        ids = [token for source, start, end in pieces for token in source[start:end]]
        if kept.pieces == list(pieces) and kept.ids[: len(ids)] == ids:
            return
        if kept.pieces:
            self._crop(0)
            kept.pieces = []
        if not pieces or not isinstance(forward, LlamaForward):
            return
        parts = [self._load_source(source)[..., start:end, :] for source, start, end in pieces]
        places = accumulate((end - start for _, start, end in pieces), initial=0)
        shifts = [
            [place - start] * (end - start) for (_, start, end), place in zip(pieces, places, strict=False)
        ]
        offsets = list(chain.from_iterable(shifts))
        keys, values = torch.cat(parts, dim=-2).float().unbind(dim=1)
        if any(offsets):
            keys = shift_keys(forward.llama, keys, torch.tensor(offsets, device=forward.device))
        self._crop(0)
        assert isinstance(kept.cache, KeyValues)
        kept.cache.layers = list(zip(keys, values, strict=True))
        kept.ids = ids
        kept.pieces = list(pieces)

    def _load_source(self, source: tuple[int, ...]) -> torch.Tensor:
        """Return a sequence's keys and values in all layers, and read it unless it is a recent one."""
        sources = self._kept.sources
        if (entry := sources.pop(source, None)) is None:
            self.read_states(source, 1)
            entry = torch.stack([torch.stack(pair) for pair in self._kept.cache.layers]).half()
        sources[source] = entry
        while sum(one.nbytes for one in sources.values()) > MAX_SOURCE_BYTES:
            del sources[next(iter(sources))]
        return entry

    def _crop(self, length: int) -> None:
        kept = self._kept
        if length and self.can_crop:
            self._forward.crop_cache(kept.cache, length)
        elif not length or length < len(kept.ids):
            kept.cache = self._forward.new_cache()
            length = 0
        del kept.ids[length:]
