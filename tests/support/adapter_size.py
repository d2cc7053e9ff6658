"""An adapter's parameter count, computed without loading the model."""

from __future__ import annotations

from pathlib import Path

import torch
from transformers import AutoConfig, AutoModelForCausalLM, PretrainedConfig, PreTrainedModel

from symphony_fl.learning.model.adapters import is_trained
from symphony_fl.learning.model.layer_adapters import AdapterSettings
from symphony_fl.learning.model.model_check import check_adapter
from symphony_fl.learning.model.modules.peft_adapters import adapter_parameters, attach


def trainable_parameters(
    model: PretrainedConfig | PreTrainedModel | str | Path,
    rank: int,
    targets: str | tuple[str, ...] = "all-linear",
    kind: str = "lora",
) -> int:
    """Count an adapter's trainable parameters (P) from the model's configuration alone.

    `model` is a configuration, a folder or Hugging Face name that holds one, or a model. The module tree is
    built on torch's meta device: shapes without storage.
    """
    check_adapter(kind, rank, float(rank), targets)
    if isinstance(model, str | Path):
        model = AutoConfig.from_pretrained(str(model), trust_remote_code=False)
    if isinstance(model, PretrainedConfig):
        with torch.device("meta"):
            model = AutoModelForCausalLM.from_config(model, trust_remote_code=False)
    with torch.device("meta"):
        peft_model = attach(model, AdapterSettings(kind, rank, float(rank), targets, 0.0))
    return sum(p.numel() for name, p in adapter_parameters(peft_model) if is_trained(kind, name))
