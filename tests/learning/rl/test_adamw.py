"""AdamW by torch's function against torch's class of optimizers."""

from __future__ import annotations

import torch

from symphony_fl.learning.rl.adamw import AdamW


def test_every_step_is_bit_identical_to_torch() -> None:
    generator = torch.Generator().manual_seed(0)
    shapes = ((8, 96), (96, 8), (7, 33), (2, 2))
    start = [torch.randn(shape, generator=generator) for shape in shapes]
    ours, theirs = ([torch.nn.Parameter(tensor.clone()) for tensor in start] for _ in range(2))
    mine = AdamW(ours, rate=0.01, betas=(0.9, 0.95), weight_decay=0.1)
    torchs = torch.optim.AdamW(theirs, lr=0.01, betas=(0.9, 0.95), weight_decay=0.1, fused=True)
    for step in range(8):
        mine.rate = torchs.param_groups[0]["lr"] = 0.01 / (1 + step)
        mine.zero_grad()
        torchs.zero_grad()
        for place, shape in enumerate(shapes):
            if place == 3 and step < 4:  # it has no gradient yet, and makes no step
                continue
            gradient = torch.randn(shape, generator=generator)
            ours[place].grad, theirs[place].grad = gradient.clone(), gradient.clone()
        mine.step()
        torchs.step()
        for a, b in zip(ours, theirs, strict=True):
            assert torch.equal(a, b)
            assert mine.state.get(a, {}).keys() == torchs.state.get(b, {}).keys()
            assert all(torch.equal(mine.state[a][key], torchs.state[b][key]) for key in mine.state.get(a, {}))
    assert not torch.equal(ours[0], start[0])
    assert [float(mine.state[p]["step"]) for p in ours] == [8.0, 8.0, 8.0, 4.0]
