"""Symphony-FL: agents that improve their own LoRA adapters and teach each other by gossip, on Flower.

In reading order (each subpackage's docstring lists its files):

errors.py                errors that are safe to send to other machines
refusals.py              reasons for rejecting a message; refusal_order.py: the order of checks
api.py                   the public functions and `Result`
environment.py           installation paths and child processes
aliases.py               import paths of earlier releases
registry.py              components, their options and their providers
storage/     folders and files               identity/    keys and signatures
exchange/    compression and merging         learning/    local training
config/      recipes and their options       build/       from a recipe to its parts
simulation/  simulated device timing         metrics/     run metrics
tracking/    experiment tracking             reports/     plots, tables, pages
society/     ledger and routing              requests/    request parsing and execution
serving/     inference and export            gateways/    web console and HTTP APIs
launch/      run launch and monitoring       edge/        devices and networks
experiment/  the paper's section 6           benchmarks/  component benchmarks
data/        readers and partitions          training/    from a dataset to a recipe
cli/         the `symphony` command          flower/      gossip for other Flower apps
sources/     rows, documents, databases
toy/         the bundled plug-in             examples/    data for the documentation's examples

The nodes' side is in `clients/`, the server's in `strategies/`; nothing here imports either.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

from symphony_fl.aliases import install_import_hook

if TYPE_CHECKING:
    from symphony_fl.api import Result, compare, load_recipe, resume, run
    from symphony_fl.build.sources import PlanContext, ProposerContext, Source
    from symphony_fl.config.learning import LearnerOptions
    from symphony_fl.config.option import ComponentOptions, Options, option
    from symphony_fl.config.options import Recipe
    from symphony_fl.config.recipe import RecipeError
    from symphony_fl.config.strategy import GossipOptions
    from symphony_fl.exchange.codecs.codec import Codec
    from symphony_fl.exchange.rules.rule import Rule
    from symphony_fl.exchange.selection.selection import Selection
    from symphony_fl.exchange.topology import Topology
    from symphony_fl.launch.local_superlink import LaunchError
    from symphony_fl.learning.skills.base import Skill, Task
    from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
    from symphony_fl.registry import ModelSpec, register
    from symphony_fl.requests.readers import RequestParser
    from symphony_fl.serving.predictor import Prediction, Predictor, load
    from symphony_fl.training.api import train

__version__ = "0.3.0"

install_import_hook()

_PUBLIC = {
    "Codec": "symphony_fl.exchange.codecs.codec",
    "ComponentOptions": "symphony_fl.config.option",
    "GossipOptions": "symphony_fl.config.strategy",
    "LaunchError": "symphony_fl.launch.local_superlink",
    "LearnerOptions": "symphony_fl.config.learning",
    "ModelSpec": "symphony_fl.registry",
    "Options": "symphony_fl.config.option",
    "PlanContext": "symphony_fl.build.sources",
    "Prediction": "symphony_fl.serving.predictor",
    "Predictor": "symphony_fl.serving.predictor",
    "PromptAnswer": "symphony_fl.learning.skills.datasets.prompt_answer",
    "ProposerContext": "symphony_fl.build.sources",
    "Recipe": "symphony_fl.config.options",
    "RecipeError": "symphony_fl.config.recipe",
    "RequestParser": "symphony_fl.requests.readers",
    "Result": "symphony_fl.api",
    "Rule": "symphony_fl.exchange.rules.rule",
    "Selection": "symphony_fl.exchange.selection.selection",
    "Skill": "symphony_fl.learning.skills.base",
    "Source": "symphony_fl.build.sources",
    "Task": "symphony_fl.learning.skills.base",
    "Topology": "symphony_fl.exchange.topology",
    "compare": "symphony_fl.api",
    "load": "symphony_fl.serving.predictor",
    "load_recipe": "symphony_fl.api",
    "option": "symphony_fl.config.option",
    "register": "symphony_fl.registry",
    "resume": "symphony_fl.api",
    "run": "symphony_fl.api",
    "train": "symphony_fl.training.api",
}

__all__ = [
    "Codec",
    "ComponentOptions",
    "GossipOptions",
    "LaunchError",
    "LearnerOptions",
    "ModelSpec",
    "Options",
    "PlanContext",
    "Prediction",
    "Predictor",
    "PromptAnswer",
    "ProposerContext",
    "Recipe",
    "RecipeError",
    "RequestParser",
    "Result",
    "Rule",
    "Selection",
    "Skill",
    "Source",
    "Task",
    "Topology",
    "compare",
    "load",
    "load_recipe",
    "option",
    "register",
    "resume",
    "run",
    "train",
]


def __getattr__(name: str) -> Any:
    """Import a public name on first use, because every process of a run imports this package."""
    if name not in _PUBLIC:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(_PUBLIC[name]), name)


def __dir__() -> list[str]:
    return sorted([*globals(), *_PUBLIC])
