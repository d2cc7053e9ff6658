"""The base class of the trainer and the rollout workers of `centralized`: session, task parts and the weight
copy.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping

import numpy as np

from clients.agents.base_agent import BaseAgent
from clients.home.home import Home
from symphony_fl.build.centralized import dealt, kept_outboxes
from symphony_fl.build.components import (
    install_sources,
    recipe_codec,
    recipe_density,
    recipe_selection,
)
from symphony_fl.build.learners import grpo_settings
from symphony_fl.config.options import Recipe
from symphony_fl.exchange.broadcast import Copy
from symphony_fl.exchange.messages.rollouts import Form
from symphony_fl.exchange.messages.session import Session
from symphony_fl.learning.prompts.context import readable_tasks, repeated
from symphony_fl.learning.rl.rollout_learner import RolloutLearner
from symphony_fl.learning.skills import Task
from symphony_fl.learning.tasks.task_sampler import TaskSampler
from symphony_fl.refusals import Refusal


class RolloutAgent(BaseAgent):
    """A member of a centralized run; its rounds are steps. The name `run` is part of everything that it signs."""

    unit = "step"

    def __init__(self, home: Home, number: int, recipe: Recipe, run: str) -> None:
        super().__init__(home, number, recipe, kept_outboxes(recipe))
        self.session = self._build_session(run)
        self.form = self._build_rollout_form()
        self.copy = Copy(self.initial, recipe.centralized.momentum)
        self.learner = RolloutLearner(self.policy, grpo_settings(recipe))
        self.begin()

    def part(self, step: int, number: int) -> list[Task]:
        """Return slice `number` of the step's seeded task batch, which is divided into `strategy.parts` slices.

        Trainer and workers derive the same tasks. Those too long for the model are replaced by repeats of the others.
        """
        install_sources(self.recipe)
        sampler = TaskSampler(self.recipe.skills_of(self.number), self.recipe.seed)
        settings = self.learner.settings
        tasks = sampler.sample(settings.prompts, step, 0)
        readable = readable_tasks(tasks, self.policy.base, settings.form, settings.max_new_tokens)
        if readable:  # otherwise sampling reports the problem
            tasks = repeated(readable, settings.prompts)
        return dealt(tasks, number, self.recipe.centralized.parts)

    def refused(self, error: Refusal, count: int = 1) -> None:
        """Count a rejection by its reason."""
        name = f"refused/{error.name}"
        self.metrics[name] = self.metrics.get(name, 0.0) + count

    def keep(self, prefix: str, arrays: Mapping[str, np.ndarray]) -> None:
        """Replace all of the state's arrays under `prefix`."""
        others = {name: array for name, array in self.state.arrays.items() if not name.startswith(prefix)}
        self.state.arrays = others | {f"{prefix}{name}": array for name, array in arrays.items()}

    def _build_session(self, run: str) -> Session:
        """Build the wire settings of the weight broadcast, bound to the run's name, recipe and base model."""
        recipe = self.recipe
        layout = self.policy.layout
        return Session(
            run=hashlib.sha256(f"{run}\0{recipe.identity}".encode()).digest()[:16],
            base=self.policy.base.digest,
            layout=layout.digest,
            kind="values" if recipe.centralized.send == "weights" else "difference",
            selection=recipe_selection(recipe, layout, recipe_density(recipe, layout.size)),
            codec=recipe_codec(recipe),
        )

    def _build_rollout_form(self) -> Form:
        """Build the limits of a rollout message: vocabulary, end tokens, completion length and rows per part."""
        options = self.recipe.learner
        parts = self.recipe.centralized.parts
        return Form(
            run=self.session.run,
            vocabulary=self.policy.base.vocabulary,
            ends=self.policy.base.end_ids,
            longest=options.max_new_tokens,
            rows=-(-options.prompts // parts) * options.samples,
        )
