"""The whole of a recipe, section by section. Read and checked by `recipe.py`."""

from __future__ import annotations

import json
from typing import Annotated, Any, Literal

from pydantic import Field, PrivateAttr
from pydantic.json_schema import SkipJsonSchema

from symphony_fl.config.cohorts import LEARNER_KEYS, MODEL_KEYS, CohortOptions
from symphony_fl.config.exchange import ExchangeOptions, SparseOptions, TreeOptions
from symphony_fl.config.feedback import NoFeedbackOptions
from symphony_fl.config.learning import (
    AdapterOptions,
    GRPOOptions,
    LearnerOptions,
    LocalRewardOptions,
    ModelOptions,
    NoMemoryOptions,
    NoSelfPlayOptions,
    TaskOptions,
    UniformOptions,
)
from symphony_fl.config.limits import LimitOptions
from symphony_fl.config.network import AdversaryOptions, GuestOptions, RingOptions
from symphony_fl.config.option import Chosen, ComponentOptions, Options, option
from symphony_fl.config.privacy import PrivacyOptions
from symphony_fl.config.strategy import (
    AsyncGossipOptions,
    AutonomousOptions,
    CentralizedOptions,
    GossipOptions,
    VirtualClockOptions,
)
from symphony_fl.config.tracking import TrackingOptions
from symphony_fl.stored.added_options import ADDED, VERSION, dump_stable, hash_values

MAX_INVITED = 128


class Recipe(Options):
    """An experiment's configuration. All random seeds derive from (seed, agent, round)."""

    name: str = option("default", "name of the recipe in results")
    description: str = option("", "one-line description")
    plugins: list[str] = option(
        [],
        "Python files with custom components, relative to the recipe; local runs only",
    )
    strategy: Annotated[ComponentOptions, Chosen("strategies")] = option(
        GossipOptions(), "federation strategy"
    )
    agents: int = option(4, "number of agents, N; 1: a trainer alone (centralized)", low=1, high=100000)
    guests: GuestOptions = option(GuestOptions(), "late joiners")
    agents_per_node: int = option(
        1, "agents per SuperNode; raise it to simulate well over 100 agents on one machine", low=1, high=4096
    )
    rounds: int = option(
        30, "number of rounds; async_gossip: mean over the agents; 0: only the starter", low=0
    )
    seed: int = option(0, "seed of the run", low=0, high=2**31 - 1)
    model: ModelOptions = option(ModelOptions(), "the base model")
    cohorts: CohortOptions = option(CohortOptions(), "further base models")
    adapter: AdapterOptions = option(AdapterOptions(), "the trainable adapter")
    learner: Annotated[LearnerOptions, Chosen("learners")] = option(GRPOOptions(), "local training algorithm")
    tasks: TaskOptions = option(TaskOptions(), "training and evaluation tasks")
    memory: Annotated[ComponentOptions, Chosen("memories")] = option(NoMemoryOptions(), "episode memory")
    curriculum: Annotated[ComponentOptions, Chosen("curricula")] = option(
        UniformOptions(), "task sampling policy"
    )
    selfplay: Annotated[ComponentOptions, Chosen("proposers")] = option(
        NoSelfPlayOptions(), "training on proposed tasks"
    )
    reward: Annotated[ComponentOptions, Chosen("rewards")] = option(
        LocalRewardOptions(), "local or shared reward"
    )
    feedback: Annotated[ComponentOptions, Chosen("feedback")] = option(
        NoFeedbackOptions(), "training on human and model feedback"
    )
    topology: Annotated[ComponentOptions, Chosen("topologies")] = option(
        RingOptions(),
        "communication graph; unused by isolated, fedavg and centralized",
    )
    exchange: ExchangeOptions = option(ExchangeOptions(), "update exchange; unused by isolated and fedavg")
    privacy: PrivacyOptions = option(PrivacyOptions(), "differential privacy of the agents' rows")
    adversary: AdversaryOptions = option(AdversaryOptions(), "Byzantine agents for robustness experiments")
    clock: Annotated[ComponentOptions, Chosen("clocks")] = option(
        VirtualClockOptions(), "virtual or wall-clock timing of rounds"
    )
    ledger: bool = option(
        False,
        "keep signed logs of contributions and capabilities, replicated and witnessed by neighbours",
    )
    requests: bool = option(
        False, "devices answer each other's requests; needs ledger=true and exchange.transport=iroh"
    )
    offers: Literal["none", "answers", "seconds"] = option(
        "none",
        "unit of bid prices: answers or seconds; net contributors are served first; requires ledger=true",
    )
    tracking: TrackingOptions = option(TrackingOptions(), "experiment tracking")
    limits: LimitOptions = option(LimitOptions(), "timeouts, concurrency, threads and memory")
    version: SkipJsonSchema[int] = Field(VERSION, exclude=True, description="stored format; not an option")
    stored_identity: SkipJsonSchema[str] = Field(
        "",
        exclude=True,
        pattern="^([0-9a-f]{16})?$",
        description="identity of a run whose recipe was converted",
    )

    # Set by `select_cohort`: its index, and the first cohort's settings.
    _selected: tuple[int, ModelOptions, LearnerOptions] | None = PrivateAttr(None)

    @property
    def cohort(self) -> int:
        """The index of the cohort whose settings `model` and `learner` hold."""
        return self._selected[0] if self._selected else 0

    def select_cohort(self, index: int) -> Recipe:
        """Return the recipe with one cohort's `model` and `learner`. Its JSON and digests remain those of the run.

        Indices wrap around, so an agent's index selects the model of its turn.
        """
        if (index := index % (1 + len(self.cohorts.models))) == self.cohort:
            return self
        _, model, learner = self._selected or (0, self.model, self.learner)
        selected = (index, model, learner) if index else None
        if index:
            own = self.cohorts.models[index - 1]
            model = model.model_copy(update=own.model_dump(include=MODEL_KEYS))
            learner = learner.model_copy(update=own.model_dump(include=LEARNER_KEYS, exclude_defaults=True))
        recipe = self.model_copy(update={"model": model, "learner": learner})
        recipe._selected = selected  # noqa: SLF001
        return recipe

    def list_cohorts(self) -> list[Recipe]:
        """Return the recipe of each base model."""
        return [self.select_cohort(index) for index in range(1 + len(self.cohorts.models))]

    @property
    def base_models(self) -> str:
        """The names of all cohorts' models, as `--models` takes them."""
        return ",".join(one.model.name for one in self.list_cohorts())

    @property
    def reports_rewards(self) -> bool:
        """Whether agents send their mean rewards with their updates."""
        return self.reward.name == "shared" or self.cohorts.share > 0

    @property
    def places(self) -> int:
        """Maximum number of concurrent participants, including late joiners."""
        return self.agents + self.guests.most

    @property
    def capacity(self) -> int:
        """The exclusive upper bound of agent indices: `places`, the agents plus late joiners.

        An autonomous run without the tree rule also admits invited devices, so its bound is at least `MAX_INVITED`.
        """
        return max(self.places, MAX_INVITED) if self.autonomous and not self.aggregates else self.places

    @property
    def has_answers(self) -> bool:
        """Whether scores are accuracies; False if every skill has the metric `reward`, which gives rescaled rewards."""
        return sum(rows.metric == "reward" for rows in self.tasks.rows) < len(self.tasks.skills)

    @property
    def has_scores(self) -> bool:
        """Whether agents are scored. That needs test rows without rounds, and in a private simulation."""
        if not self.rounds:
            return any(rows.test for rows in self.tasks.rows)
        lacks_test = any((rows.source or rows.files) and not rows.test for rows in self.tasks.rows)
        return not (self.privacy.epsilon and lacks_test)

    @property
    def is_taught(self) -> bool:
        """Whether an earlier adapter learns its run's feedback or examples of calls, which no test measures."""
        source = getattr(self.feedback, "source", None)
        has_examples = any(rows.has_tools and rows.questions for rows in self.tasks.rows)
        return bool(self.adapter.start) and (has_examples or getattr(source, "name", "") == "run")

    @property
    def has_targets(self) -> bool:
        """Whether every skill is in `tasks.rows` with answers that can serve as supervised targets.

        The metrics python and reward have no such answers, and under sql many queries are right.
        """
        usable = [rows for rows in self.tasks.rows if rows.metric not in ("python", "reward", "sql")]
        return sum(not rows.has_tools for rows in usable) == len(self.tasks.skills)

    @property
    def gossips(self) -> bool:
        """Whether agents exchange updates with each other: strategy gossip, async_gossip or autonomous."""
        return isinstance(self.strategy, GossipOptions | AsyncGossipOptions | AutonomousOptions)

    @property
    def aggregates(self) -> bool:
        """Whether agents sum their updates along a tree."""
        return self.gossips and isinstance(self.exchange.rule, TreeOptions)

    @property
    def open_ended(self) -> bool:
        """Whether the run has no last round."""
        return isinstance(self.strategy, AutonomousOptions) and self.strategy.open_ended

    @property
    def autonomous(self) -> bool:
        """Whether the strategy is `autonomous`: devices drive their own rounds, without the server."""
        return isinstance(self.strategy, AutonomousOptions)

    @property
    def asynchronous(self) -> bool:
        """Whether the strategy is `async_gossip`, which has no round barrier. False for `autonomous`."""
        return isinstance(self.strategy, AsyncGossipOptions)

    @property
    def async_gossip(self) -> AsyncGossipOptions:
        """The options of `async_gossip`, or their defaults under another strategy."""
        return self.strategy if isinstance(self.strategy, AsyncGossipOptions) else AsyncGossipOptions()

    @property
    def centralized(self) -> CentralizedOptions:
        """The options of `centralized`, or their defaults under another strategy."""
        return self.strategy if isinstance(self.strategy, CentralizedOptions) else CentralizedOptions()

    @property
    def has_whitened_steps(self) -> bool:
        """Whether the learner uses the `whitened` optimizer."""
        return getattr(self.learner, "optimizer", "") == "whitened"

    @property
    def density(self) -> float:
        """Fraction of parameters sent in the first round."""
        options = self.exchange.selection
        return options.density if isinstance(options, SparseOptions) else 1.0

    @property
    def virtual_clock(self) -> VirtualClockOptions:
        """The options of `clock=virtual`, or under another clock their defaults: speed 1, always online."""
        return self.clock if isinstance(self.clock, VirtualClockOptions) else VirtualClockOptions()

    def skills_of(self, agent: int) -> list[str]:
        """Return the skills that `agent` trains on: all with `tasks.split=all`, otherwise a round-robin share.

        With more agents than skills, several agents share a skill. In an autonomous run, the slots of late joiners
        get a share too.
        """
        skills = self.tasks.skills
        if self.tasks.split == "all":
            return list(skills)
        return skills[agent :: self.places if self.autonomous else self.agents] or [
            skills[agent % len(skills)]
        ]

    def to_json(self) -> str:
        """Return canonical JSON: the same recipe gives the same bytes on every machine."""
        if self.version == 1:
            return _dump_json(dump_stable(self))
        return self._dump_versioned(self.select_cohort(0).model_dump())

    def to_saved_values(self) -> dict[str, Any]:
        """Return every value with the format's version, for a recipe file that no changed default can affect."""
        return {"version": VERSION} | self.select_cohort(0).model_dump()

    def to_portable_json(self) -> str:
        """Return `to_json` without unused added options. Signed manifests hold this form, since it stays the same."""
        if self.version == 1:
            return self.to_json()
        return self._dump_versioned(dump_stable(self.select_cohort(0)))

    def _dump_versioned(self, values: dict[str, Any]) -> str:
        identity = {"stored_identity": self.stored_identity} if self.stored_identity else {}
        return _dump_json(values | {"version": self.version} | identity)

    @property
    def digest(self) -> str:
        """Fingerprint of all settings, as 16 hex digits. It stays the same when a release adds options."""
        return hash_values(dump_stable(self.select_cohort(0)))

    @property
    def identity(self) -> str:
        """Fingerprint of the settings that must match for updates to merge. Agents sign it with the run's name."""
        if self.version == 1:
            return self.digest
        first, *others = (one.model.model_dump(include={"name", "revision"}) for one in self.list_cohorts())
        return self.stored_identity or hash_values(
            {
                "model": [first, *others] if others else first,
                "adapter": {key: value for key, value in dump_stable(self.adapter).items() if key != "start"},
                "exchange": dump_stable(self.exchange),
                "seed": self.seed,
                "skills": self.tasks.skills,
            }
        )

    def can_resume(self, stored: Recipe) -> bool:
        """Return whether this recipe can resume a run of `stored`: only rounds, tracking and limits may differ."""
        unchanged = self.model_copy(
            update={"rounds": stored.rounds, "tracking": stored.tracking, "limits": stored.limits}
        )
        return self.identity == stored.identity and unchanged.digest == stored.digest


ADDED[Recipe] = {"privacy": {}, "cohorts": {}}  # here, because `added_options.py` cannot import this module


def _dump_json(values: dict[str, Any]) -> str:
    """Return canonical JSON: sorted keys and no spaces."""
    return json.dumps(values, sort_keys=True, separators=(",", ":"))
