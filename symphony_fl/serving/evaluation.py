"""Evaluation of one adapter on a dataset or on the run's held-out tasks, as the run itself evaluates."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from symphony_fl.build.components import build_role_check, install_sources
from symphony_fl.build.learners import task_form
from symphony_fl.config.options import Recipe
from symphony_fl.data.tables import DataError, read_table
from symphony_fl.data.templates import escape, parse_template
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.rl.sampling import answer_greedily
from symphony_fl.learning.skills import SkillError, Task, get_skill, install_prompts
from symphony_fl.learning.skills.datasets.prompt_answer import Progress, PromptAnswer, stop_of
from symphony_fl.learning.skills.questions import QuestionSkill
from symphony_fl.learning.skills.reward_functions import RewardFunctions
from symphony_fl.learning.skills.text import find_marked_answer, without_thoughts
from symphony_fl.learning.tasks.task_sampler import held_out, write_held_out
from symphony_fl.serving.answer_reader import AnswerReader
from symphony_fl.serving.replies import TextSkill, render_input, select_skill


@dataclass(frozen=True)
class Answered:
    """A task with its completion, raw reward and score in [0, 1]. The reward is None where there is none.

    Attributes
    ----------
    fields : a score per field of the answer, for the metrics that have fields.
    row, location : the row's number, and its name for a message; None and empty for a generated task.
    input : the prompt without the template's fixed text.
    label : a classifier's predicted label, empty for any other text; None if the task has no labels.
    prediction, replaced : the answer that `predict` gives, and whether it replaces a completion without a label. The
        score is always the completion's. Both need `predict=True`.
    """

    prompt: str
    answer: str
    completion: str
    reward: float | None
    score: float = 0.0
    skill: str = ""
    fields: dict[str, float] = field(default_factory=dict)
    row: int | None = None
    location: str = ""
    input: str = ""
    label: str | None = None
    prediction: str = ""
    replaced: bool = False


def evaluate_adapter(
    policy: Policy,
    recipe: Recipe,
    source: str = "",
    changes: Mapping[str, Any] | None = None,
    *,
    skill_name: str = "",
    limit: int | None = None,
    max_new_tokens: int | None = None,
    report: Progress = lambda line: None,
    progress: Callable[[int, int], None] = lambda done, total: None,
    predict: bool = False,
) -> list[Answered]:
    """Answer tasks greedily and return them in their order. Tasks that the model cannot answer score 0.

    Parameters
    ----------
    source : a file, folder or hub dataset; empty for the run's held-out tasks.
    changes : options of `tasks.rows` that replace the run's.
    limit : the number of leading tasks to evaluate; None for all.
    report : receives lines about the data, such as skipped rows.
    predict : also read the answer in each completion, which costs further forward passes where it is replaced.

    Raises
    ------
    SkillError
        The data, the options or a reward function cannot be used.
    """
    readers = {
        name: AnswerReader(recipe, get_skill(name)) for name in recipe.tasks.skills
    }  # before `changes`
    try:
        if source:
            skill = select_skill(recipe, skill_name)
            tasks, prompts = _prepare_dataset(policy, recipe, skill, source, changes or {}, limit, report)
        else:
            tasks = write_held_out(policy, _draw_held_out(recipe, skill_name, changes or {}))[:limit]
            for name in sorted({task.skill for task in tasks}):
                if (
                    isinstance(owner := get_skill(name), PromptAnswer)
                    and owner.held_out_note
                    and not owner.test
                ):
                    report(f"{name}: {owner.held_out_note}")
            prompts = [task_form(recipe).prompt(policy.base, task) for task in tasks]
        rows = [Answered(task.prompt, task.answer, "", None, skill=task.skill) for task in tasks]
        skips: Counter[str] = Counter()
        answers = answer_greedily(
            policy.forward(train=False),
            policy.base.tokenizer,
            tasks,
            prompts,
            max_new_tokens=max_new_tokens or recipe.learner.max_new_tokens,
            skips=skips,
            end_ids=policy.base.end_ids,
        )
        progress(0, len(tasks))
        for done, (index, answer) in enumerate(answers, 1):
            reward = answer.reward if math.isfinite(answer.reward) else None
            rows[index] = replace(rows[index], completion=str(answer.text), reward=reward, score=answer.score)
            if predict:
                reader = readers.get(tasks[index].skill) or AnswerReader(recipe, None)
                read = reader.read(policy, prompts[index], answer.text, answer.confidence)
                rows[index] = replace(rows[index], prediction=read.answer, replaced=read.replaced)
            progress(done + skips.total(), len(tasks))
        rows = [_describe_row(recipe, task, row) for task, row in zip(tasks, rows, strict=True)]
    finally:
        install_sources(recipe)  # restores the run's own skills
    if skips.total() < len(rows) and all(row.reward is None for row in rows):
        report("warning: every reward was None")
    for reason, count in (+skips).items():
        cause = (
            f"exceed the context of {policy.base.context} tokens"
            if reason == "too_long"
            else "gave non-finite logits"
        )
        report(f"warning: {count} tasks {cause} and count as wrong")
    return rows


def evaluated(policy: Policy, file: Path, metric: str, most: int, recipe: Recipe) -> list[Answered]:
    """Evaluate the first `most` rows of a file by `metric`. See `evaluate_adapter`."""
    return evaluate_adapter(policy, recipe, str(file), {"metric": metric}, limit=most)


def _describe_row(recipe: Recipe, task: Task, row: Answered) -> Answered:
    """Return a dataset task's result with its per-field scores, input text, source row and predicted label added.

    The results of other tasks are returned as they are.
    """
    skill = get_skill(task.skill)
    if not isinstance(skill, PromptAnswer):
        return row
    row = replace(
        row, fields=skill.break_down(task, row.completion, row.score), input=skill.extract_input(task.prompt)
    )
    if task.example is not None and (location := skill.locate(task.example)):
        row = replace(row, row=task.example.number, location=location)
    if not skill.labels or not row.answer:
        return row
    if row.score == 1:
        return replace(row, label=without_thoughts(row.answer).strip())
    prefill = task.example.prefill if task.example else ""
    return replace(row, label=AnswerReader(recipe, skill).find_label(row.completion, prefill))


def _draw_held_out(recipe: Recipe, skill_name: str, changes: Mapping[str, Any]) -> list[Task]:
    """Return the run's held-out tasks of one skill, or of all if the name is empty.

    `changes` are scoring options, which are installed in the global skill registry. Raises SkillError if they would
    select other rows, or a skill scores its own tasks.
    """
    if skill_name:
        select_skill(recipe, skill_name)
    names = [skill_name] if skill_name else recipe.tasks.skills
    if changes.keys() & {"prompt", "template", "test_split", "config"}:  # these would select other rows
        raise SkillError("--prompt, --template, --split and --config need DATA")
    for skill in map(get_skill, names if changes else ()):
        if not isinstance(skill, PromptAnswer):
            raise SkillError(
                f"skill {skill.name!r} scores its own tasks; name DATA to change {', '.join(changes)}"
            )
        install_prompts([_apply_changes(skill, changes)])
    tasks = held_out(names, recipe.tasks.held_out, recipe.tasks.held_out_seed)
    if not tasks:
        raise SkillError("this private run has no test rows; name DATA to evaluate")
    return tasks


def _prepare_dataset(
    policy: Policy,
    recipe: Recipe,
    skill: TextSkill | None,
    source: str,
    changes: Mapping[str, Any],
    limit: int | None,
    report: Progress,
) -> tuple[list[Task], list[Prompt]]:
    """Load the dataset `source`, register the skill that scores it, and return its first `limit` tasks and prompts.

    `skill` supplies the prompt format; with None, the rows are complete prompts. Raises SkillError for unusable data.
    """
    if isinstance(skill, PromptAnswer):
        rows = skill if source in (skill.source, skill.test) else replace(skill, config="", test_split="test")
    else:
        stop = stop_of(changes.get("metric", "exact"))
        rows = PromptAnswer("file", "", "", "exact", "", "", recipe.learner.max_new_tokens, stop)
        rows = replace(rows, layout="plain" if skill else "auto", check_roles=build_role_check(recipe))
    if "config" in changes:  # it describes this dataset, whatever the type of the training source
        rows = replace(rows, source="", files=())
    rows = _load_dataset(_apply_changes(replace(rows, test=source), changes), changes, report)
    tasks = rows.test_tasks()[:limit]
    form = task_form(recipe)
    if not form.chat and (data := rows.load_test()) and data.examples.conversational:
        raise SkillError(f"{source}: the rows are lists of messages, but the run used no chat template")
    if skill is None and "stop" not in changes and any("\n" in task.answer.strip() for task in tasks):
        rows = replace(rows, stop=())
    install_prompts([rows])
    if not isinstance(skill, QuestionSkill):
        report(
            f"metric {rows.metric}; "
            + (f"prompts of skill {skill.name}" if skill else "rows are complete prompts")
        )
        return tasks, [form.prompt(policy.base, task) for task in tasks]
    prompts = [render_input(policy, recipe, skill, task.prompt) for task in tasks]
    if "stop" in changes:
        prompts = [replace(prompt, stop=rows.stop) for prompt in prompts]
    if not changes.keys() & {"metric", "rewards"}:
        tasks = [Task(skill.name, task.prompt, _join_answers(task)) for task in tasks]
    return tasks, prompts


def _join_answers(task: Task) -> str:
    """Return a row's answers as a built-in skill stores them: final results, one per line."""
    assert task.example is not None
    return "\n".join(find_marked_answer(answer) or answer for answer in task.example.answers)


def _apply_changes(skill: PromptAnswer, changes: Mapping[str, Any]) -> PromptAnswer:
    """Return a copy of a dataset's skill with the options of `symphony eval` applied, and its rewards loaded.

    Raises SkillError for options that conflict or do not apply to the skill.
    """
    values: dict[str, Any] = {
        key: tuple(value) if isinstance(value, list) else value for key, value in changes.items()
    }
    if unusable := sorted(values.keys() & skill.fixed_options):
        raise SkillError(f"--{unusable[0]}: does not apply to this run's kind of data; remove it")
    weights = values.pop("reward_weights", ())
    if "rewards" in values or weights:
        entries = values.get("rewards", skill.rewards.entries if skill.rewards else ())
        values["rewards"] = RewardFunctions(entries, weights)
    elif values.get("metric", "reward") != "reward":
        values["rewards"] = None
    if values.get("metric") == "reward":
        values.setdefault("answer", "")  # the data may have no answer column
    if "stop" in values:
        if "" in values["stop"]:
            raise SkillError("--stop: must not be empty")
        values["chat_stop"] = values["stop"]
    if "template" in values:
        if "prompt" in values:
            raise SkillError("give either --prompt or --template, not both")
        values["prompt"] = ""
    elif "prompt" in values and skill.template and not skill.reads_source:
        before, after = map(escape, skill.frame)
        values |= {"prompt": "", "template": f"{before}{{{values['prompt']}}}{after}"}
    changed = replace(skill, **values)
    low, high = changed.reward_range
    if "reward_range" in values and not (changed.metric == "reward" and -math.inf < low < high < math.inf):
        raise SkillError("--reward-range: needs --metric reward and two finite numbers, the lower one first")
    if changed.rewards is not None:
        changed.rewards.load()
    elif changed.metric == "reward" and not changed.has_rewards:
        raise SkillError("--metric reward: needs --reward FILE:FUNCTION")
    return changed


def _load_dataset(skill: PromptAnswer, changes: Mapping[str, Any], report: Progress) -> PromptAnswer:
    """Read a skill's test data, report skipped rows, and return the skill that can read it. Raises SkillError.

    Columns named `prompt` and `answer` stand in for missing columns of the run.
    """
    try:
        data = skill.load_test(report)
    except SkillError as error:
        if skill.reads_source:  # it infers its columns
            raise
        try:
            table = read_table(skill.test, split=skill.test_split, config=skill.config)
            fields = parse_template(skill.template).fields if skill.template else (skill.prompt,)
        except DataError, OSError:
            raise error from None
        columns = {name.casefold() for name in table.column_names}
        expected = {"answer": skill.answer}
        if len(fields) == 1 and "template" not in changes:
            expected["prompt"] = fields[0]
        fallback = {
            key: key
            for key, name in expected.items()
            if key in columns and key not in changes and name.casefold() not in columns
        }
        if not fallback:
            raise
        report(f"using the columns {' and '.join(fallback)} instead of the run's")
        skill = _apply_changes(skill, fallback)
        data = skill.load_test(report)
    assert data is not None
    for line in data.examples.report():
        report(line)
    return skill
