"""An adapter merged into its base model, as a plain Transformers folder."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import torch

from symphony_fl.config.options import Recipe
from symphony_fl.errors import get_first_line
from symphony_fl.learning.model.base_model import _source
from symphony_fl.learning.model.model_check import ModelError


def save_merged(recipe: Recipe, adapter: Path, folder: Path, report: Callable[[str], None]) -> None:
    """Merge an adapter into its base model, and save it with the tokenizer and greedy generation settings.

    The weights get the run's dtype, because rounding them to the base model's 16 bits loses part of the adapter.
    Raises ModelError if the model cannot be loaded or merged.
    """
    from peft import PeftModel
    from transformers import AutoModelForCausalLM, AutoTokenizer, GenerationConfig

    options = recipe.model
    report(f"merging into {options.name} as {options.dtype} ...")
    source, revision = _source(options.name), options.revision or "main"
    try:
        tokenizer = AutoTokenizer.from_pretrained(source, revision=revision, trust_remote_code=False)
        base = AutoModelForCausalLM.from_pretrained(
            source,
            revision=revision,
            dtype=getattr(torch, options.dtype),
            trust_remote_code=False,
            use_safetensors=True,
        )
        model = PeftModel.from_pretrained(base, adapter).merge_and_unload(safe_merge=True)
    except (OSError, ValueError, RuntimeError) as error:
        raise ModelError(
            f"model.name = {options.name!r}: cannot be merged: {get_first_line(error)}"
        ) from error
    if options.quantization != "none":
        report(
            f"note: the run used {options.quantization} weights, so the merged model's answers may differ slightly"
        )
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
    tokenizer.save_pretrained(folder, save_jinja_files=False)  # converters read the template from its JSON
