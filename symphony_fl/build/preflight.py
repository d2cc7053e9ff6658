"""Checks and warnings before training that need the data or the tokenizer. Loads no model weights."""

from __future__ import annotations

import inspect
import math
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from symphony_fl import registry
from symphony_fl.build.components import build_row_skill, install_sources
from symphony_fl.build.exposure import check_units
from symphony_fl.build.feedback_checks import check_feedback_file
from symphony_fl.build.local_data import localize_rows
from symphony_fl.build.resources import check_local_memory
from symphony_fl.build.sources import (
    Report,
    get_source,
)
from symphony_fl.config.learning import CellsOptions, LearnerOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError
from symphony_fl.config.rows import PROPOSER_INPUTS
from symphony_fl.data.conversations import has_chat_markup
from symphony_fl.data.names import list_names
from symphony_fl.data.turns import THINK_END
from symphony_fl.learning.memory.episodes import SOLVED
from symphony_fl.learning.skills import SkillError, Task
from symphony_fl.learning.skills.corruptions import corrupt_answer
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skills.datasets.sources import describe_test_splits
from symphony_fl.learning.tasks.task_sampler import held_out

if TYPE_CHECKING:
    from symphony_fl.learning.model.text_model import TextModel

MAX_SUPERVISED_RATE = 1e-2  # on SNIPS, 8e-3 is the best rate and 1.6e-2 diverges
SAMPLE_ROWS = 2000
"""Rows of a source, evenly spaced, that are scored and tokenized before training."""
CORRUPTED_ROWS = 100
CORRUPTED_SHARE = 0.05  # of those rows, from which a lenient metric is reported


def preflight(recipe: Recipe, report: Report, *, local: bool) -> None:
    """Report doubtful settings of a checked recipe and, if `local`, check its rows and memory on this machine.

    Raises
    ------
    RecipeError
        Most gold answers cannot score full marks, most prompts exceed the model's context, or the job does not fit in
        memory.
    """
    _warn_about_settings(recipe, report)
    if not local:
        return
    if recipe.tasks.rows:
        _check_all_rows(recipe, report)
    check_feedback_file(recipe, report)
    check_local_memory(recipe, measure_longest_sequence(recipe))


def measure_longest_sequence(recipe: Recipe) -> int:
    """Return the tokens of the longest sampled row that fits the context, with its completion.

    Skills without rows generate their prompts during the run; only their completion counts.
    """
    limit = recipe.learner.max_new_tokens
    if not recipe.tasks.rows:
        return limit + 1
    from symphony_fl.build.learners import task_form
    from symphony_fl.learning.model.text_model import load_text_model

    model = load_text_model(recipe.model.name, recipe.model.revision)
    form = task_form(recipe)
    lengths: list[int] = []
    with suppress(SkillError):  # reported by `preflight`
        for options in recipe.tasks.rows:
            skill = build_row_skill(recipe, options)
            for agent in range(len(skill.files) or 1):
                prompts = [form.prompt(model, task) for task in _sample_tasks(replace(skill, agent=agent))]
                texts = tuple((prompt.text, prompt.whole) for prompt in prompts)
                lengths += [length + limit for length in _count_tokens(model, texts)]
    return max((n for n in lengths if model.context is None or n <= model.context), default=limit + 1)


@lru_cache(maxsize=16)
def _count_tokens(model: TextModel, texts: tuple[tuple[str, bool], ...]) -> tuple[int, ...]:
    """Return the token count of each (text, whole) prompt; `whole` means that it already has its special tokens.

    The result is cached, because several checks of a launch need the counts of the same sample.
    """
    from symphony_fl.learning.prompts.context import prompt_tokens

    return tuple(map(len, prompt_tokens(model.tokenizer, texts)))


def _check_all_rows(recipe: Recipe, report: Report) -> None:
    """Load and check the data of every skill in `tasks.rows`, and report its sizes and warnings.

    Raises LocalRecipeError if the data cannot be used.
    """
    from symphony_fl.learning.model.text_model import load_text_model  # loads torch

    install_sources(recipe)
    model = load_text_model(recipe.model.name, recipe.model.revision)
    try:
        for options in recipe.tasks.rows:
            skill = build_row_skill(recipe, options)
            if not (source := get_source(options)).is_generated:
                _report_rows(recipe, skill, report)
            source.check_data(recipe, localize_rows(options), skill, report)
            for agent in range(len(skill.files) or 1):
                _check_rows(recipe, replace(skill, agent=agent), model, report)
            _check_thinking(recipe, skill, model, report)
            if recipe.privacy.epsilon or recipe.privacy.canaries:
                check_units(recipe, skill, report)
    except SkillError as error:
        raise LocalRecipeError(
            str(error), "tasks.rows: this device's data cannot be used; see its log"
        ) from None


def sample_indices(count: int) -> list[int]:
    """Return up to `SAMPLE_ROWS` evenly spaced indices below `count`."""
    return [int(index) for index in np.linspace(0, count - 1, min(count, SAMPLE_ROWS)).round()]


def _warn_about_settings(recipe: Recipe, report: Report) -> None:
    """Report training on a test split, a learning rate too high for a pretrained model, and unused self-play inputs."""
    for line in describe_test_splits(recipe.tasks.sources):
        report(line)
    rate = recipe.learner.learning_rate
    pretrained = registry.get_model_spec(recipe.model.name).pretrained
    is_amplified = recipe.gossips and not getattr(recipe.exchange.rule, "match_rate", True)
    is_steady = getattr(recipe.learner, "supervised", 0) and not is_amplified
    if (
        pretrained
        and not recipe.privacy.epsilon
        and rate
        >= (MAX_SUPERVISED_RATE if is_steady else LearnerOptions.model_fields["learning_rate"].default)
    ):
        report(
            f"warning: learner.learning_rate = {rate} suits the bundled toy model and can ruin {recipe.model.name}; "
            "try learner.learning_rate=5e-4"
        )
    for rows in map(localize_rows, recipe.tasks.rows):  # a device's bindings serve every run
        for key, proposers in PROPOSER_INPUTS.items():
            if getattr(rows, key) and recipe.selfplay.name not in proposers:
                report(
                    f"warning: --{key} {rows.name} is not used, because the run does not set selfplay={proposers[0]}"
                )
    if recipe.tasks.rows and isinstance(recipe.selfplay, CellsOptions) and recipe.selfplay.bootstrap:
        report(
            "warning: selfplay.bootstrap is skipped for tasks.rows, whose proposer is prompted with examples"
        )


def _report_rows(recipe: Recipe, skill: PromptAnswer, report: Report) -> None:
    """Report a skill's skipped rows, its numbers of training and evaluation rows, and their overlap with test data."""
    parts = skill.list_parts()
    sources = {part.path: part.load_rows() for part in parts}
    test = skill.load_test()
    votes = recipe.selfplay.name == "votes"
    for path, rows in [*sources.items(), *([] if test is None else [(skill.test, test)])]:
        for line in rows.examples.report(uses_unanswered=votes and rows is not test):
            report(f"{Path(path).name}: {line}")
    sizes = [len(part.own_rows) for part in parts]
    evaluated = len(held_out([skill.name], recipe.tasks.held_out, recipe.tasks.held_out_seed))
    extremes = " to ".join(f"{size:,}" for size in sorted({min(sizes), max(sizes)}))
    spread = f" ({extremes} per agent)" if len(sizes) > 1 else ""
    report(f"{skill.name}: {sum(sizes):,} training rows{spread}, {evaluated:,} evaluation rows")
    excluded = sum(
        int(np.isin(rows.examples.hashes, test.examples.hashes).sum()) for rows in sources.values() if test
    )
    if test is not None and excluded:
        report(
            f"{skill.name}: rows left out of training because they are also in the test data: {excluded:,}"
        )
    if test is not None and evaluated > recipe.tasks.held_out:
        report(f"{skill.name}: tasks.held_out does not limit test data; a smaller test file evaluates faster")
    if test is None and not skill.is_protected and evaluated < recipe.tasks.held_out:
        report(
            f"{skill.name}: the held-out tenth has fewer rows than tasks.held_out; name test data for more"
        )


def _check_rows(recipe: Recipe, skill: PromptAnswer, model: TextModel, report: Report) -> None:
    """Warn about sampled rows with a prompt or answer that is too long, or an answer that the metric does not accept.

    Also warns about chat markup, dropped reasoning and stop strings, and tries the reward functions. Raises SkillError
    if those fail, or if a problem that prevents learning affects more than half of the rows.
    """
    from symphony_fl.build.learners import task_form
    from symphony_fl.learning.prompts.markers import encode_completions
    from symphony_fl.learning.prompts.stop_strings import before_stop
    from symphony_fl.learning.prompts.targets import format_target

    tasks = _sample_tasks(skill)
    form = task_form(recipe)
    limit = recipe.learner.max_new_tokens
    prompts = [form.prompt(model, task) for task in tasks]

    def flag(failed: Sequence[bool], problem: str, *, fatal: bool) -> None:
        """Warn about the rows marked in `failed`; raise SkillError instead if `fatal` and they are more than half."""
        if any(failed):
            numbers = _list_rows([task for task, fails in zip(tasks, failed, strict=True) if fails])
            message = f"{skill.path}: {sum(failed):,} of {len(tasks):,} checked rows ({numbers}) {problem}"
            if fatal and sum(failed) > len(tasks) / 2:
                raise SkillError(message)
            report(f"warning: {message}")

    prompt_lengths = _count_tokens(model, tuple((prompt.text, prompt.whole) for prompt in prompts))
    flag(
        [model.context is not None and length + limit > model.context for length in prompt_lengths],
        f"exceed the model's context of {model.context} tokens; shorten them or lower learner.max_new_tokens",
        fatal=True,
    )
    if skill.runs_tools:  # its source tries an episode
        return
    rendered = [bool(form.read_rendered(model, task)) for task in tasks]
    flag(
        [has_chat_markup(task.prompt) and not is_used for task, is_used in zip(tasks, rendered, strict=True)],
        "have chat markup that is read as ordinary text; write them as messages, or use their own model's template "
        "with tasks.prompt=chat and layout: auto",
        fatal=False,
    )
    if any(rendered):
        ignored = ", without tasks.system" if form.system else ""
        report(f"{Path(skill.path).name}: prompts that carry the chat template are used as written{ignored}")
    targets = [format_target(model.tokenizer, p, task.answer) for p, task in zip(prompts, tasks, strict=True)]
    if skill.rewards is not None:  # a missing column fails here instead of in round 1
        texts = [target or task.prompt for target, task in zip(targets[:2], tasks, strict=False)]
        skill.score(tasks[:2], texts, encode_completions(model.tokenizer, texts))
        check_proposal_rewards(recipe, skill, tasks[0], texts[0])
    if skill.metric in ("python", "reward"):  # their answers are not completions
        return
    lengths = list(map(len, encode_completions(model.tokenizer, targets)))
    too_long = f"have an answer longer than {limit} tokens; set learner.max_new_tokens={max(lengths) + 1}"
    if skill.reads_source:  # its answers were run when they were read
        flag([length > limit for length in lengths], too_long, fatal=True)
        return
    flag(
        [skill.verify(task, _get_gold_completion(task)) < SOLVED for task in tasks],
        f"have an answer that does not score 1 with metric {skill.metric!r}; choose another metric",
        fatal=True,
    )
    _check_corruptions(skill, tasks, report)
    if getattr(recipe.learner, "supervised", 0):
        flag(
            [
                THINK_END in task.answer and THINK_END not in target
                for task, target in zip(tasks, targets, strict=True)
            ],
            "have reasoning that is not trained on; set tasks.thinking=true to train on it",
            fatal=False,
        )
    # With the other metrics, a completion shorter than the gold answer can still be rewarded.
    verbatim = skill.metric in ("exact", "match", "contains") or getattr(recipe.learner, "supervised", 0) > 0
    flag(
        [before_stop(target, p.stop) != target for target, p in zip(targets, prompts, strict=True)],
        "have an answer that a stop string cuts off; set multiline: true, or change stop",
        fatal=verbatim,
    )
    flag([length > limit for length in lengths], too_long, fatal=verbatim)


def _check_thinking(recipe: Recipe, skill: PromptAnswer, model: TextModel, report: Report) -> None:
    """Warn if a run that learns from rewards alone switches off its model's reasoning."""
    from symphony_fl.build.learners import task_form

    form = task_form(recipe)
    if form.chat and not form.thinking and not getattr(recipe.learner, "supervised", 0):
        task = skill.get_task(0)
        if form.prompt(model, task).text != replace(form, thinking=True).prompt(model, task).text:
            report(
                f"warning: the prompts of {skill.name} switch off the model's reasoning. To let it think, set "
                "tasks.thinking=true; its thoughts count towards learner.max_new_tokens"
            )


def _check_corruptions(skill: PromptAnswer, tasks: Sequence[Task], report: Report) -> None:
    """Warn if the metric gives full marks to answers with a wrong digit, sign, separator or order."""
    checked = tasks[:: -(-len(tasks) // CORRUPTED_ROWS)]
    accepted: dict[str, list[tuple[Task, str]]] = {}
    for task in checked:
        for kind, wrong in corrupt_answer(skill.metric, _get_gold_completion(task)).items():
            is_alternative = task.example is not None and wrong in task.example.answers
            if not is_alternative and skill.verify(task, wrong) >= SOLVED:
                accepted.setdefault(kind, []).append((task, wrong))
    for kind, cases in accepted.items():
        if len(cases) >= CORRUPTED_SHARE * len(checked):
            report(
                f"warning: {skill.path}: metric {skill.metric!r} gives full marks to {len(cases):,} of "
                f"{len(checked):,} checked answers with {kind} ({_list_rows([task for task, _ in cases])}), such as "
                f"{cases[0][1]!r:.80}; if that is wrong, choose a stricter metric or a reward function"
            )


def _get_gold_completion(task: Task) -> str:
    """Return a task's answer without the prefix that its prompt already fills in."""
    return task.answer.removeprefix(task.example.prefill if task.example else "")


def _sample_tasks(skill: PromptAnswer) -> list[Task]:
    """Return the tasks of up to `SAMPLE_ROWS` evenly spaced rows of the skill's training data."""
    return [skill.get_task(index) for index in sample_indices(len(skill.load_rows().examples))]


def _list_rows(tasks: Sequence[Task]) -> str:
    """Return the row numbers of the first five tasks as text, such as "row 3, 17"."""
    numbers = [str(task.example.number) for task in tasks[:5] if task.example is not None]
    return f"row {', '.join(numbers)}{', ...' if len(tasks) > 5 else ''}"


def check_proposal_rewards(recipe: Recipe, skill: PromptAnswer, task: Task, text: str) -> None:
    """Raise SkillError if a reward function needs dataset columns that self-play's written prompts lack.

    It scores the completion `text` on `task` with and without those columns.
    """
    if recipe.selfplay.name not in ("cells", "prompts") or task.example is None:
        return
    example = replace(
        task.example, columns=skill.derive_columns(task.example, skill.extract_input(task.prompt))
    )
    lacking = [name for name, value in example.columns.items() if value is None]
    problem = f"selfplay = {recipe.selfplay.name!r}: written prompts have no values in {list_names(lacking)}"
    assert skill.rewards is not None
    if any(
        name in inspect.signature(function).parameters
        for function in skill.rewards.load()
        for name in lacking
    ):
        raise SkillError(f"{problem}, which a reward takes as an argument; set selfplay=none")
    try:
        original, written = skill.score([task, replace(task, example=example)], [text] * 2, [[0]] * 2)[0]
    except SkillError as error:
        raise SkillError(f"{problem}, which a reward needs; set selfplay=none. {error}") from None
    if lacking and math.isnan(written) and not math.isnan(original):
        raise SkillError(f"{problem}, without which no reward applies; set selfplay=none")
