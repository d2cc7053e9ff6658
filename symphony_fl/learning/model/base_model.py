"""The frozen base model, shared by all agents of a run, identified by its digest and loaded once per process.

The trainable part is in `adapters.py`.
"""

from __future__ import annotations

import hashlib
import json
import logging
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import torch
from safetensors import SafetensorError

from symphony_fl import registry
from symphony_fl.errors import get_first_line
from symphony_fl.learning.model.llama_weights import LlamaWeights, read_llama
from symphony_fl.learning.model.model_check import (
    DTYPES,
    ModelError,
    check_model,
    chosen_device,
    get_plugin_folder,
    is_hub_model,
)
from symphony_fl.learning.model.model_metadata import explain_quantization, is_stored_in_4bit
from symphony_fl.learning.model.modules import quantization as fourbit
from symphony_fl.learning.model.modules.hub import (
    check_hub_model,
    explain_hub_error,
    explain_missing_weights,
    find_snapshot,
)
from symphony_fl.learning.model.threads import one_thread
from symphony_fl.learning.model.tokenizer import FastTokenizer, Tokenizer, check_tokens, read_tokenizer
from symphony_fl.storage.base_record import check_base_record

if TYPE_CHECKING:
    from transformers import PreTrainedModel, PreTrainedTokenizerBase

logger = logging.getLogger(__name__)

_LLAMA_FILES = ("config.json", "generation_config.json", "model.safetensors")


@dataclass(eq=False)
class Base:
    """A frozen model, its tokenizer and the digest of its weights.

    The tokenizer has a pad token. ``end_ids`` are all tokens that end a text: the tokenizer's EOS and those
    in the model's generation settings, such as a chat model's end of turn. `digest` (16 bytes) is the same in
    every process and on every machine for the same weights, dtype and quantization.

    ``loaded`` is the transformers model, or only the weights if the plain forward pass supports them. In that
    case `model` builds the transformers model around the same tensors on demand. ``source`` is the folder or
    hub name, and ``revision`` the branch, tag or commit of a hub name.
    """

    name: str
    loaded: PreTrainedModel | LlamaWeights
    tokenizer: Tokenizer
    digest: bytes
    source: str = ""
    end_ids: tuple[int, ...] = ()
    revision: str = ""
    precision: str = ""  # see `describe_precision`
    _modules: PreTrainedModel | None = field(default=None, init=False, repr=False)
    _tokenizer: PreTrainedTokenizerBase | None = field(default=None, init=False, repr=False)

    @property
    def weights(self) -> LlamaWeights | None:
        """The weights for the plain forward pass, or None if it does not support the model."""
        return self.loaded if isinstance(self.loaded, LlamaWeights) else None

    @property
    def state(self) -> Mapping[str, torch.Tensor]:
        """The state dict from which `digest` was computed."""
        return self.loaded.tensors if isinstance(self.loaded, LlamaWeights) else self.loaded.state_dict()

    @property
    def model(self) -> PreTrainedModel:
        """The transformers model, loaded on first use."""
        if not isinstance(self.loaded, LlamaWeights):
            return self.loaded
        if self._modules is None:
            # In the stored dtype, the weights that are replaced here are mapped but never read.
            self._modules = frozen(load_modules(self.source, revision=self.revision or "main", dtype="auto"))
            self._modules.config.dtype = torch.float32
            for name, parameter in self._modules.named_parameters():
                parameter.data = self.loaded.tensors[name]
        return self._modules

    @property
    def device(self) -> torch.device:
        """The device of the weights."""
        return torch.device("cpu") if self.weights is not None else next(self.model.parameters()).device

    @property
    def vocabulary(self) -> int:
        """The vocabulary size."""
        if self.weights is not None:
            return len(self.weights.tensors["model.embed_tokens.weight"])
        return int(self.model.config.get_text_config().vocab_size)

    @property
    def context(self) -> int | None:
        """The context length in tokens, or None if it is unlimited."""
        if self.weights is not None:
            return self.weights.context
        from symphony_fl.learning.model.modules.module_forward import context_of

        return context_of(self.model)

    def check_adapter(self, folder: Path) -> None:
        """Raise FolderError if the adapter that is saved in `folder` was trained on other weights."""
        check_base_record(folder, self.name, self.digest, self.precision)

    def transformers_tokenizer(self) -> PreTrainedTokenizerBase:
        """Return the transformers tokenizer, loading it on first use."""
        if not isinstance(self.tokenizer, FastTokenizer):
            return self.tokenizer
        if self._tokenizer is None:
            self._tokenizer = load_tokenizer(self.source)
        return self._tokenizer


_bases: dict[tuple[str, ...], Base] = {}


def load_base(
    name: str, *, quantization: str = "none", dtype: str = "float32", device: str = "cpu", revision: str = ""
) -> Base:
    """Load a base model, cached per process: tiny, smollm2, a Hugging Face causal LM, or a folder.

    Raises
    ------
    ModelError
        The model cannot be loaded. The one-line message names the field, its value and the allowed values.
    """
    key = (name, quantization, dtype, device, revision)
    if key not in _bases:
        check_model(name, quantization, revision)
        if dtype not in DTYPES:
            raise ModelError(f"model.dtype = {dtype!r}: unknown; known: {', '.join(DTYPES)}")
        _bases[key] = _load(
            name, quantization, getattr(torch, dtype), _resolve_device(chosen_device(device)), revision
        )
    return _bases[key]


def release_bases() -> None:
    """Empty the cache of `load_base`."""
    _bases.clear()


def ensure_built(name: str) -> None:
    """Build or download a built-in model if it is not cached, without loading it."""
    _source(name)


def weights_digest(state: Mapping[str, torch.Tensor]) -> bytes:
    """Hash the sorted names, dtypes, shapes and bytes of a state dict with SHA-256, truncated to 16 bytes."""
    digest = hashlib.sha256()
    for name, tensor in sorted(state.items()):
        digest.update(f"{name} {tensor.dtype} {tuple(tensor.shape)}\n".encode())
        flat = tensor.detach().to("cpu").contiguous().reshape(-1)
        digest.update(flat.view(torch.uint8).numpy().data)
    return digest.digest()[:16]


def _load(name: str, quantization: str, dtype: torch.dtype, device: torch.device, revision: str = "") -> Base:
    """Load, validate and hash a base model and its tokenizer, without caching. Raises ModelError.

    A supported Llama in unquantized float32 on the CPU is read as `LlamaWeights` instead of a transformers model.
    """
    check_hub_model(name, revision)
    source = _source(name)
    plain = quantization == "none" and dtype == torch.float32 and device.type == "cpu"
    try:
        tokenizer = read_tokenizer(Path(source)) or load_tokenizer(source, revision)
        snapshot = find_snapshot(source, revision, _LLAMA_FILES) if is_hub_model(name) else None
        folder = snapshot or Path(source)
        weights = read_llama(folder) if plain else None
        model = weights or _load_on_device(source, quantization, dtype, device, revision)
        state = model.tensors if isinstance(model, LlamaWeights) else model.state_dict()
        if quantization == "nf4" and is_stored_in_4bit(source, revision):
            assert not isinstance(model, LlamaWeights)
            fourbit.set_dtype(model, dtype)  # the digest covers the stored weights
        _check_weights(state)
        check_tokens(tokenizer, len(_get_embeddings(model)))
    except ModelError:
        raise
    except (OSError, ValueError, KeyError, ImportError, RuntimeError, SafetensorError) as error:
        reason = explain_hub_error(error, source, revision)
        if not reason and isinstance(error, OSError):
            reason = explain_missing_weights(source, revision)
        raise ModelError(
            f"model.name = {name!r}: cannot be loaded: {reason or get_first_line(error)}"
        ) from error
    return Base(
        name,
        model,
        tokenizer,
        weights_digest(state),
        source,
        _read_end_ids(model, tokenizer, folder),
        revision,
        describe_precision(quantization, dtype, device),
    )


def describe_precision(quantization: str, dtype: torch.dtype, device: torch.device) -> str:
    """Name the settings on which the digest of a model's weights depends. Each kind of device quantizes by itself."""
    name = str(dtype).removeprefix("torch.")
    return name if quantization == "none" else f"{name}, {quantization} on {device.type}"


def _read_end_ids(
    model: PreTrainedModel | LlamaWeights, tokenizer: Tokenizer, folder: Path
) -> tuple[int, ...]:
    """Return the tokenizer's EOS id, followed by those of the generation settings."""
    if isinstance(model, LlamaWeights):
        file = folder / "generation_config.json"
        configured = json.loads(file.read_text("utf-8")).get("eos_token_id") if file.is_file() else None
    else:
        configured = None if model.generation_config is None else model.generation_config.eos_token_id
    others = configured if isinstance(configured, list) else [configured]
    return tuple(
        dict.fromkeys([tokenizer.eos_token_id, *(token_id for token_id in others if token_id is not None)])
    )


def _check_weights(state: Mapping[str, torch.Tensor]) -> None:
    """Raise ValueError if a weight is not finite, since sampling would then fail with any adapter."""
    for name, tensor in state.items():
        # The extremes propagate NaN, and need no copy of the tensor.
        if tensor.is_floating_point() and tensor.numel() and not all(map(torch.isfinite, tensor.aminmax())):
            raise ValueError(f"its weights {name} are not finite")


def _get_embeddings(model: PreTrainedModel | LlamaWeights) -> torch.Tensor:
    """Return the input embedding matrix, with one row per token."""
    if isinstance(model, LlamaWeights):
        return model.tensors["model.embed_tokens.weight"]
    weight: torch.Tensor = model.get_input_embeddings().weight
    return weight


def _load_on_device(
    source: str, quantization: str, dtype: torch.dtype, device: torch.device, revision: str
) -> PreTrainedModel:
    """Load a frozen transformers model, in 4 bits for `nf4`. On a CPU, large quantized models are cached on disk."""
    if quantization != "nf4":
        placement: dict[str, Any] = {"device_map": {"": device}}
        if (
            device.type == "cpu"
        ):  # most checkpoints have 16 bits, and would stay mapped next to their float32 copies
            placement = {"streamed": dtype == torch.float32}
        return frozen(load_modules(source, revision=revision or "main", dtype=dtype, **placement))
    from symphony_fl.learning.model.modules.quantized_cache import load_cached, name_cache_entry

    fourbit.probe(device)
    load = partial(load_modules, quantized=True, dtype=dtype, device_map={"": device})

    def quantize() -> PreTrainedModel:
        with one_thread():  # the mean of the scales, and so the digest, depends on the thread count
            return load(source, revision=revision or "main", quantization_config=fourbit.nf4_config(dtype))

    if is_stored_in_4bit(source, revision):
        model = load(source, revision=revision or "main")
    else:
        entry = name_cache_entry(source, revision, dtype) if device.type == "cpu" else None
        model = quantize() if entry is None else load_cached(entry, quantize, load)
    model.name_or_path = model.config.name_or_path = source  # saved adapters must not name the cache
    fourbit.make_trainable(model)
    if device.type == "cpu":
        fourbit.enable_tiling(model)
    return frozen(model)


def load_modules(
    source: str, *, quantized: bool = False, streamed: bool = False, **options: Any
) -> PreTrainedModel:
    """Load a transformers model from a folder or hub name, without remote code or pickles.

    ``streamed`` reads one tensor at a time instead of mapping the files.

    Raises
    ------
    ValueError
        The files lack some weights, which transformers would initialize randomly; or they are quantized
        although neither ``quantized`` nor ``options`` request it.
    """
    from transformers import AutoModelForCausalLM
    from transformers.utils.logging import disable_progress_bar

    from symphony_fl.learning.model.modules.checkpoint_reader import stream_pretrained

    disable_progress_bar()  # every agent would draw its own loading bar
    model: PreTrainedModel
    quantizing = "quantization_config" in options
    load = stream_pretrained if quantizing or streamed else AutoModelForCausalLM.from_pretrained
    model, loading_info = load(
        source,
        trust_remote_code=False,
        use_kernels=False,  # compiled code that would be fetched from the hub
        use_safetensors=True,
        output_loading_info=True,
        **options,
    )
    model.name_or_path = model.config.name_or_path = source
    if loading_info["missing_keys"]:
        raise ValueError(f"its files lack the weights {', '.join(sorted(loading_info['missing_keys'])[:3])}")
    if not (quantized or quantizing) and getattr(model.config, "quantization_config", None):
        raise ValueError(explain_quantization(model.config.to_dict()))
    return model


def load_tokenizer(source: str, revision: str = "") -> PreTrainedTokenizerBase:
    """Load a transformers tokenizer that pads on the left, with EOS if it has no pad token."""
    from transformers import AutoTokenizer

    tokenizer: PreTrainedTokenizerBase = AutoTokenizer.from_pretrained(
        source, revision=revision or "main", trust_remote_code=False
    )
    tokenizer.padding_side = "left"
    tokenizer.split_special_tokens = True  # special tokens in a text are plain text; see `tokenizer.py`
    if tokenizer.pad_token_id is None:
        tokenizer.pad_token = tokenizer.eos_token
    return tokenizer


def frozen(model: PreTrainedModel) -> PreTrainedModel:
    """Disable the model's gradients, switch it to evaluation mode, and return it."""
    model.requires_grad_(False)
    model.eval()
    return model


def _source(name: str) -> str:
    """Return the folder or hub name for transformers, building or downloading a built-in model on first use."""
    if name == "smollm2":
        from symphony_fl.learning.model.smollm2 import smollm2_folder

        return str(smollm2_folder())
    if name in registry.items("models"):
        return get_plugin_folder(name)
    folder = Path(name).expanduser()
    return str(folder) if folder.is_dir() else name


def _resolve_device(device: str) -> torch.device:
    """Parse and test a device name, and make an indexed CUDA device current. Raises ModelError if it is unusable."""
    try:
        resolved = torch.device(device)
        torch.empty(0, device=resolved)
        if resolved.type == "cuda" and resolved.index is not None:
            torch.cuda.set_device(resolved)  # or libraries would take memory on the first GPU, too
    except (RuntimeError, AssertionError) as error:  # torch: AssertionError for a build without CUDA
        raise ModelError(f"model.device = {device!r}: not usable here: {get_first_line(error)}") from error
    return resolved
