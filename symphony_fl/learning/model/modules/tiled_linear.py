"""A 4-bit linear layer that decodes faster on CPUs.

bitsandbytes dequantizes the whole weight into new memory for every product. With few input rows, the page faults
cost more than the arithmetic. Dequantizing in tiles reuses one small allocation.
"""

from __future__ import annotations

import torch
from bitsandbytes.functional import QuantState, dequantize_4bit, dequantize_blockwise
from bitsandbytes.nn import Linear4bit

from symphony_fl.learning.model.heap import trim_heap

TILE_ELEMENTS = 1 << 19
MAX_INPUT_ROWS = 32


class TiledLinear4bit(Linear4bit):
    """Tiles small CPU batches that need no gradient. All other products are left to bitsandbytes."""

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        """Apply the layer. For a small CPU batch without gradient, dequantize the weight a tile of rows at a time."""
        state = self.weight.quant_state
        tile_rows = max(1, TILE_ELEMENTS // self.in_features)
        if (
            x.device.type != "cpu"
            or torch.is_grad_enabled()
            or x.numel() > MAX_INPUT_ROWS * self.in_features
            or self.out_features <= 2 * tile_rows
            or self.in_features % state.blocksize  # blocks would span tiles
            or not state.nested
            or x.dtype != state.dtype
        ):
            return self._multiply_whole(x)
        scales = (dequantize_blockwise(state.absmax, state.state2) + state.offset).view(self.out_features, -1)
        packed = self.weight.data.view(self.out_features, -1)
        outputs = []
        for tile, absmax in zip(packed.split(tile_rows), scales.split(tile_rows), strict=True):
            tile_state = QuantState(
                absmax.view(-1),
                shape=torch.Size((len(tile), self.in_features)),
                blocksize=state.blocksize,
                quant_type=state.quant_type,
                dtype=state.dtype,
            )
            outputs.append(torch.nn.functional.linear(x, dequantize_4bit(tile.view(-1, 1), tile_state)))
        output = torch.cat(outputs, dim=-1)
        return output if self.bias is None else output + self.bias.to(output.dtype)

    def _multiply_whole(self, x: torch.Tensor) -> torch.Tensor:
        """Run bitsandbytes' untiled forward pass. For a large layer, trim the heap after it and during backward."""
        output: torch.Tensor = super().forward(x)
        # Each dequantized weight leaves a gap between the saved activations, gigabytes over a pass.
        if self.in_features * self.out_features > TILE_ELEMENTS:
            trim_heap()
            if output.requires_grad:
                output.register_hook(lambda gradient: trim_heap())  # type: ignore[no-untyped-call]
        return output
