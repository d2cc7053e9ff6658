"""The initial adapter of a private run. It is prepared on made-up rows, so it costs no privacy."""

from __future__ import annotations

import random
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import cycle

from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.privacy.factors import select_factors, train_only
from symphony_fl.learning.privacy.whitening import whiten_adapter
from symphony_fl.learning.prompts.targets import format_target
from symphony_fl.learning.prompts.task_form import TaskForm, find_reply_end
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.skills import Task
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer


@dataclass(frozen=True)
class PublicStart:
    """A `Teacher` that whitens `directions` of A on `probes`, and then trains B for one step per batch."""

    probes: Sequence[Task]
    directions: int
    batches: Sequence[Sequence[Task]]
    rate: float

    def describe(self, base: Base, form: TaskForm) -> dict[str, object]:
        """Return the inputs of the result, for its cache key."""
        parts = self.probes, *self.batches
        rows = [[(form.prompt(base, task).text, task.answer) for task in part] for part in parts]
        return {"public start": [self.directions, self.rate, rows]}

    def teach(self, gradient: PolicyGradient) -> None:
        """Change the policy's adapter in place."""
        policy = gradient.policy
        base = gradient.policy.base
        form = gradient.settings.form
        if self.directions:
            whiten_adapter(
                policy, gradient.settings, gradient.readable(self.probes, Meter()), self.directions
            )
        with train_only(policy, select_factors(policy, 1.0)):
            for step, batch in enumerate(self.batches):
                gradient.optimizer.rate = self.rate * (1 - step / len(self.batches))
                rows = [(form.prompt(base, task), task.answer) for task in gradient.readable(batch, Meter())]
                if pairs := [(prompt, format_target(base.tokenizer, prompt, text)) for prompt, text in rows]:
                    gradient.imitate(pairs, find_reply_end(base, form))


def invent_labelled(skill: PromptAnswer, texts: Sequence[str], steps: int, size: int) -> list[list[Task]]:
    """Return batches of unrelated `texts` that each hide the words of their label.

    They teach a model to answer with a label, and to go by its meaning.
    """
    rng = random.Random(0)
    labels = cycle(skill.labels)

    def invent(label: str) -> Task:
        words = rng.choice(texts).rstrip("?").split()
        for word in re.sub(r"(?<=[a-z])(?=[A-Z])|[_/.-]", " ", label).lower().split():
            words.insert(rng.randint(0, len(words)), word)
        return replace(skill.request(" ".join(words)), answer=label)

    return [[invent(next(labels)) for _ in range(size)] for _ in range(steps)]
