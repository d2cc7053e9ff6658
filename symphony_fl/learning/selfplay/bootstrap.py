"""The bootstrap: supervised training on the proposal format before self-play begins.

It trains on generated questions, never on their answers. Half are drawn uniformly over skills and then
levels, and half in proportion to each cell's invalid proposals, measured every `_CHECK` steps. The learning
rate follows a cosine decay. With uniform cells and a constant rate, 400 steps left the proposals for add and
subtract alike and only a quarter valid, so these two skills got the fewest tasks and ended lowest.

Half of each batch are questions with the answers the model gave before the first step, right or wrong: without this
rehearsal (Li and Hoiem, "Learning without Forgetting", ECCV 2016) the solver is lost (accuracy fell from 0.35 to 0.04).

It depends on the run's skills and seed alone, so all agents of a run take the same steps and averaging them changes
nothing. Agents taught their own skills only forgot the form when they first averaged (0.91 of their proposals valid,
then 0.29).
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.prompts.prompt import Prompt, proposal_prompt, task_prompt
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.selfplay.proposers import free_prompt
from symphony_fl.learning.skills.base import ProposalError, Task, TeachableSkill
from symphony_fl.learning.tasks.task_sampler import draw_training_task

_TAG = 0x424F4F54  # separates this stream from others drawn from the same seed
_ROWS = 256  # sampled at a time
_CHECK = 50  # steps between measurements of each cell's invalid proposals
_TRIED = 8  # proposals per cell in that measurement

_Cell = tuple[TeachableSkill, int]


@dataclass(frozen=True)
class Bootstrap:
    """``steps`` steps of ``batch`` texts, at least 2, for these skills; ``seed`` is the run's, ``rate`` AdamW's.

    ``free``: the model is to write the request as well, for `proposers.FreeProposer`.
    """

    skills: Sequence[TeachableSkill]
    steps: int
    batch: int
    seed: int
    free: bool = False
    rate: float = 0.01

    def describe(self, base: Base, form: TaskForm) -> dict[str, object]:
        """Return everything that determines the steps, for the cache key."""
        return {
            "skills": [[skill.name, list(skill.difficulties)] for skill in self.skills],
            "bootstrap": [self.steps, self.batch, self.seed, self.free, self.rate],
        }

    def teach(self, gradient: PolicyGradient) -> None:
        """Train the adapter in place to write task proposals, rehearsing its own earlier answers in half of each batch.

        Uses the optimizer of ``gradient`` with a cosine decay, and restores its learning rate afterwards.
        """
        original_rate = gradient.optimizer.rate
        half = self.batch // 2
        rng = np.random.default_rng([self.seed, _TAG])
        cells = [(skill, level) for skill in self.skills for level in skill.difficulties]
        uniform_C = np.array([1 / (len(self.skills) * len(skill.difficulties)) for skill, _ in cells])
        rehearsed = self._draw_tasks(rng, cells, uniform_C, self.steps * half)
        rehearsal = self._sample_answers(gradient, [task_prompt(task) for _, task in rehearsed])
        probabilities_C = uniform_C
        for step in range(self.steps):
            if step and step % _CHECK == 0:
                invalid_C = 1 - self._measure_validity(gradient, cells, step)
                probabilities_C = (
                    (uniform_C + invalid_C / invalid_C.sum()) / 2 if invalid_C.any() else uniform_C
                )
            gradient.optimizer.rate = self.rate * 0.5 * (1 + math.cos(math.pi * step / self.steps))
            drawn = self._draw_tasks(rng, cells, probabilities_C, half)
            examples = [self._build_example(gradient, cells[index], task) for index, task in drawn]
            gradient.imitate(examples + rehearsal[step * half : (step + 1) * half])
        gradient.optimizer.rate = original_rate

    def _draw_tasks(
        self, rng: np.random.Generator, cells: Sequence[_Cell], probabilities_C: np.ndarray, n: int
    ) -> list[tuple[int, Task]]:
        """Draw ``n`` (skill, level) cells by these probabilities, and return each one's index with a training task."""
        indices = rng.choice(len(cells), size=n, p=probabilities_C).tolist()
        return [
            (index, draw_training_task(cells[index][0], rng, difficulty=cells[index][1])) for index in indices
        ]

    def _build_example(self, gradient: PolicyGradient, cell: _Cell, task: Task) -> tuple[Prompt, str]:
        """Return the prompt that requests this task, and the proposal text to imitate."""
        skill, level = cell
        request = proposal_prompt(skill, [], level)
        text = skill.proposal_of(task)
        if not self.free:
            return request, text
        prompt = free_prompt(self.skills, gradient.policy.base.tokenizer)
        return prompt, request.text.removeprefix(prompt.text) + text

    def _measure_validity(self, gradient: PolicyGradient, cells: Sequence[_Cell], step: int) -> np.ndarray:
        """Return each cell's share of valid proposals among `_TRIED` samples, float64 [C]."""
        seed = int(np.random.SeedSequence([self.seed, _TAG, 1, step]).generate_state(1)[0])
        texts = gradient.sample(
            [proposal_prompt(skill, [], level) for skill, level in cells], _TRIED, seed
        ).texts
        sampled_cells = [cell for cell in cells for _ in range(_TRIED)]
        valid = [
            _is_task(skill, text, level) for (skill, level), text in zip(sampled_cells, texts, strict=True)
        ]
        share_C: np.ndarray = np.array(valid).reshape(-1, _TRIED).mean(axis=1)
        return share_C

    def _sample_answers(
        self, gradient: PolicyGradient, prompts: Sequence[Prompt]
    ) -> list[tuple[Prompt, str]]:
        """Return every prompt with one sampled completion."""
        answered: list[tuple[Prompt, str]] = []
        for start in range(0, len(prompts), _ROWS):
            part = prompts[start : start + _ROWS]
            seed = int(np.random.SeedSequence([self.seed, _TAG, start]).generate_state(1)[0])
            answered += zip(part, gradient.sample(part, 1, seed).texts, strict=True)
        return answered


def _is_task(skill: TeachableSkill, text: str, level: int) -> bool:
    """Return whether a text parses as a valid proposal of this skill and level."""
    try:
        skill.parse_proposal(text, level)
    except ProposalError:
        return False
    return True
