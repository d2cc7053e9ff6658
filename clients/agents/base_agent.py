"""The base class of all agents: state directory, identity, known keys, policy, state and metrics.

`agent.py` trains and gossips; `rollout_agent.py` is the base of the trainer and the workers of `centralized`.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import numpy as np

from clients.agents.earlier_runs import load_earlier_adapter
from clients.agents.known_keys import KEPT, KnownKeys
from clients.home.home import Home
from clients.home.state_file import State
from clients.protocol.report import AgentError, Report
from symphony_fl.build.learners import recipe_policy, recipe_start, start_base
from symphony_fl.build.resources import collect_resource_metrics
from symphony_fl.config.options import Recipe
from symphony_fl.exchange.flat import digest
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.learning.report import LearnReport

START = "start"  # name of the array that holds a theta_0 adopted from a neighbour


class BaseAgent:
    """An agent opened from its state directory. It loads its adapter into the process's single policy.

    Parameters
    ----------
    home : locked by the caller
    number : the agent's stable number, 0..N-1
    recipe : the run's validated recipe
    outboxes : number of rounds whose outboxes and reports are retained
    """

    unit = "round"  # the word for a round in error messages

    def __init__(self, home: Home, number: int, recipe: Recipe, outboxes: int) -> None:
        self.home = home
        self.number = number
        self.recipe = recipe
        self.outboxes = outboxes
        self.policy = recipe_policy(recipe, number)
        self.policy.base.check_adapter(home.folder / "adapter")  # of a resumed run
        self.initial, self.base = recipe_start(
            recipe, self.policy, number, home.folder
        )  # equal within a rank
        loaded, self.damage = home.open()  # repaired corruption, until it is reported
        self.founded = loaded is None  # the state directory was empty
        self.state = loaded if loaded is not None else State(adapter=self.initial)
        if self.founded and recipe.adapter.earlier_run:
            if (start := load_earlier_adapter(home.identity, recipe, self.policy.layout)) is not None:
                self.state.adapter = self.state.arrays[START] = start
        if START in self.state.arrays:  # an earlier run's, or a neighbour's (`common_start.py`)
            self.initial = self.state.arrays[START]
            self.base = start_base(self.policy, self.initial)
        self.key = home.key()
        self.did = did_from_public_key(public_key_of(self.key))
        self.known_keys = KnownKeys(
            self.state, number, self.did, home.rotations(), recipe.capacity, home.pins()
        )
        self.metrics: dict[str, float] = {}

    @property
    def base_digest(self) -> str:
        """The digest of the base model and of any calibrated bases, in hexadecimal."""
        return self.policy.frozen_digest.hex()

    @property
    def lacks_start(self) -> bool:
        """Whether the recipe starts from an earlier run's adapter that this agent does not hold yet."""
        return bool(self.recipe.adapter.earlier_run) and START not in self.state.arrays

    def begin(self) -> None:
        """Reset the metrics before a message. Only the flag for a restored state directory remains."""
        self.metrics = {"home_restored": 1.0} if self.damage else {}

    def close(self) -> None:
        """Close any open files. The base class has none."""

    def begin_with(self, start: np.ndarray) -> None:
        """Commit `start`, float32 [P], as both the current and the initial adapter (theta_0).

        The agent must be reopened to use it as theta_0.
        """
        self.state.arrays[START] = start
        self.state.adapter = start
        self.commit()

    def adopt(self, adapter: np.ndarray) -> None:
        """Replace the adapter with FedAvg's global one, float32 [P]. The base class raises AgentError."""
        raise self.not_served()

    def give(self) -> np.ndarray:
        """Return the full adapter, float32 [P], for FedAvg to average. The base class raises AgentError."""
        raise self.not_served()

    def not_served(self) -> AgentError:
        """Return the AgentError for a full-adapter transfer that the recipe forbids; any relay could ask for one."""
        return AgentError(
            f"strategy {self.recipe.strategy.name!r} does not exchange full adapters with the server"
        )

    def admit(self, roster: Mapping[int, str], rotations: bytes, newest: int | None = None) -> None:
        """Accept the roster's new did:keys and key rotations as `KnownKeys.admit` does, and count rejections.

        `rotations` concatenates outputs of `seal_rotation`.
        New keys are committed before any reply. Otherwise another key could be accepted for the same agent
        after a restart.
        """
        previous_roster = dict(self.state.roster)
        self.count(self.known_keys.admit(self.state, roster, rotations, newest))
        if self.state.roster != previous_roster:
            self.commit()

    def list_rotations(self) -> bytes:
        """Return this agent's signed key rotations and those accepted from peers, concatenated in wire format."""
        return self.home.rotations() + bytes(self.state.arrays.get(KEPT, b""))

    def count(self, figures: Mapping[str, float]) -> None:
        """Add values to the metrics. Rejection counts accumulate; other values are overwritten."""
        for name, value in figures.items():
            before = self.metrics.get(name, 0.0) if name.startswith("refused/") else 0.0
            self.metrics[name] = before + value

    def record(self, report: LearnReport) -> None:
        """Add a learner's report to the metrics."""
        self.metrics |= {f"reward/{skill}": value for skill, value in report.rewards.items()}
        self.metrics["grad_norm"] = report.grad_norm
        if self.recipe.learner.prompts:
            self.metrics |= {
                "reward/local": report.reward,
                "loss": report.loss,
                "kl": report.kl,
                "tokens": float(report.tokens),
                "zero_advantage": report.zero_advantage,
                "mismatch": report.mismatch,
            }
        self.metrics |= {f"seconds/{part}": value for part, value in report.seconds.items()} | report.figures

    def repeated(self, round: int) -> Report | None:
        """Return the stored report of a round that was already trained, or None for a new round.

        Raises
        ------
        AgentError
            The round is older than the last one, and its report is gone.
        """
        if round in self.state.reports:
            stored = self.state.reports[round]
            outbox = self.state.outbox.get(round, {})
            return Report(stored["averaged"], stored["metrics"] | self.metrics, stored["adapter"], outbox)
        if round <= self.state.round:
            raise AgentError(
                f"cannot repeat {self.unit} {round}: the agent has finished {self.unit} {self.state.round} "
                "and no longer has that report"
            )
        return None

    def finish(
        self, round: int, averaged: dict[str, float], adapter: str, outbox: dict[str, bytes]
    ) -> Report:
        """Mark `round` as finished, commit the state with its report and outbox, and return the report.

        `averaged` holds the metrics that Flower averages, and `adapter` is the adapter's hexadecimal digest.
        """
        self.metrics |= collect_resource_metrics(self.recipe)
        self.state.round = round
        self.state.outbox[round] = outbox
        self.state.reports[round] = {"averaged": averaged, "metrics": self.metrics, "adapter": adapter}
        self.commit()
        self.damage = ""
        return Report(averaged, self.metrics, adapter, outbox)

    def commit(self) -> None:
        """Persist the whole state atomically."""
        self.home.commit(self.state, self.outboxes)

    def adapter_digest(self) -> str:
        """Return the digest of the current adapter, in hexadecimal."""
        return digest(self.state.adapter).hex()

    def kept(self, prefix: str) -> dict[str, np.ndarray]:
        """Return the state's arrays whose names start with `prefix`, with the prefix removed."""
        arrays = self.state.arrays
        return {name.removeprefix(prefix): arrays[name] for name in arrays if name.startswith(prefix)}

    @contextmanager
    def timed(self, part: str) -> Iterator[None]:
        """Record the block's duration as the metric `seconds/<part>`."""
        start = time.perf_counter()
        try:
            yield
        finally:
            self.metrics[f"seconds/{part}"] = time.perf_counter() - start
