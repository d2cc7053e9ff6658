"""An adapter merged into its base model, as a plain Transformers folder."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import torch

from symphony_fl.config.options import Recipe
from symphony_fl.errors import get_first_line
from symphony_fl.learning.model.base_model import _load_on_device, _source, describe_precision, weights_digest
from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.learning.model.modules.quantization import dequantize
from symphony_fl.learning.model.text_model import load_text_model
from symphony_fl.serving.portable import add_legacy_config, save_tokenizer
from symphony_fl.storage.base_record import check_base_record
from symphony_fl.storage.folders import FolderError


def save_merged(recipe: Recipe, adapter: Path, folder: Path, report: Callable[[str], None]) -> None:
    """Merge an adapter into its base model, and save it with the tokenizer and greedy generation settings.

    The weights get the run's dtype, because rounding them to the base model's 16 bits loses part of the adapter.
    A 4-bit model is dequantized, because the adapter was trained on its rounded weights.
    Raises ModelError if the model cannot be loaded or merged, and FolderError if it has changed since training.
    """
    from peft import LoraConfig, PeftModel
    from transformers import GenerationConfig

    from symphony_fl.learning.model.modules.peft_adapters import has_transposed_layers

    options = recipe.model
    report(f"merging into {options.name} as {options.dtype} ...")
    tokenizer = load_text_model(options.name, options.revision).tokenizer
    dtype = getattr(torch, options.dtype)
    device = torch.device("cpu")
    try:
        base = _load_on_device(_source(options.name), options.quantization, dtype, device, options.revision)
        precision = describe_precision(options.quantization, dtype, device)
        check_base_record(adapter, options.name, weights_digest(base.state_dict()), precision)
        if options.quantization != "none":
            dequantize(base, dtype)
        config = LoraConfig.from_pretrained(str(adapter))
        # GPT-2's transposed layers were linear ones during 4-bit training.
        config.fan_in_fan_out = has_transposed_layers(base)
        model = PeftModel.from_pretrained(base, adapter, config=config).merge_and_unload(safe_merge=True)
    except FolderError:
        raise
    except (OSError, ValueError, RuntimeError) as error:
        raise ModelError(
            f"model.name = {options.name!r}: cannot be merged: {get_first_line(error)}"
        ) from error
    ends = model.generation_config.eos_token_id
    ends = [tokenizer.eos_token_id, *(ends if isinstance(ends, list) else [ends])]
    ends = [end for end in dict.fromkeys(ends) if end is not None]
    model.generation_config = GenerationConfig(  # type: ignore[no-untyped-call]
        max_new_tokens=recipe.learner.max_new_tokens,
        bos_token_id=model.generation_config.bos_token_id,
        eos_token_id=ends,
        pad_token_id=ends[0] if tokenizer.pad_token_id is None else tokenizer.pad_token_id,
    )
    model.save_pretrained(folder)
    add_legacy_config(recipe, folder)
    save_tokenizer(recipe, folder)
