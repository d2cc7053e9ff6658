"""What an agent can do: greedy answers to held-out tasks, of what is trained on and of what is not (section 6.4).

The same answers tell what the model's confidence is worth: a curve is fitted through them, by which the agent corrects
the confidence of its answers to requests (`symphony_fl/serving/confidence.py`).

Where a recipe names tasks that no agent trains on, they are asked before the first and after the last round.
"""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Sequence
from pathlib import Path

import numpy as np

from symphony_fl.build.components import held_out_tasks
from symphony_fl.build.generalization import harder_tasks, unseen_tasks
from symphony_fl.build.learners import task_form
from symphony_fl.config.options import Recipe
from symphony_fl.exchange.flat import digest
from symphony_fl.learning.memory.episodes import SOLVED
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.rl.sampling import GreedyAnswer, answer_greedily, mean_by_skill
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.serving.confidence import write_curve
from symphony_fl.society.calibration import calibration_error, fit

BATCH = 256

_Answers = tuple[dict[int, GreedyAnswer], Counter[str]]  # by the task's index; unanswered tasks by reason
_latest: list[tuple[object, _Answers]] = []  # the process's last evaluation, with its inputs


def evaluation(
    policy: Policy, recipe: Recipe, number: int, round: int, folder: Path
) -> tuple[dict[str, float], str]:
    """What an agent answers an evaluation with: (metrics, a 1 or a 0 for every held-out task).

    The adapter that the policy carries is exported below its home's `folder`: who serves the agents takes it there.
    """
    start = time.perf_counter()
    metrics, solved = held_out_accuracies(policy, recipe, number)
    metrics["seconds/evaluate"] = time.perf_counter() - start
    write_curve(folder, (metrics["confidence/offset"], metrics["confidence/slope"]))
    if round in (0, recipe.rounds):
        metrics |= generalisation(policy, recipe)
    _export(policy, folder / "adapter")
    return metrics, solved


def _export(policy: Policy, folder: Path) -> None:
    """A gateway may read the adapter meanwhile, so each file is replaced by a whole one."""
    aside = folder.with_name(".adapter.new")
    policy.save(aside)
    folder.mkdir(exist_ok=True)
    for file in aside.iterdir():
        file.replace(folder / file.name)
    aside.rmdir()


def held_out_accuracies(policy: Policy, recipe: Recipe, number: int) -> tuple[dict[str, float], str]:
    """(metrics, a 1 or a 0 for every held-out task) of agent `number`, with the adapter that the policy carries.

    accuracy/<skill>, accuracy/mean        of every skill of the run, the agent's own or not; their mean
    accuracy/own                           mean over the skills the agent trains on itself
    unanswered/{logits,too_long}           tasks without an answer, for that reason; they count as wrong
    confidence/{offset,slope}              of the curve from confidence to the share of right answers
    confidence/error                       calibration error of the confidence as it is
    held_out/<skill>                       number of evaluated rows of a user's skill
    reward/held_out, reward/clipped        where rewards differ from scores: their mean, and the share out of range
    """
    tasks = held_out_tasks(recipe)
    answers, skips = _answer_tasks(policy, recipe, tasks, recipe.learner.max_new_tokens)
    rewards = _list_scores(answers, len(tasks))
    found = mean_by_skill(tasks, rewards)
    own = recipe.skills_of(number)
    metrics = {f"accuracy/{skill}": value for skill, value in found.items()}
    metrics |= {f"unanswered/{why}": float(count) for why, count in skips.items() if count}
    metrics["accuracy/mean"] = sum(found.values()) / len(found)
    metrics["accuracy/own"] = sum(found[skill] for skill in own) / len(own)
    counts = Counter(task.skill for task in tasks)
    metrics |= {f"held_out/{rows.name}": float(counts[rows.name]) for rows in recipe.tasks.rows}
    rewarded = [(tasks[index], one) for index, one in answers.items() if np.isfinite(one.reward)]
    if any(one.reward != one.score for _, one in rewarded):
        metrics["reward/held_out"] = float(np.mean([one.reward for _, one in rewarded]))
        metrics["reward/clipped"] = float(np.mean([_is_clipped(task, one.reward) for task, one in rewarded]))
    outcomes = [(answers[place].confidence, rewards[place] >= SOLVED) for place in sorted(answers)]
    metrics["confidence/offset"], metrics["confidence/slope"] = fit(outcomes).tolist()
    if outcomes:
        metrics["confidence/error"] = calibration_error(*np.array(outcomes, dtype=np.float64).T)
    return metrics, "".join(str(int(reward >= SOLVED)) for reward in rewards)


def generalisation(policy: Policy, recipe: Recipe) -> dict[str, float]:
    """Greedy accuracies of the adapter that the policy carries.

    accuracy/unseen        mean over the skills of `tasks.unseen`; accuracy_unseen/<skill> of each
    accuracy/harder        mean over the tasks of `tasks.harder`; accuracy_harder/<skill>, accuracy_level/<difficulty>
    """
    metrics: dict[str, float] = {}
    unseen = unseen_tasks(recipe)
    if unseen:
        found = mean_by_skill(unseen, _rewards(policy, recipe, unseen, _longest(recipe, unseen)))
        metrics |= {f"accuracy_unseen/{skill}": value for skill, value in found.items()}
        metrics["accuracy/unseen"] = sum(found.values()) / len(found)
    harder = harder_tasks(recipe)
    if harder:
        rewards = _rewards(policy, recipe, harder, _longest(recipe, harder))
        found = mean_by_skill(harder, rewards)
        metrics |= {f"accuracy_harder/{skill}": value for skill, value in found.items()}
        by_level: dict[int, list[float]] = defaultdict(list)
        for task, reward in zip(harder, rewards, strict=True):
            by_level[task.difficulty].append(reward)
        metrics |= {f"accuracy_level/{level}": sum(got) / len(got) for level, got in by_level.items()}
        metrics["accuracy/harder"] = sum(rewards) / len(rewards)
    return metrics


def _longest(recipe: Recipe, tasks: Sequence[Task]) -> int:
    """Tokens of an answer: one to a harder task may be longer than any that was trained."""
    return max(recipe.learner.max_new_tokens, *(get_skill(task.skill).max_new_tokens for task in tasks))


def _is_clipped(task: Task, reward: float) -> bool:
    skill = get_skill(task.skill)
    if not isinstance(skill, PromptAnswer):
        return not 0 <= reward <= 1
    return skill.metric == "reward" and not skill.reward_range[0] <= reward <= skill.reward_range[1]


def _rewards(policy: Policy, recipe: Recipe, tasks: Sequence[Task], max_new_tokens: int) -> list[float]:
    return _list_scores(_answer_tasks(policy, recipe, tasks, max_new_tokens)[0], len(tasks))


def _list_scores(answers: dict[int, GreedyAnswer], count: int) -> list[float]:
    return [answers[index].score if index in answers else 0.0 for index in range(count)]


def _answer_tasks(policy: Policy, recipe: Recipe, tasks: Sequence[Task], max_new_tokens: int) -> _Answers:
    """Answer the tasks greedily. Simulated agents of one process often hold the same adapter, and share the result."""
    inputs = policy, digest(policy.get()), recipe, max_new_tokens, [(task, task.example) for task in tasks]
    if not _latest or _latest[0][0] != inputs:
        form = task_form(recipe)
        skips: Counter[str] = Counter()
        answers = answer_greedily(
            policy.forward(train=False),
            policy.base.tokenizer,
            tasks,
            [form.prompt(policy.base, task) for task in tasks],
            max_new_tokens=max_new_tokens,
            batch_size=BATCH,
            skips=skips,
            end_ids=policy.base.end_ids,
        )
        _latest[:] = [(inputs, (dict(answers), skips))]
    return _latest[0][1]
