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
from symphony_fl.learning.model.llama_forward import Tail
from symphony_fl.learning.model.memory_budget import get_host_budget
from symphony_fl.learning.skipped import LogitsNotFinite

MAX_KEPT_BYTES = 1 << 30  # of the keys and values of the sequences besides the selected one
KEPT_SHARE = 0.125  # of the memory budget, if that is less


def count_kept_tokens(forward: BudgetedForward) -> int:
    """Return the number of tokens that the sequences besides the selected one may have together."""
    shape = forward.shape
    room = min(MAX_KEPT_BYTES, KEPT_SHARE * get_host_budget())
    return int(room // max(1, shape.layers * shape.cache_width * shape.item_size))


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
        room = count_kept_tokens(self._forward)
        for other in reversed(list(sequences)):
            room -= len(sequences[other].ids)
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
        start = len(kept.ids)
        states = self._read_tail(Tail(ids[start:], start, kept.cache))
        kept.ids = list(ids)
        return states[-count:]

    def project(self, states: torch.Tensor) -> torch.Tensor:
        """Return the log-probabilities [N, V] of final states. Raises LogitsNotFinite."""
        logprobs = self._compute_logits(states).log_softmax(dim=-1)
        if logprobs[:, 0].isnan().any():
            raise LogitsNotFinite("the model's logits are not finite")
        return logprobs

    def _read_tail(self, tail: Tail) -> torch.Tensor:
        try:
            return self._forward.read_tails([tail])[0]
        except BaseException:
            self._kept.ids = []  # only some layers may have grown
            raise

    def _compute_logits(self, states: torch.Tensor) -> torch.Tensor:
        return self._forward.project(states)

    def _crop(self, length: int) -> None:
        kept = self._kept
        if length and self.can_crop:
            self._forward.crop_cache(kept.cache, length)
        elif not length or length < len(kept.ids):
            kept.cache = self._forward.new_cache()
            length = 0
        del kept.ids[length:]
