"""Symphony-FL: agents that improve their own LoRA adapters and teach each other by gossip, on Flower.

In reading order (each subpackage's docstring lists its files):

errors.py                errors that are safe to send to other machines
refusals.py              reasons for rejecting a message; refusal_order.py: the order of checks
api.py                   the public functions and `Result`
environment.py           installation paths and child processes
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
sources/     rows, documents, databases      stored/      conversion of stored data
tools/       a user's tools and episodes
toy/         the bundled plug-in             examples/    data for the documentation's examples

The nodes' side is in `clients/`, the server's in `strategies/`; nothing here imports either.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from symphony_fl.api import Result as Result
    from symphony_fl.api import compare as compare
    from symphony_fl.api import load_recipe as load_recipe
    from symphony_fl.api import resume as resume
    from symphony_fl.api import run as run
    from symphony_fl.build.sources import PlanContext as PlanContext
    from symphony_fl.build.sources import ProposerContext as ProposerContext
    from symphony_fl.build.sources import Source as Source
    from symphony_fl.config.learning import LearnerOptions as LearnerOptions
    from symphony_fl.config.option import ComponentOptions as ComponentOptions
    from symphony_fl.config.option import Options as Options
    from symphony_fl.config.option import option as option
    from symphony_fl.config.options import Recipe as Recipe
    from symphony_fl.config.recipe import RecipeError as RecipeError
    from symphony_fl.config.strategy import GossipOptions as GossipOptions
    from symphony_fl.exchange.codecs.codec import Codec as Codec
    from symphony_fl.exchange.rules.rule import Rule as Rule
    from symphony_fl.exchange.selection.selection import Selection as Selection
    from symphony_fl.exchange.topology import Topology as Topology
    from symphony_fl.launch.local_superlink import LaunchError as LaunchError
    from symphony_fl.learning.skills.base import Skill as Skill
    from symphony_fl.learning.skills.base import Task as Task
    from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer as PromptAnswer
    from symphony_fl.registry import ModelSpec as ModelSpec
    from symphony_fl.registry import register as register
    from symphony_fl.requests.readers import RequestParser as RequestParser
    from symphony_fl.serving.predictor import Prediction as Prediction
    from symphony_fl.serving.predictor import Predictor as Predictor
    from symphony_fl.serving.predictor import load as load
    from symphony_fl.training.api import train as train

__version__ = "0.5.0"

_MODULES = {
    "api": ["Result", "compare", "load_recipe", "resume", "run"],
    "build.sources": ["PlanContext", "ProposerContext", "Source"],
    "config.learning": ["LearnerOptions"],
    "config.option": ["ComponentOptions", "Options", "option"],
    "config.options": ["Recipe"],
    "config.recipe": ["RecipeError"],
    "config.strategy": ["GossipOptions"],
    "exchange.codecs.codec": ["Codec"],
    "exchange.rules.rule": ["Rule"],
    "exchange.selection.selection": ["Selection"],
    "exchange.topology": ["Topology"],
    "launch.local_superlink": ["LaunchError"],
    "learning.skills.base": ["Skill", "Task"],
    "learning.skills.datasets.prompt_answer": ["PromptAnswer"],
    "registry": ["ModelSpec", "register"],
    "requests.readers": ["RequestParser"],
    "serving.predictor": ["Prediction", "Predictor", "load"],
    "training.api": ["train"],
}
_PUBLIC = {name: f"{__name__}.{module}" for module, names in _MODULES.items() for name in names}
__all__ = sorted(_PUBLIC)


def __getattr__(name: str) -> Any:
    """Import a public name on first use, because every process of a run imports this package."""
    if name not in _PUBLIC:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(_PUBLIC[name]), name)


def __dir__() -> list[str]:
    return sorted([*globals(), *_PUBLIC])
