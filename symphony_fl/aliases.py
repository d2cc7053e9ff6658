"""Import paths of earlier releases. They keep working, with a `DeprecationWarning`.

After moving or removing a public module or name, add it to `ALIASES`. An import hook serves the table, so the old
files need not exist.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Callable, Sequence
from functools import partial, wraps
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pkgutil import resolve_name
from types import ModuleType
from typing import Any, TypeVar, cast

_PREFIX = "symphony_fl."
_Callable = TypeVar("_Callable", bound=Callable[..., Any])

ALIASES: dict[str, str | float | tuple[str, ...]] = {
    # 0.1
    "build.components:check_recipe": "build.checks:check_recipe",
    "capabilities": "metrics.capabilities",
    "centralized": "build.centralized",
    "components": "build.components",
    "edge.private": "storage.private",
    "exchange.agreement": "identity.key_agreement",
    "exchange.bundle": "exchange.messages.bundle",
    "exchange.canonical": "identity.canonical",
    "exchange.chunks": "exchange.messages.chunks",
    "exchange.codecs.codec:NotFiniteError": "exchange.codecs.floats:NotFiniteError",
    "exchange.coding": "exchange.codecs.codec",
    "exchange.density": "exchange.selection.density",
    "exchange.envelope": "exchange.messages.envelope",
    "exchange.floats": "exchange.codecs.floats",
    "exchange.golomb": "exchange.codecs.golomb",
    "exchange.identity": "identity.did_key",
    "exchange.indices": "exchange.codecs.indices",
    "exchange.ledger": "exchange.fixed_point",
    "exchange.merge": "exchange.rules.rule",
    "exchange.messages.envelope:Terms": "exchange.messages.session:Session",
    "exchange.messages.session:Terms": "exchange.messages.session:Session",
    "exchange.permutation": "exchange.selection.permutation",
    "exchange.possession": "identity.proof_of_possession",
    "exchange.quantised": "exchange.codecs.quantised",
    "exchange.rotation": "identity.rotation",
    "exchange.select": "exchange.selection.selection",
    "exchange.signatures": "identity.signatures",
    "exchange.terms": "exchange.messages.session",
    "exchange.topk": "exchange.selection.topk",
    "experiment.machine": "launch.machine",
    "experiment.statistics": "metrics.statistics",
    "folders": "storage.folders",
    "hardware": "simulation.device_profiles",
    "history": "metrics.history",
    "keyfile": "identity.key_file",
    "launcher": "launch.watchdog",
    "learning.adapters": "learning.model.adapters",
    "learning.bootstrap": "learning.selfplay.bootstrap",
    "learning.episodes": "learning.memory.episodes",
    "learning.grpo": "learning.rl.grpo",
    "learning.grpo_loss": "learning.rl.grpo_loss",
    "learning.grpo_settings": "learning.rl.grpo_settings",
    "learning.memory_schema": "learning.memory.schema",
    "learning.model:Base": "learning.model.base_model:Base",
    "learning.model:ModelError": "learning.model.model_check:ModelError",
    "learning.model:Policy": "learning.model.adapters:Policy",
    "learning.model:check_model": "learning.model.model_check:check_model",
    "learning.model:get_policy": "learning.model.adapters:get_policy",
    "learning.model:load_base": "learning.model.base_model:load_base",
    "learning.model:trainable_parameters": "learning.model.modules.adapter_size:trainable_parameters",
    "learning.model_cache": "learning.model.model_cache",
    "learning.policy_gradient": "learning.rl.policy_gradient",
    "learning.quantization": "learning.model.modules.quantization",
    "learning.retrieval": "learning.memory.retrieval",
    "learning.reward": "learning.rl.shared_reward",
    "learning.rollout_learner": "learning.rl.rollout_learner",
    "learning.rollouts": "learning.rl.rollouts",
    "learning.sampling": "learning.rl.sampling",
    "learning.shared_prompts": "learning.rl.shared_prompts",
    "learning.sharing": "learning.tasks.task_sharing",
    "learning.skills.gsm": "learning.skills.datasets.gsm",
    "learning.skills.loaders": "learning.skills.datasets.loaders",
    "learning.skills.multihop": "learning.skills.datasets.multihop",
    "learning.skills.openqa": "learning.skills.datasets.openqa",
    "learning.skills.rows": "learning.skills.datasets.rows",
    "learning.skills.sources": "learning.skills.datasets.sources",
    "learning.skills.spider": "learning.skills.sql.spider",
    "learning.skills.sql_questions": "learning.skills.sql.questions",
    "learning.skills.sql_tables": "learning.skills.sql.tables",
    "learning.skills.text2sql": "learning.skills.sql.text2sql",
    "learning.skills.text_rows": "learning.skills.datasets.text_rows",
    "learning.skills.world": "learning.skills.datasets.world",
    "learning.tasks:RESERVED_ONE_IN": "learning.tasks.task_sampler:RESERVED_ONE_IN",
    "learning.tasks:Sampler": "learning.tasks.task_sampler:Sampler",
    "learning.tasks:TaskSampler": "learning.tasks.task_sampler:TaskSampler",
    "learning.tasks:draw_training_task": "learning.tasks.task_sampler:draw_training_task",
    "learning.tasks:held_out": "learning.tasks.task_sampler:held_out",
    "learning.tasks:held_out_level": "learning.tasks.task_sampler:held_out_level",
    "learning.tasks:is_reserved": "learning.tasks.task_sampler:is_reserved",
    "learning.tiny": "toy.tiny",
    "learning.trl_grpo": "learning.rl.trl_grpo",
    "learning.warm_start": "toy.warm_start",
    "paper_metrics": "metrics.paper_metrics",
    "recipe": "config.recipe",
    "simulated_time": "simulation.round_time",
    "spool": "tracking.spool",
    "stored": "tracking.runs",
    "tracking:RESULTS": "tracking.tracker:RESULTS",
    "tracking:Tracker": "tracking.tracker:Tracker",
    "tracking:flat_items": "tracking.tracker:flat_items",
    "tracking:log_summary": "tracking.mlflow_store:log_summary",
    "tracking:run_tags": "tracking.tracker:run_tags",
    # 0.2
    "benchmarks.requests": "toy.requests.benchmark",
    "cli.adapters:ROWS": (".jsonl", ".json", ".parquet"),
    "cli.requests": "cli",
    "cli.words": "cli.arguments",
    "config.recipe:ROW_FILES": (".jsonl", ".json", ".parquet"),
    "launch.feasible:CONFIG": "learning.model.modules.hub:CONFIG",
    "launch.feasible:HUB_SECONDS": "learning.model.modules.hub:HUB_SECONDS",
    "learning.feedback.algorithms.student:READ_AT_ONCE": 256,
    "learning.feedback.json_file": "learning.feedback.transfer",
    "learning.feedback.taste": "toy.taste",
    "learning.feedback.transfer:MAX_VALUE": "data.text_files:MAX_LINE",
    "learning.feedback.transfer:NotJSON": "data.errors:RowError",
    "learning.feedback.transfer:json_values": "learning.feedback.transfer:read_values",
    "learning.model.model_cache:SHIPPED": "toy.plugin:SHIPPED",
    "flower.peer:Peer": "flower.peer:GossipClient",
    "learning.model.tiny": "toy.tiny",
    "learning.model.warm_start": "toy.warm_start",
    "learning.skills.datasets.prompt_answer:MAX_CASES": "learning.skills.answers:MAX_CASES",
    "learning.skills.datasets.prompt_answer:TOLERANCE": "learning.skills.answers:TOLERANCE",
    "learning.skills.symbolic": "toy.symbolic",
    "requests.interpretation:results_of": "toy.requests.results:results_of",
    "requests.parsing": "toy.requests.parsing",
    "requests.parsing.encoder": "requests.encoder",
    "requests.parsing.pretrained": "requests.pretrained",
    "requests.phrases": "toy.requests.phrases",
    "requests.readers:PATIENCE": "toy.requests.readers:PATIENCE",
    "requests.readers:Preferred": "toy.requests.readers:Preferred",
    "requests.readers:READING_SIZE": "toy.requests.readers:READING_SIZE",
    "requests.words": "toy.requests.words",
    # 0.3
    "build.preflight:check_writer": "sources.databases.source:check_writer",
    "build.preflight:report_database": "sources.databases.source:report_database",
    "build.preflight:report_unlabelled": "sources.rows.source:report_unlabelled",
    "build.selfplay_preflight": "build.preflight",
    "data.cloze": "sources.documents.cloze",
    "data.document_formats": "sources.documents.formats",
    "data.documents": "sources.documents.corpus",
    "data.passages": "sources.documents.passages",
    "data.questions": "sources.documents.questions",
    "learning.selfplay.grounded": "sources.documents.grounded",
    "learning.selfplay.prompts": "sources.rows.prompts",
    "learning.selfplay.proposal_stats": "learning.selfplay.scoring",
    "learning.selfplay.proposers:Proposer": "learning.selfplay.proposers:RequestFormat",
    "learning.selfplay.queries": "sources.databases.selfplay",
    "learning.selfplay.vote_clusters": "sources.rows.vote_clusters",
    "learning.selfplay.votes": "sources.rows.votes",
    "learning.skills.databases": "sources.databases",
    "learning.skills.datasets.document_sets": "sources.documents.document_sets",
    "learning.skills.datasets.documents": "sources.documents.skill",
    "learning.skills.datasets.reading": "sources.documents.skill",
    "serving.query_results": "sources.databases.results",
    "serving.retrieval": "sources.documents.retrieval",
    "training.inference": "sources.rows.inference",
    "training.label_counts": "sources.rows.label_counts",
    # 0.4
    "sources.databases.source:DENSITY": 0.25,
    "sources.environments.source:DENSITY": 0.25,
    "sources.environments.source:REWARD_WEIGHT": 0.9,
    "sources.rows.source:TARGET_RATE": 4e-3,
    "build.privacy:check_units": "build.exposure:check_units",
    "learning.privacy.mechanism:AT_ONCE": "learning.privacy.pass_size:AT_ONCE",
    "learning.privacy.mechanism:ENTRIES": "learning.privacy.pass_size:ENTRIES",
}
"""Old path -> current path, below `symphony_fl`. A package includes its modules.

In `module:name`, the module has its current path. A target that is not a string is the value of a removed constant.
"""

MOVED_FROM_CLIENTS = {
    "clients.protocol.addresses": "mesh.addresses",
    "clients.transport.endpoint": "mesh.endpoint",
    "clients.transport.links": "mesh.links",
    "clients.transport.loop_thread": "mesh.loop_thread",
    "clients.transport.mail_handler": "mesh.mail_handler",
}
"""Old path of a module outside `symphony_fl` -> its current path below it."""


def install_import_hook() -> None:
    """Add a finder to `sys.meta_path`, once, so that the old import paths in `ALIASES` work with a warning."""
    if not any(isinstance(finder, _AliasFinder) for finder in sys.meta_path):
        sys.meta_path.insert(0, _AliasFinder())


def warn_deprecated(old: str, new: str = "") -> None:
    """Emit a DeprecationWarning for the caller's caller: use `new` instead of `old`, or `old` has no effect."""
    advice = f"; use {new}" if new else " and has no effect"
    warnings.warn(f"{old} is deprecated{advice}", DeprecationWarning, stacklevel=3)


def accept_old_keyword(old: str, new: str) -> Callable[[_Callable], _Callable]:
    """Return a decorator under which a function or class accepts the keyword `old` as `new`, with a warning."""

    def decorate(target: _Callable) -> _Callable:
        """Wrap a function to accept the old keyword. For a class, patch its `__init__` in place."""
        if isinstance(target, type):
            target.__init__ = decorate(target.__init__)  # type: ignore[misc]
            return cast(_Callable, target)

        @wraps(target)
        def call(*args: Any, **kwargs: Any) -> Any:
            if old in kwargs and new not in kwargs:
                warn_deprecated(f"argument {old!r} of {target.__qualname__}", repr(new))
                kwargs[new] = kwargs.pop(old)
            return target(*args, **kwargs)

        vars(call)["old_keywords"] = {new: old}
        return cast(_Callable, call)

    return decorate


class _AliasFinder:
    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return a spec that redirects a moved module, or adds a module's moved names; None for any other module."""
        if fullname in MOVED_FROM_CLIENTS:
            return ModuleSpec(fullname, cast(Any, _MovedModuleLoader(_PREFIX + MOVED_FROM_CLIENTS[fullname])))
        if not fullname.startswith(_PREFIX):
            return None
        name = fullname.removeprefix(_PREFIX)
        package, _, child = name.rpartition(".")
        if name in ALIASES or (package in ALIASES and PathFinder.find_spec(fullname, path)):
            current = ALIASES.get(name) or f"{ALIASES[package]}.{child}"
            return ModuleSpec(fullname, cast(Any, _MovedModuleLoader(f"{_PREFIX}{current}")))
        if any(old.startswith(f"{name}:") for old in ALIASES):
            spec = PathFinder.find_spec(fullname, path)
            if spec is not None and isinstance(spec.loader, SourceFileLoader):
                spec.loader = _MovedNamesLoader(fullname, spec.loader.path)
                return spec
        return None


class _MovedModuleLoader:
    """Binds the old path to the current module, so that classes and module state exist once."""

    def __init__(self, current: str) -> None:
        self._current = current

    def create_module(self, spec: ModuleSpec) -> None:
        """Return None, so that Python creates a default module."""
        return None

    def exec_module(self, module: ModuleType) -> None:
        """Emit a DeprecationWarning, and put the current module into `sys.modules` under the old path."""
        warn_deprecated(module.__name__, self._current)
        sys.modules[module.__name__] = import_module(self._current)


class _MovedNamesLoader(SourceFileLoader):
    """Gives a module a `__getattr__` for its former names. One in its source would hide typos from type checkers."""

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Return an empty module whose `__getattr__` looks up missing names in `ALIASES`."""
        module = ModuleType(spec.name)
        vars(module)["__getattr__"] = partial(_get_moved_name, spec.name)
        return module


def _get_moved_name(module: str, name: str) -> Any:
    """Return the object that was once `module.name`, with a DeprecationWarning. Raises AttributeError if unlisted."""
    target = ALIASES.get(f"{module.removeprefix(_PREFIX)}:{name}")
    if target is None:
        raise AttributeError(f"module {module!r} has no attribute {name!r}")
    if not isinstance(target, str):
        warn_deprecated(f"{module}.{name}")
        return target
    warn_deprecated(f"{module}.{name}", _PREFIX + target.replace(":", "."))
    return resolve_name(_PREFIX + target)
