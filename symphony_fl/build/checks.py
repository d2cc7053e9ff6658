"""Validation of recipes: components that do not fit together, and options without effect. Loads no model."""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from pathlib import Path

from symphony_fl.build.aggregation import check_tree
from symphony_fl.build.asynchrony import check_asynchronous
from symphony_fl.build.autonomy import check_autonomous
from symphony_fl.build.centralized import check_centralized, is_centralized
from symphony_fl.build.cohorts import check_cohorts
from symphony_fl.build.components import (
    install_sources,
    recipe_density,
    recipe_rule,
    recipe_selection,
    recipe_topology,
)
from symphony_fl.build.feedback_checks import check_feedback
from symphony_fl.build.generalization import check_generalization
from symphony_fl.build.learning_checks import check_grpo_options, check_memory, check_reward, check_selfplay
from symphony_fl.build.local_data import localize_recipe
from symphony_fl.build.preflight import preflight
from symphony_fl.build.privacy import check_privacy
from symphony_fl.build.resources import InsufficientMemoryError
from symphony_fl.build.task_checks import check_rows, check_tasks
from symphony_fl.build.validation_checks import check_validation
from symphony_fl.config.adapter_start import check_start
from symphony_fl.config.exchange import (
    AverageOptions,
    ClipOptions,
    CyclicOptions,
    DeltaOptions,
    EpidemicOptions,
    MedianOptions,
    NoDefenceOptions,
    TrimmedOptions,
)
from symphony_fl.config.explain import did_you_mean
from symphony_fl.config.learning import (
    GRPOOptions,
    SelfPlayOptions,
    TRLOptions,
)
from symphony_fl.config.network import EdgesOptions, NoAttackOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError, RecipeError
from symphony_fl.config.resources import parse_memory
from symphony_fl.config.strategy import WallClockOptions
from symphony_fl.exchange.flat import Layout
from symphony_fl.exchange.rules.rule import MergeError
from symphony_fl.exchange.selection.density import DensityError
from symphony_fl.exchange.selection.selection import SelectionError
from symphony_fl.exchange.topology import Topology, TopologyError
from symphony_fl.learning.model.model_check import ModelError, check_adapter, check_model
from symphony_fl.learning.saved_adapter import adapters_in
from symphony_fl.learning.skills import SKILLS, SkillError
from symphony_fl.learning.skills.base import ProposingSkill
from symphony_fl.registry import RegistryError
from symphony_fl.storage.adapter_files import AdapterFileError
from symphony_fl.storage.bases import holds_cores

_ANY_LAYOUT = Layout(names=("any",), shapes=((1 << 20,),))  # for checks that do not depend on the model
_DATA_PROBLEM = "tasks: cannot be used with this device's data or reward functions; see its logs/agent.log"


def check_recipe(recipe: Recipe, *, local: bool = True) -> Recipe:
    """Return the recipe after checking that its components exist and fit together. Loads no model.

    Installs the recipe's skills in this process, and reads its data if `local`. With `local=False` the agents run on
    other machines: data, reward code, model and adapter need not be here.

    Raises
    ------
    RecipeError
        Names the field, its value and the allowed values.
    """
    try:
        parse_memory(recipe.limits.memory)
    except ValueError as error:
        raise RecipeError(f"limits.memory = {recipe.limits.memory!r:.80}: {error}") from None
    if not recipe.rounds:
        _check_without_rounds(recipe)
    check_privacy(recipe, local=local)
    check_rows(localize_recipe(recipe))
    tasks = recipe.tasks if local else recipe.tasks.model_copy(update={"sources": [], "tests": []})
    try:
        install_sources(recipe.model_copy(update={"tasks": tasks}))
    except SkillError as error:
        named = str(error).partition(":")[0]
        raise LocalRecipeError(str(error), f"{named}: cannot be used here") from None
    for skill in recipe.tasks.skills:
        if skill not in SKILLS:
            raise RecipeError(f"tasks.skills = {skill!r}: unknown{did_you_mean(skill, SKILLS)}")
    if not recipe.tasks.skills or len(set(recipe.tasks.skills)) != len(recipe.tasks.skills):
        raise RecipeError(
            f"tasks.skills = {recipe.tasks.skills}: must list at least one skill, without duplicates"
        )
    _check_adversary(recipe)
    if recipe.exchange.encryption != "none" and recipe.strategy.name == "fedavg":
        raise RecipeError(
            "exchange.encryption: must be 'none' for strategy 'fedavg', whose server averages adapters"
        )
    check_cohorts(recipe)
    check_centralized(recipe)
    if getattr(recipe.exchange.rule, "match_rate", False) and getattr(recipe.exchange.rule, "eta", 0):
        raise RecipeError(
            "exchange.rule.match_rate = true: derives the outer step, so it needs exchange.rule.eta=0"
        )
    check_tree(recipe)
    check_autonomous(recipe)
    _check_transport(recipe)
    check_memory(recipe)
    check_selfplay(recipe)
    _check_learner(recipe)
    _check_adapter(recipe, local)
    check_reward(recipe)
    check_validation(recipe)
    check_feedback(recipe)
    _check_defence(recipe)
    _check_ranks(recipe)
    _check_guests(recipe)
    try:
        if (
            not is_centralized(recipe) and recipe.agents > 1
        ):  # a centralized run has its own tree, and a single agent has no neighbour
            if isinstance(recipe.topology, EdgesOptions) and not recipe.topology.edges:
                raise RecipeError("topology.edges = []: must be pairs of agent numbers")
            check_asynchronous(recipe, recipe_topology(recipe))
            _check_graph(recipe, recipe_topology(recipe))
        recipe_rule(recipe, size=1, agent=0)
        recipe_selection(recipe, _ANY_LAYOUT, recipe_density(recipe, _ANY_LAYOUT.size))
        if local:
            check_model(recipe.model.name, recipe.model.quantization, recipe.model.revision)
            _check_data(recipe)
            check_generalization(recipe)
    except (TopologyError, MergeError, DensityError, SelectionError) as error:
        raise RecipeError(str(error)) from None
    except RegistryError as error:
        raise LocalRecipeError(str(error), "plugins: cannot be used here") from None
    except ModelError as error:
        raise LocalRecipeError(str(error), "model: cannot be used here") from None
    except SkillError as error:
        raise LocalRecipeError(str(error), _DATA_PROBLEM) from None
    return recipe


def run_preflight(recipe: Recipe, report: Callable[[str], None], *, local: bool, resuming: bool) -> None:
    """Run the data and memory checks of `preflight`, and keep the details of a data error off the network.

    The rows and memory are checked only if `local`, that is, if the agents run on this machine.
    When `resuming`, a data error goes to `report` as a warning instead. InsufficientMemoryError is always raised.
    """
    try:
        preflight(recipe, report, local=local)
    except InsufficientMemoryError:
        raise
    except RecipeError as error:
        if not resuming:
            raise LocalRecipeError(str(error), _DATA_PROBLEM) from None
        report(f"warning: {error}")


def _check_data(recipe: Recipe) -> None:
    """Run `check_tasks`, and keep its errors off the network where they could quote a row."""
    try:
        check_tasks(recipe)
    except RecipeError as error:
        if recipe.tasks.rows or recipe.tasks.sources or recipe.tasks.tests:
            raise LocalRecipeError(str(error), _DATA_PROBLEM) from None
        raise


def _check_graph(recipe: Recipe, topology: Topology) -> None:
    """Check that a time-varying graph suits the rule and the selection.

    Updates that build on one another or are forwarded need a static graph. Otherwise the neighbours' copies
    miss updates sent to others, and forwarding trees last only one round. A cyclic selection must not rotate
    in step with the partners.
    """
    rule = recipe_rule(recipe, size=1, agent=0)
    selection = recipe.exchange.selection
    if not recipe.gossips or topology.period == 1:
        return
    if (
        isinstance(selection, CyclicOptions)
        and math.gcd(round(1 / selection.density), topology.period or 1) > 1
    ):
        raise RecipeError(
            f"exchange.selection = 'cyclic': must be 'random' for topology = {topology.name!r} with this "
            "density; otherwise each parameter is exchanged with only some of the peers"
        )
    if rule.forwards or rule.kind == "difference":
        raise RecipeError(
            f"topology = {topology.name!r}: must be a static graph for exchange.rule = {recipe.exchange.rule.name!r}"
        )


def _check_without_rounds(recipe: Recipe) -> None:
    """Raise RecipeError unless a run's start is of use, and a server hands it over."""
    if not any(rows.kind == "tools" for rows in recipe.tasks.rows):
        raise RecipeError("rounds = 0: must be at least 1, except with --tools and no rows")
    if recipe.asynchronous or recipe.autonomous:
        raise RecipeError(f"rounds = 0: must be at least 1 with strategy {recipe.strategy.name!r}")


def _check_adversary(recipe: Recipe) -> None:
    """Check that the Byzantine agents exist, have an attack, and have neighbours to attack."""
    byzantine = recipe.adversary.agents
    attack = recipe.adversary.attack
    for agent in byzantine:
        if not 0 <= agent < recipe.agents:
            raise RecipeError(f"adversary.agents = {agent}: must be 0 to {recipe.agents - 1}")
    if byzantine and not recipe.gossips:
        raise RecipeError(
            f"adversary.agents = {byzantine}: attacks require a gossip strategy, got {recipe.strategy.name!r}"
        )
    if byzantine and isinstance(attack, NoAttackOptions):
        raise RecipeError(f"adversary.attack = 'none': must name an attack for agents {byzantine}")
    if not byzantine and not isinstance(attack, NoAttackOptions):
        raise RecipeError(f"adversary.agents = []: must list the agents that run the attack {attack.name!r}")
    for field, value in (("rounds", recipe.adversary.rounds), ("ahead", recipe.adversary.ahead)):
        if value and not byzantine:
            raise RecipeError(f"adversary.{field} = {value}: has no effect unless adversary.agents is set")


def _check_transport(recipe: Recipe) -> None:
    """Check the prerequisites of `requests`, `offers`, `exchange.relay` and the iroh transport.

    The transport needs a gossip strategy, one process per agent and, under `async_gossip`, the wall clock.
    """
    if recipe.requests and not (recipe.ledger and recipe.exchange.transport == "iroh"):
        raise RecipeError("requests = true: requires ledger = true and exchange.transport = 'iroh'")
    if recipe.offers != "none" and not recipe.ledger:
        raise RecipeError(f"offers = {recipe.offers!r}: requires ledger = true")
    if relay := recipe.exchange.relay:
        if not re.fullmatch(r"https://([a-zA-Z0-9.-]{1,253}|\[[0-9a-fA-F:]{2,39}\])(:[0-9]{1,5})?/?", relay):
            raise RecipeError(f"exchange.relay = {relay!r:.80}: must be https://HOST or https://HOST:PORT")
        if recipe.exchange.transport != "iroh":
            raise RecipeError("exchange.relay: requires exchange.transport = 'iroh'")
    if recipe.exchange.transport == "superlink":
        return
    named = f"exchange.transport = {recipe.exchange.transport!r}"
    if not recipe.gossips:
        raise RecipeError(
            f"{named}: must be 'superlink' for strategy {recipe.strategy.name!r}, which has no peer-to-peer traffic"
        )
    if recipe.agents_per_node > 1:
        raise RecipeError(
            f"agents_per_node = {recipe.agents_per_node}: must be 1 for {named}, which needs one process per agent"
        )
    if recipe.asynchronous and not isinstance(recipe.clock, WallClockOptions):
        raise RecipeError(
            f"clock = {recipe.clock.name!r}: must be 'wall' for {named}, which delivers messages in real time"
        )


def _check_learner(recipe: Recipe) -> None:
    """Check that correct answers fit the token limit, and that every learner option has an effect."""
    learner = recipe.learner
    skills = [SKILLS[name] for name in recipe.tasks.skills]
    longest = max(skill.max_new_tokens for skill in skills)
    if learner.max_new_tokens < longest:
        raise RecipeError(
            f"learner.max_new_tokens = {learner.max_new_tokens}: must be at least {longest} to fit the "
            "correct answers of these skills"
        )
    if isinstance(recipe.selfplay, SelfPlayOptions):
        longest = max(
            (skill.proposal_tokens for skill in skills if isinstance(skill, ProposingSkill)), default=0
        )
        if learner.max_new_tokens < longest:
            raise RecipeError(
                f"learner.max_new_tokens = {learner.max_new_tokens}: must be at least {longest} to fit the "
                "proposals of these skills"
            )
    if isinstance(learner, TRLOptions) and (
        idle := learner.config.explain_idle(learner.normalization, learner.kl)
    ):
        raise RecipeError(idle)
    if isinstance(learner, GRPOOptions) and learner.ratio != "truncated":
        default = GRPOOptions().ratio_cap
        if learner.ratio_cap != default:
            raise RecipeError(
                f"learner.ratio_cap = {learner.ratio_cap}: has no effect unless learner.ratio is 'truncated'"
            )
    check_grpo_options(recipe)


def _check_adapter(recipe: Recipe, local: bool) -> None:
    """Check the adapter's options, and the form of `adapter.start`; if `local`, also the adapter that it names."""
    options = recipe.adapter
    try:
        check_adapter(options.kind, options.rank, options.alpha, options.targets)
    except ModelError as error:
        raise RecipeError(str(error)) from None
    if not options.start:
        return
    if options.kind not in ("lora", "cores") or options.ranks:
        raise RecipeError(
            "adapter.start: requires adapter.kind = 'lora' or 'cores', and the same rank on all agents"
        )
    if options.earlier_run:
        return
    if not options.start.startswith(("/", "~")) or (
        local and not adapters_in(Path(options.start).expanduser())
    ):
        raise LocalRecipeError(
            f"adapter.start = {options.start!r}: must be an absolute path (starting with / or ~) to an "
            "adapter or a finished run, or on devices run:NAME",
            "adapter.start: cannot be used here",
        )
    if local and options.kind == "cores" and not holds_cores(Path(options.start).expanduser()):
        raise LocalRecipeError(
            f"adapter.start = {options.start!r}: is not a run that trained cores; set adapter.kind = 'lora'",
            "adapter.start: holds no cores",
        )
    if local:
        try:
            check_start(recipe)
        except AdapterFileError as error:
            public = "adapter.start: unsupported here, or it differs from adapter.rank, alpha or targets"
            raise LocalRecipeError(str(error), public) from None


def _check_defence(recipe: Recipe) -> None:
    """Reject options of `exchange.robust` that the merge rule ignores, and rule options that the defence replaces."""
    rule = recipe.exchange.rule
    robust = recipe.exchange.robust
    epidemic = isinstance(rule, EpidemicOptions)
    if isinstance(robust, ClipOptions) and not epidemic and robust.agreement != ClipOptions().agreement:
        raise RecipeError(
            f"exchange.robust.agreement = {robust.agreement}: has no effect unless exchange.rule is 'epidemic'"
        )
    if isinstance(rule, EpidemicOptions) and rule.combine != "agents":
        if not isinstance(robust, NoDefenceOptions):
            raise RecipeError(
                f"exchange.rule.combine = {rule.combine!r}: must be 'agents' for exchange.robust = "
                f"{robust.name!r}, which does its own averaging"
            )
    if isinstance(robust, MedianOptions | TrimmedOptions) and isinstance(rule, AverageOptions | DeltaOptions):
        for (name, value), (_, default) in zip(rule, type(rule)(), strict=True):
            if value != default:
                raise RecipeError(
                    f"exchange.rule.{name} = {value!r}: has no effect with exchange.robust = "
                    f"{robust.name!r}, which replaces the rule's aggregation"
                )


def _check_guests(recipe: Recipe) -> None:
    """Check the options of late joiners, and that the run has one shared adapter state that they can load."""
    most = recipe.guests.most
    after = recipe.guests.after
    if not most:
        if after:
            raise RecipeError(f"guests.after = {after}: has no effect unless guests.most is above 0")
        return
    if after >= recipe.rounds:
        raise RecipeError(f"guests.after = {after}: must be below rounds, {recipe.rounds}")
    exchange = recipe.exchange
    if recipe.autonomous and not recipe.aggregates:  # its joiners fetch the state by replication
        return
    for field, value, allowed in (
        ("exchange.rule", exchange.rule.name, "epidemic"),
        ("strategy", recipe.strategy.name, "gossip"),
        ("exchange.rule.combine", getattr(exchange.rule, "combine", "agents"), "agents"),
        ("exchange.robust", exchange.robust.name, "none"),
        ("exchange.encryption", exchange.encryption, "none"),
        ("adapter.ranks", recipe.adapter.ranks, []),
        ("cohorts.models", [one.name for one in recipe.cohorts.models], []),
        ("agents_per_node", recipe.agents_per_node, 1),
    ):
        if value != allowed:
            raise RecipeError(f"{field} = {value!r}: must be {allowed!r} when guests.most is above 0")


def _check_ranks(recipe: Recipe) -> None:
    """Check the range of `adapter.ranks`, and that the rule forwards updates of ranks that an agent cannot merge."""
    ranks = recipe.adapter.ranks
    if not ranks:
        return
    if len(ranks) > recipe.agents or not all(1 <= rank <= 1024 for rank in ranks):
        raise RecipeError(
            f"adapter.ranks = {ranks}: must be 1 to 1024, at most one for each of {recipe.agents} agents"
        )
    rule = recipe.exchange.rule
    robust = recipe.exchange.robust
    forwards = isinstance(rule, EpidemicOptions) and rule.combine == "agents"
    if not recipe.gossips or not forwards or not isinstance(robust, NoDefenceOptions):
        raise RecipeError(
            f"adapter.ranks = {ranks}: requires gossip with exchange.rule = 'epidemic', "
            "exchange.rule.combine = 'agents' and exchange.robust = 'none'"
        )
