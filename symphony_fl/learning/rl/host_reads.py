"""Reads from the model's device, each of which waits for an accelerator."""

from __future__ import annotations

from typing import Any

import torch


def read_tokens(ids: torch.Tensor, logprobs: torch.Tensor) -> tuple[list[Any], list[Any]]:
    """Return token ids and their log-probabilities as lists, in one read. float32 holds every id below 2**24."""
    both = torch.stack([ids.float(), logprobs]).cpu()
    return both[0].long().tolist(), both[1].tolist()
