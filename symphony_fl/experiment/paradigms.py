"""The paradigms of the paper's experiment (section 6.2): one recipe each, on the same model, tasks and samples."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from symphony_fl.build.centralized import is_centralized
from symphony_fl.build.checks import check_recipe
from symphony_fl.config.explain import did_you_mean
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.learning.skills.arithmetic import ARITHMETIC

TRACKING = "symphony-paper"
"""The MLflow experiment of all its runs."""

TINY = "tiny"
UNSEEN = ("rotate", "subtract")
"""The toy skills that no agent trains on. Eight remain, two for each of four agents."""
HARDER = tuple(
    f"{skill}_long:{level}" for skill in ("reverse", "sort", "swap", "max", "min") for level in (8, 9)
)
"""Questions longer than the seven letters or digits seen in training."""

QUICK_STEPS = 32
"""Steps per training agent with `--quick`; the full experiment takes 120."""


@dataclass(frozen=True)
class Paradigm:
    """A training paradigm, which is one row of every table.

    `name` is its recipe, and `sibling` its synchronous counterpart. `color` and `marker` identify it in every
    plot.
    """

    name: str
    title: str
    says: str
    color: str
    marker: str
    sibling: str = ""


CENTRAL = "sync_centralized"
GOSSIP = "given_tasks"
ALONE = "isolated"
PLAY = "default"
"""The default recipe."""

PARADIGMS: tuple[Paradigm, ...] = (
    Paradigm(
        CENTRAL,
        "Synchronous Centralized",
        "one server alternates generation and training, always with the latest weights; the upper bound",
        "#0072B2",
        "o",
    ),
    Paradigm(
        "async1_centralized",
        "One-Step Asynchronous Centralized",
        "workers generate with the previous step's weights, which they receive in full",
        "#56B4E9",
        "s",
        CENTRAL,
    ),
    Paradigm(
        "async2_decentralized",
        "Two-Step Asynchronous Decentralized",
        "untrusted workers use weights two or more steps old; weight updates are sparse (SPARTA) and "
        "rollouts are verified",
        "#009E73",
        "D",
        CENTRAL,
    ),
    Paradigm(
        "async2_full",
        "Two-Step Asynchronous, full weights",
        "the two-step paradigm with all weights broadcast in float32",
        "#A6761D",
        "d",
        CENTRAL,
    ),
    Paradigm(
        GOSSIP,
        "Symphony gossip",
        "no central trainer: each agent trains on its own skills and learns the rest from sparse, signed updates",
        "#D55E00",
        "^",
    ),
    Paradigm(
        "async_gossip",
        "Symphony gossip, asynchronous",
        "gossip without a round barrier, on a complete graph of devices with four different speeds",
        "#E69F00",
        "v",
        GOSSIP,
    ),
    Paradigm(
        "fedavg",
        "FedAvg",
        "Flower's FedAvg: a server averages all adapters in float32 every round",
        "#CC79A7",
        "P",
    ),
    Paradigm(ALONE, "Isolated", "the same agents without communication; the lower bound", "#7F7F7F", "X"),
    Paradigm(
        "centralized_selfplay",
        "Centralized self-play",
        "one agent proposes and solves tasks for all skills, with the sample budget of all agents combined",
        "#332288",
        "*",
    ),
    Paradigm(
        PLAY,
        "Symphony self-play",
        "agents propose their own tasks and share rewards and sparse, signed updates",
        "#882255",
        "h",
    ),
    Paradigm(
        "isolated_selfplay", "Isolated self-play", "the same self-play without communication", "#AAAAAA", "x"
    ),
)

BY_NAME = {paradigm.name: paradigm for paradigm in PARADIGMS}
SELF_PLAY = ("centralized_selfplay", PLAY, "isolated_selfplay")
QUICK = (CENTRAL, "async2_decentralized", GOSSIP, ALONE)
"""The paradigms of `--quick`, chosen so that no table or plot is empty."""


@dataclass(frozen=True)
class Planned:
    """One planned run: a paradigm, a seed and their validated recipe."""

    paradigm: str
    seed: int
    recipe: Recipe


def usual(model: str) -> list[str]:
    """Return the default paradigms for a model. Self-play is included only for the toy, which its bootstrap targets."""
    return [name for name in BY_NAME if model == TINY or name not in SELF_PLAY]


def plan(names: Sequence[str], seeds: Sequence[int], model: str, quick: bool) -> list[Planned]:
    """Plan the runs of all paradigms and seeds, one seed at a time.

    `model` is "tiny" or the recipe that provides the model. `quick` cuts each run to about `QUICK_STEPS` steps and at
    most 20 held-out tasks.

    Raises
    ------
    RecipeError
        A paradigm or model is unknown, a recipe is invalid, or the paradigms would train on unequal numbers
        of samples.
    """
    for name in names:
        if name not in BY_NAME:
            raise RecipeError(f"paradigm {name!r}: unknown{did_you_mean(name, BY_NAME)}")
    planned = [
        Planned(name, seed, check_recipe(_build_recipe(name, seed, model, quick)))
        for seed in seeds
        for name in names
    ]
    counts = {item.paradigm: total_samples(item.recipe) for item in planned}
    if len(set(counts.values())) > 1:
        listed = ", ".join(f"{name} {count:,}" for name, count in counts.items())
        raise RecipeError(f"paradigms must train on the same number of samples, got: {listed}")
    return planned


def network_samples(recipe: Recipe) -> int:
    """Return the completions that the network trains on per round: steps x prompts x samples per training agent.

    Centralized paradigms have one training agent, for which the workers generate.
    """
    options = recipe.learner
    trainers = 1 if is_centralized(recipe) else recipe.agents
    return trainers * options.steps * options.prompts * options.samples


def total_samples(recipe: Recipe) -> int:
    """Return the completions that the network trains on in the whole run."""
    return recipe.rounds * network_samples(recipe)


def _build_recipe(name: str, seed: int, model: str, quick: bool) -> Recipe:
    """Load a paradigm's recipe with tracing on, and adapt its rounds, model and tasks to the shared experiment.

    `model` is "tiny" or the recipe that provides the model. `quick` shortens the run.
    """
    recipe = load_recipe(name, [f"seed={seed}", "tracking.trace=true", f"tracking.experiment={TRACKING}"])
    recipe = _align_rounds(recipe)
    recipe = _apply_toy_tasks(recipe) if model == TINY else _apply_model(recipe, load_recipe(model))
    return _shorten_recipe(recipe) if quick else recipe


def _align_rounds(recipe: Recipe) -> Recipe:
    """Give a decentralized recipe the rounds of `given_tasks`.

    All then exchange and evaluate equally often, and solve the same number of tasks.
    """
    if is_centralized(recipe):
        return recipe
    main = load_recipe(GOSSIP)
    prompts = main.learner.prompts * main.agents // recipe.agents
    return recipe.model_copy(
        update={
            "rounds": main.rounds,
            "learner": recipe.learner.model_copy(update={"steps": main.learner.steps, "prompts": prompts}),
            "tasks": recipe.tasks.model_copy(update={"evaluate_every": main.tasks.evaluate_every}),
        }
    )


def _apply_toy_tasks(recipe: Recipe) -> Recipe:
    """Train on eight toy skills, and evaluate on the other two and on longer questions."""
    skills = [skill for skill in recipe.tasks.skills if skill not in UNSEEN]
    tasks = recipe.tasks.model_copy(update={"skills": skills, "unseen": list(UNSEEN), "harder": list(HARDER)})
    return recipe.model_copy(update={"tasks": tasks})


def _apply_model(recipe: Recipe, other: Recipe) -> Recipe:
    """Give a paradigm another recipe's model, adapter, learner and tasks (section 6.1).

    The paradigm keeps its rounds, steps and agents. Its prompts keep their ratio to those of `given_tasks`,
    so that all paradigms still train on the same number of samples.
    """
    share = recipe.learner.prompts / load_recipe(GOSSIP).learner.prompts
    learner = other.learner.model_copy(
        update={"steps": recipe.learner.steps, "prompts": max(1, round(other.learner.prompts * share))}
    )
    arithmetic = [skill.name for skill in ARITHMETIC]
    left = [name for name in arithmetic if name not in other.tasks.skills]
    tasks = other.tasks.model_copy(
        update={
            "split": recipe.tasks.split,
            "evaluate_every": recipe.tasks.evaluate_every,
            "unseen": left if set(other.tasks.skills) <= set(arithmetic) else [],
        }
    )
    return recipe.model_copy(
        update={"model": other.model, "adapter": other.adapter, "learner": learner, "tasks": tasks}
    )


def _shorten_recipe(recipe: Recipe) -> Recipe:
    """Reduce the steps to a quarter and the held-out tasks to 20: enough to see learning, but not to rank."""
    rounds = max(1, QUICK_STEPS // recipe.learner.steps)
    tasks = recipe.tasks.model_copy(
        update={"held_out": min(recipe.tasks.held_out, 20), "evaluate_every": max(1, rounds // 2)}
    )
    return recipe.model_copy(update={"rounds": rounds, "tasks": tasks})
