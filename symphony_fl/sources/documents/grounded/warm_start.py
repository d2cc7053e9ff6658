"""Supervised steps that teach the initial adapter to ask and to answer questions about a passage.

An untrained small model ignores the span that it should ask about, and cannot judge a question either. The examples in
`seed_questions.jsonl` are model-written and in English. They contain nothing of the user's, so all agents take the
same steps, and the result is cached as their common start.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass

import numpy as np

from symphony_fl.data.seed_questions import read_seed_questions
from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.targets import format_target
from symphony_fl.learning.prompts.task_form import TaskForm, find_reply_end
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.sources.documents.grounded.questions import (
    Question,
    build_proposer_prompt,
    build_task,
    format_proposal,
)

logger = logging.getLogger(__name__)


def load_seed_questions() -> list[Question]:
    """Return the bundled examples."""
    return [Question(*row) for row in read_seed_questions()]


@dataclass(frozen=True)
class WarmStart:
    """`steps` steps on `batch` examples each, alternating between the roles. `skill` supplies the solver's prompt."""

    skill: str
    steps: int
    batch: int
    seed: int
    rate: float

    def describe(self, base: Base, form: TaskForm) -> dict[str, object]:
        """Return everything that determines the steps, for the cache key."""
        texts = [[prompt.text, target] for role in self._render(base, form) for prompt, target in role]
        return {"examples": texts, "bootstrap": [self.steps, self.batch, self.seed, self.rate]}

    def teach(self, gradient: PolicyGradient) -> None:
        """Train the adapter in place on the bundled questions, alternately to ask and to answer them.

        The optimizer's learning rate decays linearly from `rate` and is not restored.
        """
        roles = self._render(gradient.policy.base, gradient.settings.form)
        end_ids = find_reply_end(gradient.policy.base, gradient.settings.form)
        rng = np.random.default_rng(self.seed)
        orders = [np.resize(rng.permutation(len(role)), (self.steps, self.batch)) for role in roles]
        for step in range(self.steps):
            turn, role = divmod(step, len(roles))
            gradient.optimizer.rate = self.rate * (1 - step / self.steps)
            loss = gradient.imitate([roles[role][index] for index in orders[role][turn]], end_ids)
            logger.info("warm start: step %d of %d, loss %.3f", step + 1, self.steps, loss)

    def _render(self, base: Base, form: TaskForm) -> list[list[tuple[Prompt, str]]]:
        """Return two lists of (prompt, target) pairs: for asking the bundled questions, and for answering them."""
        proposer = []
        solver = []
        for seed in load_seed_questions():
            proposer.append((build_proposer_prompt(base, form, seed.context), format_proposal(seed)))
            prompt = form.prompt(base, build_task(self.skill, seed))
            solver.append((prompt, format_target(base.tokenizer, prompt, seed.answer)))
        return [proposer, solver]
