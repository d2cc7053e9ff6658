"""The trainable part of an agent: a LoRA adapter as one flat float32 vector with a fixed layout.

Hu et al., "LoRA: Low-Rank Adaptation of Large Language Models", ICLR 2022: a frozen W becomes
W + (alpha / r) B A with A [r, in] and B [out, r]. Kinds:

- `lora`: A and B are trained and exchanged.
- `lora_fa`: A is drawn from the run's seed and frozen, and only B is trained and exchanged. Averaging B then
  averages the product exactly (Zhang et al., "LoRA-FA", 2023; Sun et al., "FFA-LoRA", ICLR 2024).
- `lora_sb`: an r x r core between frozen bases of W's dominant singular subspaces (`core_adapter.py`).
- `cores`: a wider core between calibrated bases (`calibration.py`), which `load_bases` installs.

The adapter is float32 for any dtype of the base. Its parameters are views into one flat tensor, so reading or
replacing an adapter is one copy.
"""

from __future__ import annotations

import gc
import hashlib
import logging
import math
from collections.abc import Hashable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

import numpy as np
import torch
from safetensors.torch import save_file

from symphony_fl.exchange.flat import Layout
from symphony_fl.learning.model.base_model import Base, load_base, release_bases
from symphony_fl.learning.model.core_adapter import CoredB
from symphony_fl.learning.model.forward import BudgetedForward, KeptSequence, LlamaForward
from symphony_fl.learning.model.heap import release_free_pages
from symphony_fl.learning.model.layer_adapters import (
    AdapterSettings,
    LayerAdapter,
    draw_bases,
    factors,
    layer_adapters,
    named_parameters,
    save_adapters,
    save_factors,
)
from symphony_fl.learning.model.llama_forward import Llama, read_prefix
from symphony_fl.learning.model.model_check import ALL_LINEAR, check_adapter, choose_plain_rank
from symphony_fl.learning.model.observation import Observer, observe_modules
from symphony_fl.learning.model.packed_linear import release_packed_weights
from symphony_fl.learning.model.prefix_cache import Prefix, SharedPrefix
from symphony_fl.storage.base_record import write_base_record
from symphony_fl.storage.bases import BASES, CORES, read_bases, read_checksum
from symphony_fl.storage.folders import FolderError

if TYPE_CHECKING:
    from peft import PeftModel

logger = logging.getLogger(__name__)

KEPT_ADAPTERS = 2  # whose last sequences stay cached
_STREAM = 0x41  # separates the adapter's random stream from others drawn from the same seed


class Policy:
    """A base model with one adapter, the policy of eq. 7. One per process; agents' adapters are swapped in.

    If `llama_forward.py` supports the model, neither transformers' modules nor peft are loaded; `model`
    builds them on demand. The base model is never modified: the modules are a copy of its tree that shares
    its tensors.

    Attributes
    ----------
    modules_because
        The reason for using transformers' modules; None if the plain forward pass is used (`forward.py`).

    Raises
    ------
    ModelError
        The kind, rank or targets do not fit the model.
    """

    def __init__(
        self,
        base: Base,
        *,
        kind: str = "lora",
        rank: int,
        alpha: float,
        targets: str | tuple[str, ...] = "all-linear",
        dropout: float = 0.0,
        plain: bool = True,
        layers: int = 0,
        autocast: bool = False,
    ) -> None:
        """Attach an adapter. ``plain=False`` forces transformers' modules instead of the plain forward pass.

        ``layers`` above 0 adapts only that many of the last layers. ``autocast`` lets the plain forward pass of a
        wide model multiply in bfloat16.
        """
        check_adapter(kind, rank, alpha, targets)
        self.base = base
        self.kind = kind
        self.alpha = alpha
        self._autocast = autocast
        self._settings = AdapterSettings(
            kind, rank, alpha, ALL_LINEAR if targets == (ALL_LINEAR,) else targets, dropout, layers
        )
        self._adapters: dict[str, LayerAdapter] | None = None
        self._modules: PeftModel | None = None
        self._adapter_is_on = True
        self._kept: dict[object, dict[Hashable, KeptSequence]] = {}
        self._observer: Observer | None = None
        self._shared_prefix: SharedPrefix | None = None
        self._held_prefixes: dict[Hashable, Prefix] | None = None
        self._known_prefix = 0
        with torch.random.fork_rng(devices=[]):  # A is drawn from the global generator
            if plain and base.weights is not None:
                self._adapters = layer_adapters(base.weights, self._settings)
            named = (
                named_parameters(self._adapters)
                if self._adapters is not None
                else self._list_module_parameters()
            )
        self._frozen_seed: int | None = None
        self._bases_checksum = ""
        self._fingerprint = b""
        self._frozen: dict[str, torch.nn.Parameter] = {}
        self._trained: dict[str, torch.nn.Parameter] = {}
        for name, parameter in named:
            if is_trained(kind, name):
                self._trained[name] = parameter
            else:
                parameter.requires_grad_(False)
                self._frozen[name] = parameter
        self.layout = Layout(
            names=tuple(self._trained), shapes=tuple(tuple(p.shape) for p in self._trained.values())
        )
        self._flat = _flatten_parameters(self._trained, self.layout.size)
        self.modules_because = self._find_reason_for_modules() if plain else "asked for"
        logger.info(
            "%s with %s: forward pass uses %s",
            base.name,
            kind,
            "llama_forward" if self.modules_because is None else f"transformers ({self.modules_because})",
        )

    @property
    def model(self) -> PeftModel:
        """The peft model with this adapter, built on first use."""
        if self._modules is None:
            from symphony_fl.learning.model.modules.peft_adapters import attach, install, share_weights

            with torch.random.fork_rng(devices=[]):
                self._modules = attach(share_weights(self.base.model), self._settings)
            if self._adapters is not None:
                install(self._modules, self._adapters)
        return self._modules

    def forward(self, *, train: bool, common_start: int = 0) -> BudgetedForward:
        """Return the forward pass with the current adapter. Call this again after the adapter changes.

        ``train`` enables the adapter's dropout. The base model's stays off, as it is during sampling.
        For some rows of a batch, ``common_start`` is the number of tokens that all its prompts share. The rows then
        reuse the batch's prefix instead of reading a longer one of their own.
        """
        self._check_views()
        forward = self._build_forward(train, common_start)
        forward.recall = self._recall_sequences
        return forward

    def _recall_sequences(self) -> dict[Hashable, KeptSequence]:
        """Return what was read with the current adapter, if that is one of the last `KEPT_ADAPTERS`."""
        key = (
            hashlib.sha256(self.get()).digest(),
            self._adapter_is_on,
            self._frozen_seed,
            self._bases_checksum,
        )
        kept = self._kept[key] = self._kept.pop(key, {})
        for stale in list(self._kept)[:-KEPT_ADAPTERS]:
            del self._kept[stale]
        return kept

    def _build_forward(self, train: bool, common_start: int) -> BudgetedForward:
        if self._adapters is not None:
            assert self.base.weights is not None
            adapters = factors(self._adapters, self._settings) if self._adapter_is_on else {}
            llama = self.base.weights.with_adapters(adapters, autocast=self._autocast)
            return self._wrap_llama(llama, common_start)
        from symphony_fl.learning.model.modules.module_forward import ModuleForward, llama_of

        if self.modules_because is None:
            return self._wrap_llama(llama_of(self.model, autocast=self._autocast), common_start)
        for name, module in self.model.named_modules():
            module.training = train and ".lora_dropout" in name
        return ModuleForward(self.model)

    def _wrap_llama(self, llama: Llama, common_start: int) -> LlamaForward:
        return LlamaForward(
            replace(
                llama,
                observer=self._observer,
                shared_prefix=self._shared_prefix,
                held_prefixes=self._held_prefixes,
                prefix_limit=common_start,
                known_prefix=self._known_prefix,
            )
        )

    @contextmanager
    def share_prefix(self) -> Iterator[None]:
        """Let the passes with gradient inside the context share a long prefix (`prefix_cache.py`).

        The adapter's gradient is complete only after the context, and all its passes need the same adapter.
        """
        self._shared_prefix = SharedPrefix(
            lambda ids: read_prefix(cast(LlamaForward, self.forward(train=True)).llama, ids)
        )
        try:
            yield
            self._shared_prefix.backward()
        finally:
            self._shared_prefix = None

    @contextmanager
    def hold_prefixes(self) -> Iterator[None]:
        """Make each long prefix a constant of the passes with gradient inside the context, across optimizer steps."""
        self._held_prefixes = {}
        try:
            yield
        finally:
            self._held_prefixes = None

    @contextmanager
    def keep_prefix(self, tokens: int) -> Iterator[None]:
        """Let the passes that are built inside the context cache their first `tokens`, however few those are."""
        self._known_prefix = tokens
        try:
            yield
        finally:
            self._known_prefix = 0

    @contextmanager
    def observe(self, observer: Observer) -> Iterator[None]:
        """Show the passes that start inside the context to `observer`."""
        self._observer = observer
        try:
            with observe_modules(observer, self.model) if self.modules_because else nullcontext():
                yield
        finally:
            self._observer = None

    def list_unrouted_factors(self) -> frozenset[torch.nn.Parameter]:
        """Return the trained factors outside a mixture's experts and routers."""
        trained = frozenset(self._trained.values())
        if self.modules_because is None:
            return trained
        from symphony_fl.learning.model.modules.record_gradients import list_routed_parameters

        return trained - list_routed_parameters(self.model)

    @contextmanager
    def without_adapter(self) -> Iterator[None]:
        """Disable the adapter inside the context, so that `forward` returns the base model's pass."""
        self._adapter_is_on = False
        try:
            if self._adapters is None:
                from symphony_fl.learning.model.modules.peft_adapters import adapter_off

                with adapter_off(self.model):
                    yield
            else:
                yield
        finally:
            self._adapter_is_on = True

    @contextmanager
    def holding(self, vector: np.ndarray) -> Iterator[None]:
        """Swap in the adapter `vector` (float32 [P]) inside the context, and restore the previous one afterwards."""
        before = self.get()
        self.set(vector)
        try:
            yield
        finally:
            self.set(before)

    def save(self, folder: Path) -> None:
        """Save the adapter in peft's format, with the digest of its base model, and any `cores` to continue from."""
        if self._adapters is None:
            self.model.active_peft_config.revision = self.base.revision or None
            self.model.save_pretrained(folder)
            if self.kind == "cores":  # peft writes factors as wide as the cores
                save_factors(self._get_layer_adapters(), folder)
        else:
            save_adapters(self._adapters, self._settings, self.base.source, folder, self.base.revision)
        write_base_record(folder, self.base.digest, self.base.precision)
        if self.kind == "cores":
            save_file(
                {name: core.detach().cpu().clone() for name, core in self._trained.items()}, folder / CORES
            )

    @property
    def frozen_digest(self) -> bytes:
        """The digest of what agents must share to exchange updates: the base model, and the bases of `cores`."""
        digest = self.base.digest
        return (
            hashlib.sha256(digest + self._fingerprint).digest()[: len(digest)]
            if self._fingerprint
            else digest
        )

    def load_bases(self, folder: Path) -> None:
        """Install the bases of `cores` that a folder holds, unless they are installed. Raises FolderError."""
        if (checksum := read_checksum(folder)) == self._bases_checksum:
            return
        bases = read_bases(folder)
        frozen = self._list_bases()
        if {name: one.shape for name, one in bases.arrays.items()} != {
            name: one.shape for name, one in frozen.items()
        }:
            raise FolderError(f"{folder / BASES}: does not fit this model and adapter")
        with torch.no_grad():
            for name, tensor in frozen.items():
                tensor.copy_(torch.from_numpy(bases.arrays[name]))
        self._bases_checksum, self._fingerprint = checksum, bases.fingerprint

    def build_lora(self, rank: int, *, autocast: bool = False) -> Policy:
        """Return an untrained LoRA policy with the same layers and scale."""
        own = self._settings
        lora = Policy(
            self.base,
            rank=rank,
            alpha=own.scale * rank,
            targets=own.targets,
            layers=own.layers,
            autocast=autocast,
        )
        lora.set(lora.initial(0))
        return lora

    @property
    def lora(self) -> Policy:
        """The policy that can hold a starter or a writer: this one, or for `cores` a LoRA policy beside it."""
        return self._companion if self.kind == "cores" else self

    @cached_property
    def _companion(self) -> Policy:
        return self.build_lora(choose_plain_rank(self.kind, self._settings.rank), autocast=self._autocast)

    def _list_bases(self) -> dict[str, torch.Tensor]:
        """Return each layer's V and U, under the names of LoRA's A and B."""
        names = {parameter: name for name, parameter in self._frozen.items()}
        bases: dict[str, torch.Tensor] = {}
        for adapter in self._get_layer_adapters().values():
            assert isinstance(adapter.b, CoredB)
            name = names[cast(torch.nn.Parameter, adapter.a.weight)]
            bases |= {name: adapter.a.weight, name.replace(".lora_A.", ".lora_B."): adapter.b.basis}
        return bases

    def _get_layer_adapters(self) -> dict[str, LayerAdapter]:
        if self._adapters is not None:
            return self._adapters
        from symphony_fl.learning.model.modules.peft_adapters import get_layer_adapters

        return get_layer_adapters(self.model)

    def initial(self, seed: int) -> np.ndarray:
        """Return a run's initial adapter, float32 [P]: B = 0, A ~ U(-1/sqrt(in), 1/sqrt(in)), R = 0.

        A follows peft's kaiming_uniform(a=sqrt(5)). It is drawn from numpy's PCG64, seeded by parameter name,
        so it is bit-identical on every machine and no global RNG is used. This also installs the frozen
        factors, so call it before a run's first `set`. It does not replace the trainable adapter.
        """
        self._draw_frozen(seed)
        parts = [_draw_initial_factor(name, p.shape, seed).reshape(-1) for name, p in self._trained.items()]
        return np.concatenate(parts)

    def get(self) -> np.ndarray:
        """Return a copy of the current adapter, float32 [P]."""
        self._check_views()
        return self._flat.detach().to("cpu", copy=True).numpy()

    def set(self, vector: np.ndarray) -> None:
        """Copy `vector`, float32 [P], into the current adapter.

        Raises ValueError for another shape or dtype, FloatingPointError for non-finite values, and RuntimeError if the
        adapter has frozen factors and `initial` has not been called.
        """
        if vector.shape != (self.layout.size,) or vector.dtype != np.float32:
            raise ValueError(
                f"adapter vector: {vector.dtype} {list(vector.shape)}, expected float32 [{self.layout.size}]"
            )
        if not np.isfinite(vector).all():
            raise FloatingPointError(
                f"adapter vector: {np.count_nonzero(~np.isfinite(vector))} of {vector.size} entries are not finite"
            )
        if self._frozen and self._frozen_seed is None:
            raise RuntimeError(
                f"adapter kind {self.kind!r}: call initial(seed) before set(); its frozen part is unset"
            )
        self._check_views()
        with torch.no_grad():
            self._flat.copy_(torch.from_numpy(vector))

    def parameters(self) -> list[torch.nn.Parameter]:
        """Return the trainable parameters in layout order."""
        return list(self._trained.values())

    def _draw_frozen(self, seed: int) -> None:
        """Install the seed's frozen factors (A of `lora_fa`, the bases of `lora_sb`), unless already installed."""
        if self._frozen_seed == seed:
            return
        if self.kind == "lora_sb":
            draw_bases(self._iter_adapted_weights(), seed)
            self._frozen_seed = seed
            return
        if not self._bases_checksum:  # until `load_bases`, U is zero and cores have no effect
            for name, parameter in self._frozen.items():
                with torch.no_grad():
                    parameter.copy_(torch.from_numpy(_draw_initial_factor(name, parameter.shape, seed)))
        self._frozen_seed = seed

    def _iter_adapted_weights(self) -> Iterator[tuple[torch.Tensor, LayerAdapter]]:
        """Yield each adapted layer's base weight with its adapter."""
        if self._adapters is None:
            from symphony_fl.learning.model.modules.peft_adapters import adapted_weights

            yield from adapted_weights(self.model)
            return
        assert self.base.weights is not None
        for layer, adapter in self._adapters.items():
            yield self.base.weights.tensors[f"{layer}.weight"], adapter

    def _list_module_parameters(self) -> list[tuple[str, torch.nn.Parameter]]:
        """Return the peft model's adapter parameters, frozen ones included, by name. Builds that model if needed."""
        from symphony_fl.learning.model.modules.peft_adapters import adapter_parameters

        return adapter_parameters(self.model)

    def _find_reason_for_modules(self) -> str | None:
        """Return why transformers' modules are needed, or None if the plain Llama forward pass can replace them."""
        if self._adapters is not None:
            return None
        from symphony_fl.learning.model.modules.module_forward import reason_for_modules

        return reason_for_modules(self.model)

    def _check_views(self) -> None:
        """Raise if a parameter no longer views the flat vector, as after a change of device or dtype."""
        address = self._flat.data_ptr()
        for parameter in self._trained.values():
            if parameter.data_ptr() != address:
                raise RuntimeError(
                    "the adapter's parameters were replaced externally, so its flat vector is stale"
                )
            address += parameter.numel() * self._flat.element_size()


def is_trained(kind: str, name: str) -> bool:
    """Return whether the adapter parameter with this name is trained and exchanged."""
    return kind == "lora" or ".lora_B." in name  # a core is B's parameter


def _flatten_parameters(parameters: dict[str, torch.nn.Parameter], size: int) -> torch.Tensor:
    """Move the parameters' storage into one float32 tensor [P] of which they become views."""
    device = next(iter(parameters.values())).device
    flat = torch.zeros(size, dtype=torch.float32, device=device)
    offset = 0
    for parameter in parameters.values():
        view = flat[offset : offset + parameter.numel()].view(parameter.shape)
        view.copy_(parameter.data)
        parameter.data = view
        offset += parameter.numel()
    return flat


def _draw_initial_factor(name: str, shape: torch.Size, seed: int) -> np.ndarray:
    """Draw a LoRA A from U(-1/sqrt(in), 1/sqrt(in)), seeded by `seed` and its name; return zeros for other factors."""
    if ".lora_A." not in name:
        return np.zeros(tuple(shape), dtype=np.float32)
    bound = np.float32(1.0 / math.sqrt(shape[1]))
    generator = np.random.default_rng([seed, _STREAM, *name.encode()])
    uniform = generator.random(tuple(shape), dtype=np.float32)
    return (uniform * np.float32(2.0) - np.float32(1.0)) * bound


_policies: dict[tuple[Any, ...], Policy] = {}


def get_policy(
    name: str,
    quantization: str,
    dtype: str,
    device: str,
    kind: str,
    rank: int,
    alpha: float,
    targets: str | Sequence[str],
    dropout: float = 0.0,
    *,
    revision: str = "",
    layers: int = 0,
    autocast: bool = False,
) -> Policy:
    """Return the policy for these settings, cached per process. Agents swap their adapters in and out of it."""
    targets = targets if isinstance(targets, str) else tuple(targets)
    key = (name, quantization, dtype, device, kind, rank, alpha, targets, dropout, revision, layers, autocast)
    if key not in _policies:
        base = load_base(name, quantization=quantization, dtype=dtype, device=device, revision=revision)
        _policies[key] = Policy(
            base,
            kind=kind,
            rank=rank,
            alpha=alpha,
            targets=targets,
            dropout=dropout,
            layers=layers,
            autocast=autocast,
        )
    return _policies[key]


def release_models() -> None:
    """Empty the caches of policies and base models, and return the memory of unused ones to the system."""
    devices = {policy.base.device for policy in _policies.values()}
    _policies.clear()
    release_bases()
    release_packed_weights()
    gc.collect()
    for device in devices:
        if device.type != "cpu":
            torch.get_device_module(device).empty_cache()
    release_free_pages()
