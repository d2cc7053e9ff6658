"""The agents stored in a run directory: their keys, adapters and scores.

For an ongoing run, agents reflect its last evaluation and are reloaded after the next.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from symphony_fl.build.cohorts import restore_cohort
from symphony_fl.build.components import install_sources, recipe_topology
from symphony_fl.build.model_size import uses_autocast
from symphony_fl.build.resources import apply_resources, fit_autocast, get_local_device, plan_serving
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.config.resources import Resources
from symphony_fl.identity.key_file import KEY_FILE, open_key_file
from symphony_fl.learning.model.adapters import Policy, get_policy
from symphony_fl.learning.saved_adapter import load_adapter, saved_settings
from symphony_fl.requests.request import RequestError
from symphony_fl.serving.measured import HISTORY, Measured, measured
from symphony_fl.serving.run_folder import ENDED, check_ended
from symphony_fl.storage.best_adapter import report_initial_adapters
from symphony_fl.storage.folders import home_folder

UNMEASURED = 0.5  # the score with which an agent offers a skill in a run without rounds or test rows
ADAPTER = "adapter"  # PEFT directory within an agent's state directory


@dataclass(frozen=True)
class RunAgent:
    """One agent of a run.

    Attributes
    ----------
    skills : skill -> share of held-out tasks that it solved at the end of the run.
    """

    number: int
    did: str
    home: Path
    skills: dict[str, float]

    @property
    def private_key(self) -> bytes:
        """The agent's Ed25519 private key as 32 raw bytes, read from its state directory."""
        home = self.home.resolve()  # a device has one key for all its runs
        return open_key_file(
            (home.parents[1] if home.parent.name == "homes" else self.home) / KEY_FILE
        ).private_key


class FinishedRun:
    """A run whose agents can be used.

    Parameters
    ----------
    folder : of the run.
    under_way : also accept an ongoing run, at its last evaluation.

    Attributes
    ----------
    agents : by number.
    rounds : the round of the agents' evaluation; None where the run has ended.

    Raises
    ------
    FolderError
        There is no run, it has not ended, or its agents have not been measured yet.
    RecipeError
        It saved no adapters.
    """

    resources = Resources(at_once=1)  # one model serves all agents

    def __init__(self, folder: Path, *, under_way: bool = False) -> None:
        if not under_way:
            check_ended(folder)
        self.folder = folder
        self.recipe: Recipe = load_recipe(str(folder / "recipe.json"))
        install_sources(self.recipe)
        self._seen = self._read_stamp()
        self._load_agents(measured(folder))
        report_initial_adapters(folder, {agent.number: agent.home for agent in self.agents})

    def renew(self) -> None:
        """Reload the agents of an ongoing run after a new evaluation, replacing the `agents` tuple."""
        stamp = self._read_stamp()
        if self.rounds is None or stamp == self._seen:
            return
        evaluation = measured(self.folder)
        if evaluation.rounds != self.rounds:
            self._load_agents(evaluation)
        self._seen = stamp

    def _read_stamp(self) -> tuple[int, bool]:
        """Return the history's size and whether the run has ended, which change whenever a new evaluation appears."""
        history = self.folder / HISTORY
        return history.stat().st_size if history.is_file() else 0, (self.folder / ENDED).is_file()

    def _load_agents(self, evaluation: Measured) -> None:
        """Set `agents` and `rounds` from `agents.json` and an evaluation. Raises RecipeError for a missing adapter."""
        roster = json.loads((self.folder / "agents.json").read_text(encoding="utf-8"))
        self.rounds = evaluation.rounds
        unmeasured = {} if self.recipe.rounds else dict.fromkeys(self.recipe.tasks.skills, UNMEASURED)
        self.agents = tuple(
            RunAgent(
                int(agent_id),
                facts["did"],
                home_folder(self.folder, int(agent_id)),
                dict(evaluation.skills.get(facts["did"]) or unmeasured),
            )
            for agent_id, facts in roster.items()
        )
        for agent in self.agents:
            if not (agent.home / ADAPTER).is_dir():
                raise RecipeError(
                    f"{agent.home}: has no adapter; a network run leaves its adapters on the devices, so run "
                    "chat, eval or export there with --device DIR"
                )

    @property
    def progress(self) -> str:
        """A text such as "3 of 10 training rounds"; empty once the run has ended."""
        return "" if self.rounds is None else f"{self.rounds} of {self.recipe.rounds} training rounds"

    def find_agent(self, name: str) -> RunAgent:
        """Return the agent with this number or did:key. Raises RequestError if there is none."""
        for agent in self.agents:
            if name in (str(agent.number), agent.did):
                return agent
        numbers = ", ".join(str(agent.number) for agent in self.agents)
        raise RequestError(f"agent {name[:64]!r}: must be one of {numbers}, or the did:key of one of them")

    @cached_property
    def skills(self) -> tuple[str, ...]:
        """The names of all skills on which any agent was evaluated."""
        return tuple(dict.fromkeys(skill for agent in self.agents for skill in agent.skills))

    @cached_property
    def edges(self) -> tuple[tuple[int, int], ...]:
        """The pairs of agent ids that are neighbours in the topology of the recipe's last round."""
        return tuple(recipe_topology(self.recipe).graph(self.recipe.rounds).edges)

    @cached_property
    def _placements(self) -> dict[int, Resources]:
        """By cohort, the device and resources for serving: the CPU if the accelerator is absent or too small."""
        return {}

    def select_recipe(self, agent: RunAgent) -> Recipe:
        """Return the run's recipe with this agent's base model."""
        return restore_cohort(self.recipe, agent.home)

    def list_available(self) -> list[RunAgent]:
        """Return the agents that can answer now."""
        return list(self.agents)

    def policy(self, agent: RunAgent) -> Policy:
        """Load this agent's adapter into its base model, which is shared within the process."""
        recipe = self.select_recipe(agent)
        if recipe.cohort not in self._placements:
            self._placements[recipe.cohort] = plan_serving(recipe, self.resources)
        return load_policy(recipe, agent.home / ADAPTER, self._placements[recipe.cohort])


def load_policy(recipe: Recipe, adapter: Path, placement: Resources) -> Policy:
    """Load a PEFT folder into the recipe's base model, which is shared within the process, and return the policy.

    `placement` sets the device and resource limits. Every kind of adapter is saved as an ordinary LoRA adapter.
    Raises FolderError if the base model has changed since.
    """
    model = recipe.model
    rank, alpha, _ = saved_settings(adapter)
    apply_resources(recipe, placement)
    policy = get_policy(
        model.name,
        model.quantization,
        model.dtype,
        get_local_device(recipe, placement),
        "lora",
        rank,
        alpha,
        recipe.adapter.targets,  # PEFT rewrites the saved ones for experts and multimodal models
        revision=model.revision,
        layers=recipe.adapter.layers,
        autocast=uses_autocast(fit_autocast(recipe, placement)),
    )
    policy.base.check_adapter(adapter)
    policy.set(load_adapter(adapter, policy.layout))
    return policy
