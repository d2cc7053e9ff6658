"""The initial adapter of a private run. It is prepared on made-up rows, so it costs no privacy."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.privacy.factors import select_factors, train_only
from symphony_fl.learning.privacy.whitening import whiten_adapter
from symphony_fl.learning.prompts.targets import format_target
from symphony_fl.learning.prompts.task_form import TaskForm, find_reply_end
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.skills import Task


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
