"""The lines in which `symphony train` reports its plan."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from typing import TYPE_CHECKING

from symphony_fl.build.components import build_row_skill, list_validation_tasks
from symphony_fl.build.learners import task_form
from symphony_fl.build.privacy import get_batch
from symphony_fl.build.weights import describe_weights
from symphony_fl.config.options import Recipe
from symphony_fl.config.paths import parse_reward_model
from symphony_fl.config.recipe import LocalRecipeError
from symphony_fl.launch.progress import counted
from symphony_fl.learning.skills import SkillError
from symphony_fl.tools.episode import start_episodes

if TYPE_CHECKING:
    from symphony_fl.learning.model.text_model import TextModel


def describe_plan(recipe: Recipe, model: TextModel, length: str, remarks: Sequence[str]) -> list[str]:
    """Return report lines about the settings and the run's `length`, the `remarks`, and one rendered example."""
    from symphony_fl.learning.prompts.targets import format_target  # loads torch

    rows = recipe.tasks.rows[0]
    learner = recipe.learner
    skill = build_row_skill(recipe, rows)
    settings = {
        "metric": rows.metric + (f", {len(rows.labels)} labels" if rows.labels else ""),
        "reward": ", ".join(rows.rewards) or ("get_reward()" if skill.has_rewards else "the metric"),
        "format": "chat template" if recipe.tasks.prompt == "chat" else "plain text",
        "limit": f"{learner.max_new_tokens} new tokens",
        "partition": "one file per agent" if rows.files else rows.partition,
        "step": f"{learner.prompts} prompts x {learner.samples} samples, {getattr(learner, 'supervised', 0)} "
        f"supervised rows, learning rate {learner.learning_rate:g}",
        "exchange": _describe_exchange(recipe),
        "self-play": getattr(recipe.selfplay, "summary", "on"),
    }
    if not learner.prompts:
        rows_per_step = counted(getattr(learner, "supervised", 0), "supervised row")
        settings["step"] = f"{rows_per_step} without sampling, learning rate {learner.learning_rate:g}"
    if recipe.privacy.epsilon:
        method = "supervised" if getattr(learner, "supervised", 0) else f"{learner.samples} samples each"
        settings["step"] = (
            f"about {counted(get_batch(recipe), 'unit')}, {method}, learning rate {learner.learning_rate:g}"
        )
        settings["self-play"] = "off"
    if warmup := getattr(learner, "warmup", 0):
        settings["step"] += f" after {counted(warmup, 'warm-up step')}"
    if recipe.has_whitened_steps:
        settings["step"] += ", whitened"
    if recipe.adapter.kind == "cores":
        settings["step"] += f", on cores of rank {recipe.adapter.rank}"
    if recipe.adapter.layers:
        settings["step"] += f", on the last {counted(recipe.adapter.layers, 'layer')}"
    if learner.kl:
        settings["step"] += f", KL weight {learner.kl:g}"
    if penalty := getattr(learner, "truncation_penalty", 0):
        settings["limit"] += f"; a completion that is cut off loses {penalty:g} of its reward"
    if weights := describe_weights(recipe):
        settings["weights"] = weights
    if recipe.adapter.start:
        settings["start"] = f"{recipe.adapter.start}, rank {recipe.adapter.rank}"
    if validation := len(list_validation_tasks(recipe)):
        stop = f"; stop after {recipe.tasks.patience} without improvement" if recipe.tasks.patience else ""
        every = counted(recipe.tasks.validate_every, "round").removeprefix("1 ")
        settings["validation"] = f"{counted(validation, 'row')} every {every}{stop}"
    settings["length"] = length
    lines = [*(f"{name:<10} {value}" for name, value in settings.items()), *remarks]
    if rows.rewards and all((judge := parse_reward_model(one)) and judge[1] for one in rows.rewards):
        lines.append(
            "warning: a classifier reads only the completion, so it also pays for replies that ignore the prompt; "
            "add a --reward that checks their relevance"
        )
    if not skill.is_protected:
        example = skill.build_example()
    elif skill.test:
        example = skill.test_tasks()[0]
    elif skill.runs_tools:  # an episode needs a real row
        return lines
    else:
        example = skill.request("YOUR INPUT")
    prompt = task_form(recipe).prompt(model, example)
    try:
        lines += [
            "example prompt:",
            _quote(start_episodes([prompt])[0].prompt if prompt.scenario else prompt.text),
        ]
    except SkillError as error:
        raise LocalRecipeError(str(error)) from None
    is_target = bool(getattr(learner, "supervised", 0))
    answer = (
        format_target(model.tokenizer, prompt, example.answer).lstrip(" ") if is_target else example.answer
    )
    return [*lines, "example answer:", _quote(answer)] if example.answer else lines


def _quote(text: str) -> str:
    """Indent a user's text for the terminal, shortened and without control characters."""
    short = text if len(text) <= 1200 else f"{text[:600]} [...] {text[-600:]}"
    plain = "".join(char if char.isprintable() or char in "\n\t" else "?" for char in short.rstrip("\n"))
    return textwrap.indent(plain, "  | ", lambda line: True)


def _describe_exchange(recipe: Recipe) -> str:
    """Return the gossip rule's name with a summary of its effect, or the strategy's name if it does not gossip."""
    if not recipe.gossips:
        return recipe.strategy.name
    name = recipe.exchange.rule.name
    effects = {
        "tree": f"{name}: relays sum the updates of {recipe.agents} agents, and are trusted",
        "epidemic": f"{name}: each of {recipe.agents} agents receives every update",
    }
    return effects.get(name, name)
