"""Corrupt model folders give a one-line error, whether read with or without transformers."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest
import torch
from random_models import character_tokenizer, save_random_model
from safetensors.torch import load_file, save_file

from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.model.model_check import ModelError, check_model


def _truncate(folder: Path) -> None:
    whole = (folder / "model.safetensors").read_bytes()
    (folder / "model.safetensors").write_bytes(whole[: len(whole) // 2])


def _change_weights(folder: Path, change: Callable[[dict[str, torch.Tensor], str], object]) -> None:
    state = load_file(folder / "model.safetensors")
    change(state, sorted(name for name in state if ".1." in name)[0])
    save_file(state, folder / "model.safetensors", metadata={"format": "pt"})


def _special_token(folder: Path, kind: str) -> None:
    """As fine-tuned models do that were saved without resizing their embeddings."""
    tokenizer = character_tokenizer()
    tokenizer.add_special_tokens({kind: "[NEW]"})
    tokenizer.save_pretrained(folder)


def _quantize(folder: Path) -> None:
    config = json.loads((folder / "config.json").read_text())
    config["quantization_config"] = {"quant_method": "bitsandbytes", "load_in_4bit": True}
    (folder / "config.json").write_text(json.dumps(config))


DAMAGE: dict[str, tuple[Callable[[Path], object], str]] = {
    "truncated weights": (_truncate, "cannot be loaded: Error while deserializing header"),
    "empty weights": (lambda f: (f / "model.safetensors").write_bytes(b""), "cannot be loaded: "),
    "a weight is missing": (
        lambda f: _change_weights(f, lambda state, name: state.pop(name)),
        "its files lack the weights ",
    ),
    "a weight of another shape": (
        lambda f: _change_weights(f, lambda state, name: state.update({name: torch.ones(1)})),
        "cannot be loaded: ",
    ),
    "a weight is no number": (
        lambda f: _change_weights(f, lambda state, name: state[name].fill_(torch.nan)),
        "are not finite",
    ),
    "no tokenizer": (lambda f: [path.unlink() for path in f.glob("tokenizer*")], "contains no tokenizer"),
    "a damaged tokenizer": (lambda f: (f / "tokenizer.json").write_text("{"), "cannot be loaded: "),
    "padding beyond the embeddings": (
        lambda f: _special_token(f, "pad_token"),
        "padding token has ID 76, but its embeddings only cover IDs 0 to 75",
    ),
    "an end beyond the embeddings": (
        lambda f: _special_token(f, "eos_token"),
        "end of sequence token has ID 76, but its embeddings only cover IDs 0 to 75",
    ),
    "a damaged configuration": (lambda f: (f / "config.json").write_text("{"), "not a valid JSON file"),
    "an unknown model": (lambda f: (f / "config.json").write_text('{"model_type": "abacus"}'), "`abacus`"),
    "no causal LM": (lambda f: (f / "config.json").write_text('{"model_type": "t5"}'), "cannot be loaded: "),
    "quantized weights": (_quantize, "its weights are quantized to 4 bit; set model.quantization=nf4"),
}


@pytest.mark.parametrize("architecture", ["llama", "gpt2"])
@pytest.mark.parametrize("damage", DAMAGE)
def test_a_corrupt_folder_is_rejected_in_one_line(architecture: str, damage: str, tmp_path: Path) -> None:
    folder = save_random_model(tmp_path / "model", architecture)
    change, message = DAMAGE[damage]
    change(folder)
    with pytest.raises(ModelError) as caught:
        load_base(str(folder))
    said = str(caught.value)
    assert said.startswith(f"model.name = {str(folder)!r}: ") and message in said and "\n" not in said


def test_a_folder_without_a_tokenizer_is_rejected_before_anything_is_loaded(tmp_path: Path) -> None:
    """GPT-2's tokenizer would be made of nothing, and every text be empty."""
    folder = save_random_model(tmp_path / "model", "gpt2")
    check_model(str(folder))
    for path in folder.glob("tokenizer*"):
        path.unlink()
    with pytest.raises(ModelError, match="contains no tokenizer"):
        check_model(str(folder))
