"""The interface of a kind of training source. The bundled kinds are in `sources/`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

from symphony_fl import registry
from symphony_fl.config.option import ComponentOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError
from symphony_fl.config.rows import RowsOptions
from symphony_fl.learning.skills.base import Task
from symphony_fl.learning.skills.datasets.made_up import invent_labelled, invent_objects
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer

if TYPE_CHECKING:
    import numpy as np

    from symphony_fl.learning.memory.memory import Memory
    from symphony_fl.learning.model.adapters import Policy
    from symphony_fl.learning.model.base_model import Base
    from symphony_fl.learning.model.calibration import Group
    from symphony_fl.learning.model.text_model import TextModel
    from symphony_fl.learning.rl.grpo import GRPO, TaskProposer
    from symphony_fl.learning.selfplay.common_start import Teacher

Report = Callable[[str], None]
Values = dict[str, Any]


@dataclass(frozen=True)
class PlanContext:
    """The inputs from which `symphony train` chooses defaults."""

    recipe: Recipe  # the user's choices, without the defaults that depend on the data
    keys: set[str]  # the names of the options that the user set
    given: Values  # the options of `tasks.rows` from `Source.prepare_options`
    profile: Any  # from `Source.read`
    earlier: RowsOptions | None  # the data of the `--from` run, if it is of the same kind
    model: TextModel
    chat: bool  # whether prompts use the model's chat template
    on_devices: bool


@dataclass(frozen=True)
class ProposerContext:
    """The inputs of an agent's proposer for one round."""

    recipe: Recipe
    agent: int
    skills: Sequence[Any]  # the agent's, from `Source.build_skill`
    prompts: int  # the tasks that the round has room for, in GRPO's batches
    targets: int  # and in the supervised ones
    memory: Memory | None
    shared: Mapping[str, float]  # the network's mean reward by skill
    start: np.ndarray | None  # the initial adapter
    seed: int


class Starter(Protocol):
    """An initial adapter that ships with the package, or is trained once per model."""

    def is_missing(self) -> bool:
        """Return whether `load` has to train it. Needs no torch."""

    def load(self, policy: Policy, report: Report) -> np.ndarray:
        """Return it as a vector of `policy.lora`, float32 [P]."""

    def list_groups(self, base: Base) -> list[Group]:
        """Return rows like those that it has learned, to calibrate the bases of `cores` on."""


class Source:
    """A kind of training source, for `register("sources", ...)`. Only `name` is required.

    Its skill reads the data, judges completions, and turns a request into a prompt.
    """

    name: str
    noun = "this source"  # for error messages
    skill: type[PromptAnswer] = PromptAnswer
    proposers: tuple[type[ComponentOptions], ...] = ()  # its choices of `selfplay`, registered with it
    own_options: tuple[str, ...] = ()  # of `tasks.rows`; other kinds reject them
    unused_options: tuple[str, ...] = ()  # of `tasks.rows`; this kind rejects them
    exported_options: tuple[str, ...] = ()  # of `tasks.rows`, with which `load` opens an export
    load_arguments: tuple[str, ...] = ()  # of `load`, which replace the run's inputs; an export needs one
    template_fields: tuple[str, ...] = ()  # in their required order; empty: any
    is_generated = (
        False  # tasks have no epoch and many right answers, and only `tasks.rows.questions` are real
    )
    can_validate = True
    suits_whitening = False  # whether whitened steps are its default, with or without sampling
    layer_share = 1 / 3  # of the last layers, which whitened steps adapt by default
    has_control = False  # whether its skill validates on `CONTROL` tasks if there are no real ones
    min_steps = 0  # of each agent in a default run, if more than the model's size asks for
    agents = 4  # of a default run, unless it names one file per agent
    rounds = 0  # of a default run; 0: planned from the data and the time limit

    @property
    def selector(self) -> Values:
        """The options of `tasks.rows` that select this kind."""
        return {"kind": self.name}

    def reads_url(self, url: str) -> bool:
        """Return whether training data of this kind may be at this URL."""
        return False

    def detect(self, paths: Sequence[str], options: Values) -> bool:
        """Return whether the data of `train` is of this kind, given the user's `tasks.rows` options."""
        return False

    def prepare_options(self, options: Values, earlier: RowsOptions | None) -> Values:
        """Return the user's `tasks.rows` options, with those that are needed to read the data."""
        return options | self.selector

    def read(self, rows: RowsOptions, earlier: RowsOptions | None, report: Report) -> Any:
        """Return a summary of the data for planning, if the defaults depend on it."""

    def infer_tasks(self, plan: PlanContext) -> Values:
        """Return the recipe's `tasks` section. Its one item of `rows` must have `metric` and `max_new_tokens`."""
        return {"rows": [{"metric": "exact", "max_new_tokens": 32} | plan.given]}

    def choose_defaults(self, plan: PlanContext, general: Values) -> Values:
        """Return the sections' values that replace the `general` defaults. Rates are those of a small model."""
        return {"selfplay": self.proposers[0].model_fields["name"].default} if self.proposers else {}

    def describe(self, plan: PlanContext, recipe: Recipe) -> list[str]:
        """Return the plan's lines about the data."""
        return []

    def list_constraints(self, rows: RowsOptions) -> Iterable[tuple[str, object, str]]:
        """Return (option, whether it is valid, the fix) for options of `tasks.rows`. Defaults always pass."""
        return ()

    def check_recipe(self, recipe: Recipe) -> None:
        """Raise RecipeError unless the recipe's other sections suit this kind. Reads no data."""

    def check_privacy(self, recipe: Recipe) -> None:
        """Raise RecipeError unless each task comes from one row alone, as `privacy.epsilon` and canaries need."""
        raise RecipeError(
            f"--epsilon and --audit: need tasks that each come from one row, unlike those of {self.noun}"
        )

    def check_proposer(self, recipe: Recipe) -> None:
        """Raise RecipeError unless the recipe suits its `selfplay`, which is one of `proposers`."""

    def check_data(self, recipe: Recipe, rows: RowsOptions, skill: Any, report: Report) -> None:
        """Report on this machine's data before training. Raise SkillError if it is unusable."""

    def build_skill(self, recipe: Recipe, rows: RowsOptions, **fields: Any) -> PromptAnswer:
        """Return the skill with these fields of `PromptAnswer`, without reading a file."""
        return self.skill(**fields)

    def score_baselines(self, skill: Any, tasks: Sequence[Any]) -> dict[str, float]:
        """Return the accuracies of the cheap predictors `commonest` and `linear` on held-out tasks, if they apply."""
        return {}

    def needs_samples(self, recipe: Recipe, *, on_devices: bool) -> bool:
        """Return whether a default run with supervised targets also samples for GRPO."""
        return self.is_generated or recipe.selfplay.name != "none"

    def choose_shares(self, recipe: Recipe, skills: Sequence[Any]) -> tuple[float, float]:
        """Return the shares of an agent's GRPO prompts and supervised targets that proposals may fill."""
        return 0.5, 0.5

    def build_proposer(self, context: ProposerContext) -> TaskProposer | None:
        """Return the proposer of the recipe's `selfplay`, which is one of `proposers`."""
        raise NotImplementedError(f"source {self.name!r} lists proposers, so it needs build_proposer")

    def write_preview(self, recipe: Recipe, report: Report) -> str:
        """Return tasks that the proposer writes, as a file that `tasks.rows.questions` can name."""
        raise RecipeError(f"--preview: applies only to tools without rows, not to {self.noun}")

    def invent_tasks(self, skill: Any, texts: Sequence[str], count: int) -> list[Task]:
        """Return made-up tasks that resemble the skill's, and are the same on all devices. `texts` are unrelated."""
        if skill.labels:
            return invent_labelled(skill, texts, 1, count)[0]
        return invent_objects(skill, texts[:count]) if skill.metric == "json" else []

    def find_starter(self, recipe: Recipe) -> Starter | None:
        """Return the initial adapter, if it is the same for all runs of the model. It replaces a warm start."""
        return None

    def build_warm_start(self, recipe: Recipe) -> Teacher | None:
        """Return the proposer's supervised phase, which is part of all agents' initial adapter."""
        return None

    def get_learner(self) -> type[GRPO] | None:
        """Return the subclass of `GRPO` that the proposers need, if any."""
        return None

    def adjust_costs(self, recipe: Recipe, costs: Any) -> Any:
        """Return `training.duration.Costs` with this kind's lengths, if its rows do not show them."""
        return costs

    def estimate_proposer(self, recipe: Recipe, costs: Any) -> tuple[float, float]:
        """Return the proposer's seconds before round 1 and per round, from `training.duration.Costs`."""
        return 0.0, 0.0


def list_sources() -> list[Source]:
    """Return the kinds in the order of detection: plug-ins first, and plain rows last."""
    return [source for source, _ in reversed(list(registry.items("sources").values()))]


def get_source(rows: RowsOptions) -> Source:
    """Return the kind of an item of `tasks.rows`. Raises RecipeError if its plug-in is missing."""
    for source in list_sources():
        if all(getattr(rows, key) == value for key, value in ({"kind": ""} | source.selector).items()):
            return source
    raise RecipeError(
        f"tasks.rows.kind = {rows.kind!r:.80}: no plug-in provides it; install one, or remove it"
    )


def find_starting_source(recipe: Recipe) -> Source | None:
    """Return the kind that may train the initial adapter: that of the `selfplay`, or one whose rows ask for it."""
    asking = (get_source(rows) for rows in recipe.tasks.rows if rows.warm_start)
    return find_proposing_source(recipe) or next(asking, None)


def find_starter(recipe: Recipe) -> Starter | None:
    """Return the recipe's starter, if it has one."""
    source = find_starting_source(recipe)
    return source.find_starter(recipe) if source else None


def find_proposing_source(recipe: Recipe) -> Source | None:
    """Return the kind that provides the recipe's `selfplay`; None for `none`, `cells` and `free`."""
    return next((one for one in list_sources() if isinstance(recipe.selfplay, one.proposers)), None)
