"""The registry of components by name, with their options, factories and providers.

A recipe names a component (`exchange.rule=epidemic`) and gives it options of its own
(`exchange.rule.eta=1.5`). The package's own components are built in `build/`; those of plug-ins are built by
the factories that they register here. The bundled toy is such a plug-in.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

OWN = "symphony-fl"

KINDS = {
    "strategies": "coordination of the agents",
    "clocks": "timing of asynchronous rounds",
    "learners": "local training algorithm",
    "memories": "episodic memory",
    "curricula": "task sampling",
    "proposers": "task proposer in self-play",
    "rewards": "local or shared reward",
    "feedback": "feedback training",
    "feedback_sources": "source of feedback",
    "preference_algorithms": "training on preferences",
    "reward_algorithms": "training on rewards",
    "demonstration_algorithms": "training on demonstrations",
    "topologies": "communication graph",
    "rules": "merge rule (eq. 4)",
    "selections": "sparsifier (S in eq. 3)",
    "schedules": "density schedule",
    "codecs": "quantization of the selected values",
    "defences": "defence against Byzantine updates",
    "attacks": "simulated attack",
}
"""Every kind of component a recipe can choose by name, with its purpose."""

PLUGGABLE = ("strategies", "learners", "topologies", "rules", "selections", "codecs", "feedback_sources")
"""The kinds to which plug-ins can add components with options of their own."""
PLAIN = ("skills", "models", "request_parsers", "sources")
"""The kinds to which plug-ins can add components that have a name and no options."""

BUNDLED = {
    "models": [
        "symphony_fl.toy.plugin:register_model",
        "symphony_fl.stored.models:register_converted_smollm2",
    ],
    "sources": ["symphony_fl.sources:register_sources"],
    "skills": ["symphony_fl.toy.plugin:register_skills", "symphony_fl.sources:register_benchmarks"],
    "request_parsers": ["symphony_fl.toy.plugin:register_parser"],
    "feedback_sources": ["symphony_fl.toy.plugin:register_raters"],
}
"""Entry points of the bundled plug-ins, loaded on first use. A Flower app bundle has no package metadata for them."""


class RegistryError(ValueError):
    """A component that cannot be registered or built. The message names it and the allowed values."""


@dataclass(frozen=True)
class Component:
    """One entry. `options` is its options class, `provider` the distribution or file it comes from, `build` makes it
    where the package itself does not."""

    kind: str
    name: str
    options: type[Any]
    provider: str = OWN
    build: Callable[..., Any] | None = None


@dataclass(frozen=True)
class ModelSpec:
    """A plug-in's model, with the properties that are checked before it is loaded.

    Attributes
    ----------
    locate : returns the folder of a Hugging Face model.
    can_read : tells whether the tokenizer covers a text; None if it covers every text.
    pretrained : False rejects chat prompts and self-play on rows, and disables the learning-rate warning.
    parameters : the number of weights, for the memory check of simulated devices.
    shipped : a folder of packed cached models (`model_cache.pack`), which are unpacked instead of being built.
    """

    locate: Callable[[], str | Path]
    can_read: Callable[[str], bool] | None = None
    pretrained: bool = True
    parameters: int | None = None
    shipped: Path | None = None

    def __call__(self) -> str | Path:
        """Return the model's folder, by calling `locate`."""
        return self.locate()


_COMPONENTS: dict[str, dict[str, Component]] = {kind: {} for kind in KINDS}
_ITEMS: dict[str, dict[str, tuple[Any, str]]] = {kind: {} for kind in PLAIN}
_provider = ContextVar("provider", default="this process")


def add(kind: str, options: Iterable[type[Any]]) -> None:
    """Register built-in components of `kind` by their options classes, each under the default of its `name` field."""
    for item in options:
        _add_component(Component(kind, str(item.model_fields["name"].default), item))


def register(kind: str, component: Any, *, options: type[Any] | None = None, name: str = "") -> None:
    """Register a plug-in component.

    Parameters
    ----------
    kind : one of `PLUGGABLE` or `PLAIN`
    component
        A factory, called by keyword. rules: `build(options, size, agent, agents) -> Rule`; selections:
        `build(options, layout, seed) -> Selection`; codecs: `build(options) -> Codec`; topologies:
        `build(options, agents, seed) -> Topology`; learners: `build(options, policy, sampler, seed) -> Learner`;
        strategies: `build(recipe, roster, recorder, finished) -> Strategy`. feedback_sources:
        `build(options) -> Raters`. skills: the skill itself. request_parsers: a `RequestParser`. models: a
        `ModelSpec`, or a function that returns the folder of a Hugging Face model. sources: a `Source`.
    options : the class of its options, whose field `name` has the component's name as default; not for `PLAIN`
    name : the name of a model

    Raises
    ------
    RegistryError
        The kind is unknown, options are missing or not accepted, or the name is taken.
    """
    provider = _provider.get()
    if provider != OWN:
        _load_bundled(kind)  # reserves its names
    if kind in PLUGGABLE:
        if options is None or "name" not in getattr(options, "model_fields", {}):
            raise RegistryError(f"{kind}: options must be an options class with a 'name' field")
        _add_component(
            Component(kind, str(options.model_fields["name"].default), options, provider, component)
        )
    elif kind in PLAIN:
        if options is not None:
            raise RegistryError(f"{kind}: components of this kind take no options; omit the options argument")
        _add_item(kind, name or str(getattr(component, "name", "")), component, provider)
        for one in component.proposers if kind == "sources" else ():
            if one not in (known.options for known in components("proposers").values()):
                _add_component(Component("proposers", one.model_fields["name"].default, one, provider))
    else:
        raise RegistryError(f"kind = {kind!r}: must be one of {', '.join((*PLUGGABLE, *PLAIN))}")


@contextmanager
def providing(provider: str) -> Iterator[None]:
    """Record `provider`, a distribution or plug-in file, as the origin of components registered within the block."""
    token = _provider.set(provider)
    try:
        yield
    finally:
        _provider.reset(token)


def components(kind: str) -> Mapping[str, Component]:
    """Return the components of a kind by name, in the order of registration."""
    return _COMPONENTS[kind]


def items(kind: str) -> Mapping[str, tuple[Any, str]]:
    """Return the registered skills, models or request parsers (`kind`), as name -> (component, provider).

    The first call for a kind loads its bundled plug-ins.
    """
    _load_bundled(kind)
    return _ITEMS[kind]


def list_bundled(kind: str) -> list[str]:
    """Return the names of the skills, models or request parsers (`kind`) that ship with this package."""
    return [name for name, (_, provider) in items(kind).items() if provider == OWN]


def get_model_spec(name: str) -> ModelSpec:
    """Return a model's registered properties, or the defaults for any other model."""
    model, _ = items("models").get(name, (lambda: name, OWN))
    return model if isinstance(model, ModelSpec) else ModelSpec(model)


@cache
def _load_bundled(kind: str) -> None:
    """Register the components of `kind` that the plug-ins in `BUNDLED` provide, once per process."""
    for entry in BUNDLED.get(kind, ()):
        with providing(OWN):
            resolve_name(entry)()


def builder(kind: str, name: str) -> Callable[..., Any]:
    """Return a plug-in component's factory, wrapped so that the plug-in's own errors become RegistryError.

    Raises
    ------
    RegistryError
        No plug-in registered it.
    """
    _load_bundled(kind)
    component = _COMPONENTS[kind].get(name)
    if component is None or component.build is None:
        raise RegistryError(f"{kind}: no plug-in registered {name!r}")
    return _wrap_build_errors(kind, name)(component.build)


@contextmanager
def _wrap_build_errors(kind: str, name: str) -> Iterator[None]:
    """Re-raise any exception of the block as a RegistryError that names the component."""
    try:
        yield
    except Exception as error:
        cause = f"{type(error).__name__}: {error}"
        raise RegistryError(f"{kind}: the plug-in failed to build {name!r} ({cause})") from error


def providers(kind: str, name: str) -> str:
    """Return the distribution or plug-in file that registered a component; `OWN` if it is built in or unknown."""
    if kind in _ITEMS:
        item = _ITEMS[kind].get(name)
        return OWN if item is None else item[1]
    component = _COMPONENTS[kind].get(name)
    return OWN if component is None else component.provider


def _add_component(component: Component) -> None:
    """Register a component. Raises RegistryError if its kind is unknown, or another options class has its name."""
    if component.kind not in KINDS:
        raise RegistryError(f"kind = {component.kind!r}: must be one of {', '.join(KINDS)}")
    existing = _COMPONENTS[component.kind].get(component.name)
    if existing is not None and existing.options is not component.options:
        raise RegistryError(
            f"{component.kind}: {component.name!r} is already registered by {existing.provider}"
        )
    _COMPONENTS[component.kind][component.name] = component


def _add_item(kind: str, name: str, item: Any, provider: str) -> None:
    """Register a skill, model or request parser. Raises RegistryError if `name` is empty or has another object."""
    if not name:
        raise RegistryError(f"{kind}: a name is missing")
    existing = _ITEMS[kind].get(name)
    if existing is not None and existing[0] is not item:
        raise RegistryError(f"{kind}: {name!r} is already registered by {existing[1]}")
    _ITEMS[kind][name] = (item, provider)
