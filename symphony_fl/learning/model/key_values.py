"""Key-value caches.

Shapes: B rows, U rows of a shared segment, K key-value heads, L cached tokens, n new tokens, D head size.
"""

from __future__ import annotations

import torch
from torch.nn.functional import pad

CACHE_BLOCK = 16  # tokens by which a cache grows at a time
MAX_PADDING = 8  # factor by which grouping rows by prompt may multiply the queries


class KeyValues:
    """Keys and values [B, K, L, D] of every layer."""

    def __init__(self) -> None:
        self.layers: list[tuple[torch.Tensor, torch.Tensor]] = []

    def batch_select_indices(self, rows: torch.Tensor) -> None:
        """Keep these rows, in this order; a row may occur several times."""
        for index, (keys, values) in enumerate(self.layers):  # one layer at a time, to bound the peak
            self.layers[index] = keys.index_select(0, rows), values.index_select(0, rows)

    def crop(self, length: int) -> None:
        """Keep the first `length` tokens."""
        self.layers = [(keys[:, :, :length], values[:, :, :length]) for keys, values in self.layers]

    def append(
        self, layer: int, keys: torch.Tensor, values: torch.Tensor
    ) -> tuple[torch.Tensor, torch.Tensor]:
        """Append new tokens' keys and values [B, K, n, D], and return those of all tokens."""
        if layer == len(self.layers):
            self.layers.append((keys, values))
        else:
            before = self.layers[layer]
            self.layers[layer] = (torch.cat([before[0], keys], dim=2), torch.cat([before[1], values], dim=2))
        return self.layers[layer]


class GrowingKeyValues(KeyValues):
    """A cache with spare capacity, so that a new token does not copy the earlier ones. It carries no gradient."""

    def __init__(self) -> None:
        super().__init__()
        self._buffers: dict[int, list[torch.Tensor]] = {}  # `layers` are views of these

    def batch_select_indices(self, rows: torch.Tensor) -> None:
        """Keep these rows, in this order, and release the spare capacity."""
        self._buffers.clear()
        super().batch_select_indices(rows)

    def append(
        self, layer: int, keys: torch.Tensor, values: torch.Tensor
    ) -> tuple[torch.Tensor, torch.Tensor]:
        """Write new keys and values [B, K, n, D] into the layer's buffers, and return views of all tokens."""
        if layer == len(self.layers):
            return super().append(layer, keys.clone(), values.clone())  # views would keep the queries alive
        start = self.layers[layer][0].shape[2]
        end = start + keys.shape[2]
        if layer not in self._buffers or end > self._buffers[layer][0].shape[2]:
            spare = end - start + -end % CACHE_BLOCK
            self._buffers[layer] = [pad(cached, (0, 0, 0, spare)) for cached in self.layers[layer]]
        all_keys, all_values = (buffer[: len(keys)] for buffer in self._buffers[layer])
        all_keys[:, :, start:end] = keys
        all_values[:, :, start:end] = values
        self.layers[layer] = all_keys[:, :, :end], all_values[:, :, :end]
        return self.layers[layer]


class ReorderingKeyValues(GrowingKeyValues):
    """One layer's cache. On the CPU, it reorders rows in place and copies only the tokens in which they differ.

    Beam search reorders rows at every step, and most of their tokens belong to a common prompt.
    """

    def __init__(self) -> None:
        super().__init__()
        self._writers = torch.zeros(0, 0, dtype=torch.long)  # [B, L]: the row that appended each token

    def batch_select_indices(self, rows: torch.Tensor) -> None:
        """Keep these rows, in this order; a row may occur several times."""
        if not rows.is_cpu:  # a comparison would wait for the device
            super().batch_select_indices(rows)
            return
        count, _, length, _ = self.layers[0][0].shape
        buffers = self._buffers.get(0, [])
        known = self._writers.shape[1]
        capacity = len(buffers[0]) if buffers else count
        writers = pad(self._writers, (0, length - known, 0, capacity - len(self._writers)), value=-1)
        writers[:count, known:] = torch.arange(count).unsqueeze(1)
        if not buffers or len(rows) > capacity:
            super().batch_select_indices(rows)
            self._writers = writers[rows]
            return
        changed, tokens = (writers[rows] != writers[: len(rows)]).nonzero().T
        for buffer in buffers:
            buffer[changed, :, tokens] = buffer[rows[changed], :, tokens]
        writers[: len(rows)] = writers[rows]
        keys, values = (buffer[: len(rows), :, :length] for buffer in buffers)
        self.layers = [(keys, values)]
        self._writers = writers


class _Segment:
    """Keys and values [U, K, L, D] per layer, of which row b reads those of ``source[b]``."""

    def __init__(self, layers: list[tuple[torch.Tensor, torch.Tensor]], source: torch.Tensor) -> None:
        self.layers = layers
        self.source = source
        count = len(layers[0][0])
        rank = (source[:, None] == source).tril(-1).sum(dim=1)
        group = int(rank.max()) + 1
        self.slots = source * group + rank  # of the rows in a grid [U, group]
        self.grid = source.new_zeros(count * group)
        self.grid[self.slots] = torch.arange(len(source), device=source.device)
        self._is_regular = self.slots.tolist() == list(range(len(self.grid)))

    def multiply(self, x: torch.Tensor, shared: torch.Tensor) -> torch.Tensor:
        """Return ``x @ shared[source]`` for [B, K, m, i] and [U, K, i, j], without copying ``shared``."""
        _, heads, queries, width = x.shape
        x = x if self._is_regular else x.index_select(0, self.grid)
        y = x.view(len(shared), -1, heads, queries, width).transpose(1, 2).flatten(2, 3) @ shared
        y = torch.unflatten(y, 2, (-1, queries)).transpose(1, 2).flatten(0, 1)
        return y if self._is_regular else y.index_select(0, self.slots)


class ForkingKeyValues(GrowingKeyValues):
    """A cache that stores a prompt once for all rows that continue it. ``layers`` holds each row's own tokens."""

    def __init__(self) -> None:
        super().__init__()
        self._segments: list[_Segment] = []
        self._holds_prompts = False

    def batch_select_indices(self, rows: torch.Tensor) -> None:
        """Keep these rows, in this order. If a row repeats, cached prompts become shared instead of being copied."""
        self._segments = [_Segment(segment.layers, segment.source[rows]) for segment in self._segments]
        if self._holds_prompts and len(set(rows.tolist())) < len(rows):
            layers = [(keys.contiguous(), values.contiguous()) for keys, values in self.layers]
            self._segments.append(_Segment(layers, rows))
            self.layers = []
            self._holds_prompts = False
        super().batch_select_indices(rows)

    def append(
        self, layer: int, keys: torch.Tensor, values: torch.Tensor
    ) -> tuple[torch.Tensor, torch.Tensor]:
        """Append keys and values [B, K, n, D], and return those of the unshared tokens only; `expand` gives all.

        Unlike the base class, this carries the gradient if gradients are enabled.
        """
        self._holds_prompts |= keys.shape[2] > 1
        if torch.is_grad_enabled():
            return KeyValues.append(self, layer, keys, values)
        return super().append(layer, keys, values)

    def prefers_sharing(self, queries: torch.Tensor) -> bool:
        """Return whether `attend` needs less memory for these queries [B, K, m, D] than copying prompts by `expand`."""
        rows, _, count, size = queries.shape
        is_dense = all(len(segment.grid) <= MAX_PADDING * rows for segment in self._segments)
        return bool(self._segments) and count <= size and is_dense

    def expand(self, layer: int) -> tuple[torch.Tensor, torch.Tensor]:
        """Return every row's keys and values [B, K, L, D] of all tokens."""
        if not self._segments:
            return self.layers[layer]
        keys, values = (
            torch.cat(
                [
                    *(
                        segment.layers[layer][part].index_select(0, segment.source)
                        for segment in self._segments
                    ),
                    unshared,
                ],
                dim=2,
            )
            for part, unshared in enumerate(self.layers[layer])
        )
        return keys, values

    def attend(self, layer: int, queries: torch.Tensor, bias: torch.Tensor) -> torch.Tensor:
        """Return the attention output for queries [B, K, heads / K * n, D] and a bias [B, 1, 1, n, L]."""
        keys, values = self.layers[layer]
        parts = [segment.multiply(queries, segment.layers[layer][0].mT) for segment in self._segments]
        parts.append(queries @ keys.mT)
        scores = torch.unflatten(torch.cat(parts, dim=3), 2, (-1, bias.shape[3]))
        weights = torch.add(bias, scores, alpha=queries.shape[3] ** -0.5).softmax(dim=4).flatten(2, 3)
        *shared, unshared = weights.split_with_sizes([part.shape[3] for part in parts], dim=3)
        mixed = unshared @ values
        for segment, part in zip(self._segments, shared, strict=True):
            mixed = mixed + segment.multiply(part, segment.layers[layer][1])
        return mixed
