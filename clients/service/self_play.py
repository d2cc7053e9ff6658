"""Training between runs (the paper, section 5.4.1).

The device continues its last run alone, from the adapter that it exported last. If the validation score did not fall,
the change enters the device's next update, in that run or in one that starts from it (`agents/earlier_runs.py`).
"""

from __future__ import annotations

import json
import math
import shutil
from logging import getLogger
from pathlib import Path

from clients.agents.agent import Agent
from clients.agents.base_agent import START
from clients.agents.earlier_runs import store_gain
from clients.home.founding import found
from clients.home.home import Home
from clients.home.state_file import State
from symphony_fl.build.cohorts import restore_cohort
from symphony_fl.build.learners import recipe_policy
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import recipe_from_json
from symphony_fl.config.strategy import IsolatedOptions
from symphony_fl.edge.control import SELF_PLAY
from symphony_fl.exchange.flat import digest
from symphony_fl.learning.rl.rewards import take_reward_metrics
from symphony_fl.learning.saved_adapter import CONFIG, load_adapter
from symphony_fl.storage.bases import read_bases
from symphony_fl.storage.cohort import write_cohort
from symphony_fl.storage.folders import made, write_json

MAX_RESULTS = 3  # state directories, one per starting adapter
EVALUATIONS = "evaluations.json"  # the first and the latest

logger = getLogger("flwr")


def isolate_recipe(recipe: Recipe) -> Recipe:
    """Return a copy of the recipe without communication, growing logs and feedback training.

    The privacy budget of feedback training covers only the run.
    """
    reset = ("exchange", "adversary", "ledger", "requests", "offers", "tracking", "feedback")
    defaults = {name: Recipe.model_fields[name].get_default(call_default_factory=True) for name in reset}
    return recipe.model_copy(update=defaults | {"strategy": IsolatedOptions()})


def find_last_run(device: Path) -> str:
    """Return the name of the run that exported an adapter last; empty for none."""
    exports = sorted(device.glob(f"homes/[!.]*/adapter/{CONFIG}"), key=lambda file: file.stat().st_mtime)
    return exports[-1].parents[1].name if exports else ""


class SelfPlay:
    """Continue a run in a separate state directory. The run's own directory, `source`, is only read.

    Attributes
    ----------
    recipe : the run's recipe without communication
    is_possible : whether the run has trained on tasks and exported an adapter, and has no privacy budget to use up
    is_run_complete : whether the device has trained the run's last round
    """

    def __init__(self, source: Home, number: int, allowed: Allowed) -> None:
        self._source = source
        self._number = number
        self._founding = source.founding()
        recipe = restore_cohort(recipe_from_json(self._founding["recipe_json"]), source.folder)
        allowed.check(recipe)
        self.recipe = isolate_recipe(recipe)
        state = source.load()
        round = 0 if state is None else state.round
        self.is_possible = (
            bool(round and recipe.learner.steps and not recipe.privacy.epsilon)
            and (source.folder / "adapter" / CONFIG).exists()
        )
        self.is_run_complete = round >= recipe.rounds
        self._agent: Agent | None = None
        self._evaluations: list[dict[str, float]] = []

    def step(self) -> None:
        """Train one round, or evaluate and export if that is due.

        An evaluation offers the adapter's change to the device's next update if the score has not fallen since the
        first one, and withdraws it otherwise.
        """
        agent = self._agent = self._agent or self._open_agent()
        agent.begin()
        round = agent.state.round
        if self._evaluations and round - self._evaluations[-1]["round"] < self.recipe.tasks.evaluate_every:
            agent.train(round + 1)
            return
        report = agent.evaluate(round)
        accuracy = report.averaged["accuracy"]
        score = report.metrics.get("validation/score", accuracy)
        self._evaluations = [*self._evaluations[:1], {"round": round, "accuracy": accuracy, "score": score}]
        first = self._evaluations[0]
        has_gain = round > first["round"] and score >= first.get("score", math.inf)
        store_gain(agent.home.folder, agent.state.adapter - self._start if has_gain else None)
        write_json(agent.home.folder / EVALUATIONS, {"version": 1, "evaluations": self._evaluations})
        logger.info("self-play: held-out accuracy %.3f after round %d", accuracy, round)

    def describe(self) -> dict[str, object]:
        """Return the progress for `symphony status`."""
        if self._agent is None or not self._evaluations:
            return {}
        first = self._evaluations[0]
        latest = self._evaluations[-1]
        return {
            "self_play_rounds": self._agent.state.round - first["round"],
            "self_play_accuracy": f"{first['accuracy']:.1%} -> {latest['accuracy']:.1%}",
        }

    def close(self) -> None:
        """Close the agent's files, and discard the metrics of an abandoned round."""
        if self._agent is not None:
            self._agent.close()
            take_reward_metrics(self.recipe.tasks.skills)

    def _open_agent(self) -> Agent:
        """Open the self-play agent for the run's exported adapter, creating its state directory on first use.

        The oldest such directories beyond `MAX_RESULTS` are deleted. The device's lock covers them.
        """
        source = self._source
        run = self._founding["run"]
        adapter = load_adapter(source.folder / "adapter", recipe_policy(self.recipe, self._number).layout)
        self._start = adapter
        results = made(source.identity / SELF_PLAY)
        home = Home(results / f"{run}-{digest(adapter).hex()[:8]}", source.identity)
        if home.load() is None:
            state = source.load()
            assert state is not None
            arrays = {
                name: array
                for name, array in state.arrays.items()
                if name == START or name.startswith("optimizer/")
            }
            found(home.folder, run, self._founding["recipe_json"], has_state=False)
            if self.recipe.cohorts.models:
                write_cohort(home.folder, self.recipe.cohort)
            if self.recipe.adapter.kind == "cores":
                read_bases(source.folder).save(home.folder)
            home.commit(State(adapter=adapter, round=state.round, arrays=arrays))
        others = [path for path in results.iterdir() if path.is_dir() and path != home.folder]
        for path in sorted(others, key=lambda path: -path.stat().st_mtime)[MAX_RESULTS - 1 :]:
            logger.warning("self-play: deleting the oldest result, %s", path)
            shutil.rmtree(path)
        if (home.folder / EVALUATIONS).exists():
            self._evaluations = json.loads((home.folder / EVALUATIONS).read_bytes())["evaluations"]
        return Agent(home, self._number, self.recipe, run)
