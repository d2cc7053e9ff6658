"""Which layers of a model an adapter can be in, and what is refused by name.

peft takes more than would learn here: both factors of an embedding's adapter begin at zero; an adapter in an output
layer that shares its weights with the embedding would change both once it is merged; the vision part of a model never
reads a text. And peft overlooks names that fit no layer as long as one fits.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

import torch
from transformers import PreTrainedModel
from transformers.pytorch_utils import Conv1D

from symphony_fl.learning.model.model_check import ALL_LINEAR, ModelError


def beside_text(model: PreTrainedModel) -> list[str]:
    """The names of the modules that no text passes, such as those for images."""
    parts = [model.get_decoder(), model.get_output_embeddings()]
    passed = [f"{name}." for name, module in model.named_modules() if any(module is part for part in parts)]
    names = [f"{name}." for name, _ in model.named_modules() if name]
    return [
        name[:-1]
        for name in names
        if not any(name.startswith(part) or part.startswith(name) for part in passed)
    ]


def adaptable(model: PreTrainedModel) -> list[str]:
    """The names of the linear layers that text passes and whose weights are theirs alone."""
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
    """Refuse targets in which an adapter would never learn, and those that name nothing.

    Parameters
    ----------
    adapted : the names of the layers that peft put an adapter into, without experts, which have no layers of their own

    Raises
    ------
    ModelError
        It names the targets, and the layers that can be adapted.
    """
    allowed = set(adaptable(model))
    wrong = [_last(name) for name in adapted if name not in allowed]
    if targets != ALL_LINEAR:
        names = (targets,) if isinstance(targets, str) else targets
        wrong += [name for name in names if not any(f".{layer}".endswith(f".{name}") for layer in adapted)]
    if wrong:
        raise unfit(model, sorted(set(wrong)))


def unfit(model: PreTrainedModel, targets: Sequence[str]) -> ModelError:
    """The refusal of these targets."""
    names = sorted({_last(name) for name in adaptable(model)})
    return ModelError(
        f"adapter.targets = {', '.join(targets)}: must be linear layers of {type(model).__name__} with "
        f"untied weights, such as [{', '.join(names)}]"
    )


def _last(name: str) -> str:
    return name.rpartition(".")[2]
