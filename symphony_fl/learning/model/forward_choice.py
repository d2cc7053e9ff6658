"""The choice between the plain forward pass and transformers' modules.

The choice depends only on the model. A policy makes it once, when it is built, and reports it in
`Policy.modules_because` and in the log.
"""

from __future__ import annotations

import torch

from symphony_fl.learning.model.forward import Forward


def forward_of(model: torch.nn.Module | Forward) -> Forward:
    """Return a model's forward pass with its current adapter. A `Forward` is returned unchanged."""
    if not isinstance(model, torch.nn.Module):
        return model
    from symphony_fl.learning.model.modules.module_forward import forward_of_modules  # loads transformers

    return forward_of_modules(model)
