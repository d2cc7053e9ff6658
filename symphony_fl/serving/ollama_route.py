"""The way of a merged model into Ollama: by Ollama's own converter where that is faithful, or else through GGUF."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path

from symphony_fl.storage.folders import quote_path

MODELFILE = "Modelfile"
GGUF_MODELFILE = "Modelfile-gguf"
GGUF = "model.gguf"

# The architectures and RoPE types for which Ollama 0.24's converter was compared with Transformers.
_CONVERTED = {
    "LlamaForCausalLM": ("default", "llama3"),
    "Qwen2ForCausalLM": ("default",),
    "Lfm2ForCausalLM": ("default",),
}
# Ollama recognizes a tokenizer by the SHA-256 of its splitting patterns: those of Llama 3 and Qwen2.
_KNOWN_SPLITS = ("d98f9631be1e9607", "1ff7f41064896984")
# Model types for which Ollama replaces TEMPLATE by a built-in renderer.
_OWN_RENDERER = ("gemma4", "laguna", "nemotron_h")


def write_modelfiles(folder: Path, modelfile: str) -> None:
    """Write the Modelfile of the merged model in `folder`, and its twin for the GGUF file.

    Both name the GGUF file if Ollama's own converter would change the model's answers.
    """
    converted = modelfile.replace("FROM .", f"FROM ./{GGUF}", 1)
    (folder / MODELFILE).write_text(
        converted if _find_converter_fault(folder) else modelfile, encoding="utf-8"
    )
    (folder / GGUF_MODELFILE).write_text(converted, encoding="utf-8")


def format_conversion(folder: Path) -> str:
    """Return the command that converts the merged model in `folder` to GGUF."""
    return (
        f"python llama.cpp/convert_hf_to_gguf.py {quote_path(folder)} --outtype f16 "
        f"--outfile {quote_path(folder / GGUF)}"
    )


def describe_route(folder: Path) -> list[str]:
    """Return notes with the commands that import the merged model in `folder` into Ollama."""
    config = json.loads((folder / "config.json").read_bytes())
    architecture = config["architectures"][0]
    scaling = config.get("rope_scaling") or {}
    if fault := _find_converter_fault(folder):
        notes = [
            f"note: {fault}; import it through GGUF:",
            format_conversion(folder),
            f"ollama create NAME -f {quote_path(folder / GGUF_MODELFILE)}",
        ]
    else:
        notes = [f"import it with: ollama create NAME -f {quote_path(folder / MODELFILE)}"]
    if scaling.get("type") == "longrope":
        notes.append(
            "warning: run the converter with Transformers 4; with 5, it drops this model's RoPE scaling"
        )
    if config["model_type"].startswith(_OWN_RENDERER):
        notes.append(
            f"warning: Ollama ignores the Modelfile's TEMPLATE for {architecture}; build each prompt as the "
            'model card does, and send it with "raw": true'
        )
    return notes


def _find_converter_fault(folder: Path) -> str:
    """Return why Ollama's own converter does not suit the merged model in `folder`; empty if it does."""
    config = json.loads((folder / "config.json").read_bytes())
    architecture = config["architectures"][0]
    if (config.get("rope_scaling") or {}).get("type", "default") not in _CONVERTED.get(architecture, ()):
        return f"Ollama may reject or misread this {architecture}"
    if not _hash_splits(folder).startswith(_KNOWN_SPLITS):
        return "Ollama's own converter changes how this model tokenizes text"
    return ""


def _hash_splits(folder: Path) -> str:
    """Return the SHA-256 of the patterns by which the folder's tokenizer splits a text."""
    file = folder / "tokenizer.json"
    splitter = json.loads(file.read_bytes())["pre_tokenizer"] if file.is_file() else None
    patterns = (
        step.get("pattern", {}).get("Regex", "") for step in (splitter or {}).get("pretokenizers", ())
    )
    return hashlib.sha256("".join(patterns).encode()).hexdigest()
