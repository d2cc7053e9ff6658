"""Configuration and tokenizer files that Transformers 4, Ollama and llama.cpp also read.

Transformers 5 renames or omits settings when it saves. The other readers then silently use their defaults, such as a
RoPE base of 10,000, so an export holds both forms.
"""

from __future__ import annotations

import json
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Any

from symphony_fl.build.learners import task_form
from symphony_fl.config.options import Recipe
from symphony_fl.learning.model.base_model import _source
from symphony_fl.learning.model.model_metadata import read_model_metadata
from symphony_fl.learning.model.text_model import load_text_model

_SENTENCEPIECE_FILES = ("tokenizer.model", "added_tokens.json")
_STALE_KEYS = ("quantization_config", "auto_map", "torch_dtype", "_name_or_path")
_GLOBAL_KEYS = {"head_dim": "global_head_dim", "num_key_value_heads": "num_global_key_value_heads"}
# Models with RoPE settings per layer type that Transformers 4 knows.
_LAYERED_ROPE = ("gemma3_text", "gemma3n_text", "olmo3")
_GRANITE_LAYERS = {"full_attention": "attention", "linear_attention": "mamba"}


def adds_bos(recipe: Recipe) -> bool:
    """Return whether a server should prepend BOS: the tokenizer does, and the run's prompts start with it."""
    model = load_text_model(recipe.model.name, recipe.model.revision)
    if model.tokenizer("")["input_ids"][:1] != [model.tokenizer.bos_token_id]:
        return False
    form = task_form(recipe)
    return not form.chat or form.question(model, "?").text.startswith(model.tokenizer.bos_token)


def save_tokenizer(recipe: Recipe, folder: Path) -> None:
    """Save the base model's tokenizer, with its SentencePiece files if it has any."""
    from transformers import AutoTokenizer
    from transformers.models.auto.tokenization_auto import get_tokenizer_config
    from transformers.utils import cached_file

    source = _source(recipe.model.name)
    revision = recipe.model.revision or "main"
    tokenizer = AutoTokenizer.from_pretrained(source, revision=revision, trust_remote_code=False)
    tokenizer.save_pretrained(folder, save_jinja_files=False)  # converters read the template from its JSON
    with suppress(OSError):  # most models have none
        for name in _SENTENCEPIECE_FILES:
            if path := cached_file(source, name, revision=revision):
                shutil.copyfile(path, folder / name)
    file = folder / "tokenizer_config.json"
    config = json.loads(file.read_bytes())
    if isinstance(config.get("extra_special_tokens"), list):
        config["additional_special_tokens"] = config.pop("extra_special_tokens")
    if named := config.pop("model_specific_special_tokens", None):
        config["extra_special_tokens"] = named
    if get_tokenizer_config(source, revision=revision).get("tokenizer_class") == "GPT2Tokenizer":
        config["tokenizer_class"] = "GPT2Tokenizer"  # llama.cpp tells Phi-4 from Phi-3 by this name
    elif (folder / "tokenizer.json").is_file():  # other classes rebuild it, differently in each version
        config["tokenizer_class"] = "PreTrainedTokenizerFast"
    config["model_input_names"] = ["input_ids", "attention_mask"]
    config["add_bos_token"] = adds_bos(recipe)
    config["added_tokens_decoder"] = {
        index: token.__getstate__() for index, token in tokenizer.added_tokens_decoder.items()
    }
    file.write_text(json.dumps(config, indent=2), encoding="utf-8")


def add_legacy_config(recipe: Recipe, folder: Path) -> None:
    """Extend a saved `config.json` by the former names of its keys, and by the base model's keys that it lost."""
    file = folder / "config.json"
    config = json.loads(file.read_bytes())
    base = read_model_metadata(recipe.model.name, recipe.model.revision)
    if base is not None and base.config.get("model_type") == config["model_type"]:
        config = {key: value for key, value in base.config.items() if key not in _STALE_KEYS} | config
        if config.get("text_config"):
            config["text_config"] = base.config.get("text_config", {}) | config["text_config"]
    text = config.get("text_config") or config
    text |= _build_legacy_rope(text)
    if config["model_type"].startswith("gemma4"):
        for layer in (text.get("per_layer_config") or {}).values():  # the layers with global attention
            text |= {_GLOBAL_KEYS[key]: value for key, value in layer.items() if key in _GLOBAL_KEYS}
    if config["model_type"] == "granitemoehybrid":  # llama.cpp reads any other name as a Mamba layer
        text["layer_types"] = [_GRANITE_LAYERS.get(kind, kind) for kind in text["layer_types"]]
    if "num_local_experts" in text:
        text.setdefault("num_experts", text["num_local_experts"])
    file.write_text(json.dumps(config, indent=2, sort_keys=True), encoding="utf-8")


def _build_legacy_rope(config: dict[str, Any]) -> dict[str, Any]:
    """Translate `rope_parameters` to `rope_theta`, `rope_scaling` and their relatives; empty if it has no such form."""
    rope = dict(config.get("rope_parameters") or {})
    legacy = {}
    if config.get("model_type") in _LAYERED_ROPE and "full_attention" in rope:
        legacy["rope_local_base_freq"] = rope["sliding_attention"]["rope_theta"]
        rope = dict(rope["full_attention"])
    if "rope_theta" not in rope:
        return {}
    legacy |= {key: rope.pop(key) for key in ("rope_theta", "partial_rotary_factor") if key in rope}
    kind = rope.get("rope_type", "default")
    if kind == "longrope" and config.get("model_type") == "phi3":  # Transformers 4 rejects any further key
        rope = {key: rope[key] for key in ("short_factor", "long_factor")}
    if kind != "default":
        legacy["rope_scaling"] = rope | {"type": kind}
    return legacy
