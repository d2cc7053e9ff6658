"""The layers that can hold an adapter, and validation of the requested targets.

peft accepts targets that cannot work here. Both factors of an embedding's adapter would start at zero;
merging an adapter into a tied output layer would also change the embedding; and a vision tower never sees
text. peft also ignores names that match no layer, as long as one name matches.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

import torch
from transformers import PreTrainedModel
from transformers.pytorch_utils import Conv1D

from symphony_fl.learning.model.model_check import ALL_LINEAR, ModelError


def beside_text(model: PreTrainedModel) -> list[str]:
    """Return the names of the modules outside the text path, such as a vision tower."""
    parts = [model.get_decoder(), model.get_output_embeddings()]
    passed = [f"{name}." for name, module in model.named_modules() if any(module is part for part in parts)]
    names = [f"{name}." for name, _ in model.named_modules() if name]
    return [
        name[:-1]
        for name in names
        if not any(name.startswith(part) or part.startswith(name) for part in passed)
    ]


def adaptable(model: PreTrainedModel) -> list[str]:
    """Return the names of the linear layers on the text path whose weights are not tied."""
    owners = Counter(id(parameter) for _, parameter in model.named_parameters(remove_duplicate=False))
    linear = {
        name
        for name, module in model.named_modules()
        if isinstance(module, torch.nn.Linear | Conv1D) and owners[id(module.weight)] == 1
    }
    return sorted(linear - set(beside_text(model)))


def check_targets(
    model: PreTrainedModel,
    targets: str | tuple[str, ...],
    adapted: Sequence[str],
) -> None:
    """Reject targets that match no layer, or whose adapter could not train.

    Parameters
    ----------
    adapted : names of the layers that peft adapted, except experts, which are not separate layers.

    Raises
    ------
    ModelError
        The message names the invalid targets and the valid layers.
    """
    allowed = set(adaptable(model))
    wrong = [_get_leaf_name(name) for name in adapted if name not in allowed]
    if targets != ALL_LINEAR:
        names = (targets,) if isinstance(targets, str) else targets
        wrong += [name for name in names if not any(f".{layer}".endswith(f".{name}") for layer in adapted)]
    if wrong:
        raise unfit(model, sorted(set(wrong)))


def unfit(model: PreTrainedModel, targets: Sequence[str]) -> ModelError:
    """Return the error for invalid targets, which lists the valid ones."""
    names = sorted({_get_leaf_name(name) for name in adaptable(model)})
    return ModelError(
        f"adapter.targets = {', '.join(targets)}: must be linear layers of {type(model).__name__} with "
        f"untied weights, such as [{', '.join(names)}]"
    )


def _get_leaf_name(name: str) -> str:
    """Return the last part of a dotted module name: ``q_proj`` for ``layers.0.self_attn.q_proj``."""
    return name.rpartition(".")[2]
