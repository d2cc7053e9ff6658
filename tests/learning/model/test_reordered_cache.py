"""The cache that reorders its rows in place."""

import pytest
import torch

from symphony_fl.learning.model.key_values import KeyValues, ReorderingKeyValues


@pytest.mark.parametrize("seed", range(10))
def test_reordering_in_place_equals_copying(seed):
    generator = torch.Generator().manual_seed(seed)
    plain, cache, count, in_place = KeyValues(), ReorderingKeyValues(), 3, 0

    def draw(high, *shape):
        return torch.randint(high, shape, generator=generator)

    for _ in range(60):
        new = torch.randn(2, count, 2, 1 + draw(3), 4, generator=generator)
        assert all(map(torch.equal, plain.append(0, *new), cache.append(0, *new), strict=True))
        for _ in range(draw(3)):
            rows, before = draw(count, 1 + draw(8)), cache.layers[0][0]
            plain.batch_select_indices(rows)
            cache.batch_select_indices(rows)
            count = len(rows)
            in_place += cache.layers[0][0].data_ptr() == before.data_ptr()
    assert in_place > 10
