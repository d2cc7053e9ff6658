"""Key-value caches for sequences that change at their end, such as conversations and speculative drafts.

The caches last as long as the adapter, so a request reads only the tokens in which it differs from the previous one
with the same key.

Shapes: N positions, V vocabulary.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from os.path import commonprefix

import torch

from symphony_fl.learning.model.forward import BudgetedForward, KeptSequence
from symphony_fl.learning.model.memory_budget import get_host_budget
from symphony_fl.learning.skipped import LogitsNotFinite

MAX_KEPT_BYTES = 1 << 30  # of the keys and values of the sequences besides the selected one
KEPT_SHARE = 0.125  # of the memory budget, if that is less


class SequenceReader:
    """Reads sequences without gradients. A model that cannot crop its cache reads a changed one from its start."""

    def __init__(self, forward: BudgetedForward) -> None:
        self._forward = forward
        self._sequences = forward.recall()
        self._kept = KeptSequence()
        self.context = forward.context
        self.can_crop = getattr(forward, "allows_gaps", False)

    def select(self, key: Hashable) -> None:
        """Continue the last sequence with this key, and forget the oldest others beyond the memory limit."""
        sequences = self._sequences
        self._kept = sequences.pop(key, KeptSequence())
        shape = self._forward.shape
        room = min(MAX_KEPT_BYTES, KEPT_SHARE * get_host_budget())
        for other in reversed(list(sequences)):
            room -= len(sequences[other].ids) * shape.layers * shape.cache_width * shape.item_size
            if room < 0 or not (self.can_crop and sequences[other].ids):
                del sequences[other]
        sequences[key] = self._kept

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

    def _crop(self, length: int) -> None:
        kept = self._kept
        if length and self.can_crop:
            self._forward.crop_cache(kept.cache, length)
        elif not length or length < len(kept.ids):
            kept.cache = self._forward.new_cache()
            length = 0
        del kept.ids[length:]
