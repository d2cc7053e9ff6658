"""An agent's greedy answers to held-out or validation tasks, and their statistics."""

from __future__ import annotations

import hashlib
import json
import math
import random
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import astuple, dataclass, field
from pathlib import Path
from statistics import fmean
from typing import Any, cast

from clients.agents.shared_work import compute_parts
from symphony_fl.build.learners import grpo_settings, task_form
from symphony_fl.build.validation_checks import LOSS_ROWS
from symphony_fl.config.options import Recipe
from symphony_fl.exchange.flat import digest
from symphony_fl.learning.degeneration import find_signs, measure_degeneration
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.rl.rewards import take_reward_metrics
from symphony_fl.learning.rl.sampling import GreedyAnswer, answer_greedily
from symphony_fl.learning.rl.supervised import measure_loss
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.base import MIN_SUPPORT
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skills.reward_functions import clean_metric_name
from symphony_fl.storage.answer_counts import write_answer_count
from symphony_fl.storage.completions import Completion

BATCH = 256
MAX_PARTS, MIN_PART = 4, 32  # of a shared evaluation of rows; fixed, since batches affect rounding
MAX_FIELDS = 50  # reported; the most frequent ones
MAX_INSPECTED = 1000  # completions that are checked for degeneration


@dataclass
class Answers:
    """Answers by the task's index, unanswered tasks by reason, and the loss of the gold answers if it was measured."""

    tasks: Sequence[Task]
    by_index: dict[int, GreedyAnswer] = field(default_factory=dict)
    skips: Counter[str] = field(default_factory=Counter)
    loss: float | None = None

    @property
    def scores(self) -> list[float]:
        """The score of each task; 0 without an answer."""
        return [self.by_index[i].score if i in self.by_index else 0.0 for i in range(len(self.tasks))]

    @property
    def rewards(self) -> list[float]:
        """The raw rewards of the answers, without those to which no reward function applied."""
        return [answer.reward for answer in self.by_index.values() if math.isfinite(answer.reward)]

    def list_rows(self) -> list[tuple[Task, GreedyAnswer]]:
        """Return the answered tasks that are rows of a user's data, in order."""
        pairs = [(self.tasks[index], answer) for index, answer in sorted(self.by_index.items())]
        return [(task, answer) for task, answer in pairs if isinstance(get_skill(task.skill), PromptAnswer)]

    def sample_rows(self, count: int) -> list[tuple[Task, GreedyAnswer]]:
        """Return a fixed sample of up to `count` rows. The first rows of a sorted file would have one label."""
        rows = self.list_rows()
        return rows if len(rows) <= count else random.Random(0).sample(rows, count)

    def describe_completions(self) -> dict[str, float]:
        """Return the mean length, the truncated share and the signs of degeneration; nothing without rows."""
        if not (rows := self.sample_rows(MAX_INSPECTED)):
            return {}
        texts = [(task.prompt, answer.text, task.answer) for task, answer in rows]
        statistics = measure_degeneration(*zip(*texts, strict=True))
        for name in dict.fromkeys(task.skill for task, _ in rows):
            own = [(task, answer.text, answer.score) for task, answer in rows if task.skill == name]
            statistics |= cast(PromptAnswer, get_skill(name)).inspect_answers(own)
        statistics |= _describe_votes(rows)
        return statistics | {
            "length": fmean(answer.tokens for _, answer in rows),
            "truncated": fmean(answer.truncated for _, answer in rows),
        }

    def average_fields(self) -> dict[str, float]:
        """Return the mean score of each field of structured answers. An unanswered row scores 0.

        The names reach the server. A rare name may be private data instead of a schema, and is left out.
        """
        scores: dict[str, list[float]] = defaultdict(list)
        public: set[str] = set()
        for index, (task, total) in enumerate(zip(self.tasks, self.scores, strict=True)):
            if isinstance(skill := get_skill(task.skill), PromptAnswer):
                public.update(map(clean_metric_name, skill.list_public_fields()))
                text = self.by_index[index].text if index in self.by_index else ""
                for name, score in skill.break_down(task, text, total).items():
                    scores[clean_metric_name(name)].append(score)
        common = [
            name for name in scores if name in public or len(scores[name]) >= max(3, len(self.tasks) / 10)
        ]
        names = sorted(common, key=lambda name: -len(scores[name]))[:MAX_FIELDS]
        return {name: fmean(scores[name]) for name in names}

    def sample_completions(self, round: int, split: str, count: int) -> list[Completion]:
        """Return the completions of up to `count` rows, which are the same rows in every round."""
        if not (rows := self.sample_rows(count)):
            return []
        signs = find_signs([task.prompt for task, _ in rows], [answer.text for _, answer in rows])
        return [
            Completion(
                round,
                split,
                task.prompt,
                answer.text,
                task.answer,
                answer.reward if math.isfinite(answer.reward) else None,
                " ".join(
                    sign for sign, flags in signs.items() if flags[index] and answer.text != task.answer
                ),
            )
            for index, (task, answer) in enumerate(rows)
        ]


def _describe_votes(rows: Sequence[tuple[Task, GreedyAnswer]]) -> dict[str, float]:
    """Return the share of sure answers among those that a vote chose, and their mean score if there are any."""
    voted = [answer for task, answer in rows if cast(PromptAnswer, get_skill(task.skill)).build_vote(task)]
    scores = [answer.score for answer in voted if answer.confidence >= MIN_SUPPORT]
    if scores:
        return {"sure": len(scores) / len(voted), "right_if_sure": fmean(scores)}
    return {"sure": 0.0} if voted else {}


def hash_tasks(tasks: Sequence[Task]) -> str:
    """Return a digest of the tasks' skills, prompts and answers."""
    text = json.dumps([(task.skill, task.prompt, task.answer) for task in tasks])
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def answer_tasks(
    policy: Policy,
    recipe: Recipe,
    tasks: Sequence[Task],
    max_new_tokens: int,
    shared: Path | None = None,
    *,
    with_loss: bool = False,
) -> Answers:
    """Answer the tasks greedily with the policy's adapter; `with_loss` also measures the gold answers' loss.

    Agents that pass the same `shared` folder divide the work and reuse each other's results.
    """
    count = max(1, min(MAX_PARTS, len(tasks) // MIN_PART)) if shared and recipe.tasks.rows else 1
    by_length = sorted(range(len(tasks)), key=lambda index: -len(tasks[index].prompt))
    form = task_form(recipe)
    base = policy.base
    key = f"{policy.base.digest.hex()}-{digest(policy.get()).hex()}-{hash_tasks(tasks)}-{max_new_tokens}-{with_loss:d}"

    def report_progress(part: int, answered: int) -> None:
        if shared:
            write_answer_count(shared, key, part, answered, len(tasks))

    def answer_part(part: int) -> dict[str, Any]:
        indices = sorted(by_length[part * len(tasks) // count : (part + 1) * len(tasks) // count])
        chosen = [tasks[index] for index in indices]
        skips: Counter[str] = Counter()
        answers: dict[int, GreedyAnswer] = {}
        report_progress(part, 0)
        for index, answer in answer_greedily(
            policy.forward(train=False),
            base.tokenizer,
            chosen,
            [form.prompt(base, task) for task in chosen],
            max_new_tokens=max_new_tokens,
            batch_size=BATCH,
            skips=skips,
            end_ids=base.end_ids,
        ):
            answers[index] = answer
            report_progress(part, len(answers))
        report_progress(part, len(chosen))  # with the skipped tasks
        take_reward_metrics(recipe.tasks.skills)  # they would count towards the next training round
        stride = math.ceil(len(tasks) / max(LOSS_ROWS, recipe.tasks.validation * len(recipe.tasks.rows))) or 1
        targets = [chosen[index] for index in sorted(answers)[::stride]] if with_loss else []
        return {
            "answers": [(indices[index], astuple(answer)) for index, answer in answers.items()],
            "skips": skips,
            "loss": measure_loss(policy, grpo_settings(recipe), targets) if targets else (0.0, 0),
        }

    parts = compute_parts(shared, key, count, answer_part)
    loss, tokens = (sum(part["loss"][index] for part in parts) for index in (0, 1))
    return Answers(
        tasks,
        {index: GreedyAnswer(*values) for part in parts for index, values in part["answers"]},
        sum((Counter(part["skips"]) for part in parts), Counter()),
        loss / tokens if tokens and math.isfinite(loss) else None,
    )
