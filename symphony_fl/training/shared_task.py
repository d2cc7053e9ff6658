"""The task of `symphony train --peers`: its recipe, its description for joiners, and the labels that they add."""

from __future__ import annotations

import math
import os
import shlex
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.preflight import preflight
from symphony_fl.build.sources import get_source
from symphony_fl.build.weights import describe_weights, explain_unweighted
from symphony_fl.config.bindings import Bindings
from symphony_fl.config.cohorts import CohortModel
from symphony_fl.config.learning import ModelOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.paths import parse_reward_model, resolve_row_paths
from symphony_fl.config.recipe import LocalRecipeError
from symphony_fl.config.rows import RowsOptions
from symphony_fl.data.examples import load_examples
from symphony_fl.data.labels import find_intended_label, find_respellings, fold_label
from symphony_fl.data.names import list_names
from symphony_fl.data.templates import escape
from symphony_fl.errors import printable
from symphony_fl.launch.run_directory import read_run_name
from symphony_fl.learning.model.checkpoint_options import infer_model_overrides
from symphony_fl.storage.folders import MEMBER
from symphony_fl.training.arguments import TrainRequest, asks_for_privacy
from symphony_fl.training.plan import plan_training

EVALUATIONS = 4  # per run, besides the one before training
MAX_TYPO_ROWS = 2
_OWN_INPUTS = ("test", "unlabelled", "questions", "writer")
_CELLS = {
    "invented": "made-up ones under your schema; the members can learn only the schema and any --questions",
    "real": "the real ones of your database or tools, whose values the members can learn",
}


def plan_shared_task(
    request: TrainRequest, report: Callable[[str], None], labels: Iterable[str] = ()
) -> tuple[Recipe, Bindings]:
    """Return the recipe for all members, and the founder's own files. Raises RecipeError and ModelError.

    `labels` replace those of the founder's data; the first spelling of each counts.
    """
    keys = {item.partition("=")[0] for item in request.overrides}
    if len(request.data) > 1 or request.partition or keys & {"agents", "strategy", "strategy.name"}:
        raise LocalRecipeError(
            "--peers takes one source, and no --partition, agents or strategy: each member has its own data"
        )
    own = {
        key: value
        for key in _OWN_INPUTS
        if (value := request.rows.get(key)) and (key, value) != ("writer", "self")
    }
    rows = {key: value for key, value in request.rows.items() if key not in own}
    if is_private := asks_for_privacy(request.overrides):
        if "test" not in own:
            raise LocalRecipeError(
                "--epsilon: with --peers, each member needs separate rows that may be public (--test)"
            )
        rows["test"] = own["test"]
    # With validation, each member would keep the adapter that suits its own rows best, instead of the shared one.
    overrides = ["strategy=autonomous", "tasks.validation=0", *request.overrides]
    if "unlabelled" in own and not keys & {"selfplay", "selfplay.name"}:
        overrides.insert(0, "selfplay=votes")
    if spellings := {fold_label(label): label for label in reversed(list(labels))}:
        rows["labels"] = sorted(spellings.values())
        overrides = [item for item in overrides if not item.startswith("tasks.rows.labels=")]
    recipe = plan_training(
        replace(request, rows=rows, overrides=overrides, on_devices=True),
        lambda line: (
            None if line.endswith(("=PATH", ":CLASS")) else report(line)
        ),  # the invitations show the command
    )
    options = recipe.tasks.rows[0]
    own["source"] = "".join(request.data)
    resolve_row_paths({"tasks": {"rows": [own]}}, Path.cwd())
    if (
        options.metric in ("exact", "match")
        and options.answer
        and options.levels == "auto"
        and not (options.labels or options.has_tools)
    ):
        sample = (own["test"], options.test_split) if is_private else (own["source"], options.split)
        if len(answers := _count_answers(options, *sample)) == 1:
            report("every row has the same answer; planning a classifier to which the members add labels")
            return plan_shared_task(reuse_counts(request, recipe), report, answers)
    if "tasks.evaluate_every" not in keys:
        recipe = _change(recipe, "tasks", evaluate_every=math.ceil(recipe.rounds / EVALUATIONS))
    recipe = _change(recipe, "model", revision=_find_commit(recipe.model))
    others = [one.model_copy(update={"revision": _find_commit(one)}) for one in recipe.cohorts.models]
    recipe = _change(recipe, "cohorts", models=others)
    if recipe.adapter.start and not recipe.adapter.earlier_run:
        if not (Path(recipe.adapter.start) / MEMBER).is_file():
            raise LocalRecipeError("--from: with --peers, it must name an earlier run with peers")
        recipe = _change(recipe, "adapter", start=f"run:{read_run_name(Path(recipe.adapter.start))}")
    own |= {"data": own.pop("source"), "rewards": options.rewards, "env": options.env, "tools": options.tools}
    own["label_map"] = options.label_map
    own["public"] = own["data"] * options.public
    names = [entry if parse_reward_model(entry) else os.path.basename(entry) for entry in options.rewards]
    code = {"env": os.path.basename(options.env), "tools": list(map(os.path.basename, options.tools))}
    return _change_rows(recipe, rewards=names, label_map=[], **code), Bindings(
        **{key: {options.name: value} for key, value in own.items() if value}
    )


def reuse_counts(request: TrainRequest, recipe: Recipe) -> TrainRequest:
    """Return the request with the noisy count of its plan `recipe`, so that planning again costs no privacy."""
    if not (options := recipe.privacy).epsilon:
        return request
    counted = [f"privacy.units={options.units}", f"privacy.plan_epsilon={options.plan_epsilon}"]
    return replace(request, overrides=[*request.overrides, *counted])


def _find_commit(model: ModelOptions | CohortModel) -> str:
    """Return the commit of a hub model's revision, or the revision of any other model."""
    pins = infer_model_overrides(model.name, model.revision, model.quantization, pin=True)
    return pins[0].removeprefix("model.revision=") if pins else model.revision


def reset_tracking(recipe: Recipe) -> Recipe:
    """Return the recipe with the default tracking store, since each owner chooses their own."""
    return _change(recipe, "tracking", **type(recipe.tracking)().model_dump(include={"uri", "experiment"}))


def bind_recipe(recipe: Recipe, bindings: Bindings) -> Recipe:
    """Return the recipe with the owner's files, for this machine only."""
    return _change(recipe, "tasks", rows=list(map(bindings.apply, recipe.tasks.rows)))


def name_model(recipe: Recipe) -> str:
    """Return the model as `symphony up --model` takes it."""
    return "@".join(filter(None, (recipe.model.name, recipe.model.revision)))


def describe_task(recipe: Recipe) -> dict[str, str]:
    """Return by topic the printable facts that a joiner confirms."""
    rows = recipe.tasks.rows[0]
    facts = {
        "model": name_model(recipe),
        "task": f"{rows.name}, metric {rows.metric}",
        "system": recipe.tasks.system and repr(recipe.tasks.system),
        "prompt": repr(rows.template) if rows.template else rows.prompt and f"column {rows.prompt!r}",
        "labels": ", ".join(map(repr, rows.labels)),
        "rewards": ", ".join(rows.rewards),
        "tools": ", ".join(filter(None, (rows.env, *rows.tools))),
        "run": f"{recipe.agents} members, "
        + ("until stopped" if recipe.open_ended else f"{recipe.rounds} rounds"),
        "weights": describe_weights(recipe),
        "shared": "adapter updates and mean rewards",
    }
    if rows.answer:
        facts["task"] += f", answers in column {rows.answer!r}"
    if recipe.requests:
        facts["shared"] += ", and answers to the members' requests"
    if recipe.cohorts.share:
        facts["shared"] += ", and solutions of --public rows"
    facts["shared"] += ". Rows stay here, but updates can reveal their content"
    if "cells" in get_source(rows).own_options:
        facts["cells"] = _CELLS[rows.cells]
    if (privacy := recipe.privacy).epsilon:
        facts["shared"] = (
            f"adapter updates with epsilon {privacy.epsilon:g}, delta {privacy.delta:g} per {privacy.unit or 'row'}, "
            "and scores on the --test rows"
        )
    return {topic: printable(text, 20_000) for topic, text in facts.items() if text}


def differs_beyond_labels(draft: Recipe, final: Recipe) -> bool:
    """Return whether the recipes differ in more than the labels, their list in the template and the token limits."""
    before = draft.tasks.rows[0]
    after = final.tasks.rows[0]
    template = before.template.replace(escape(", ".join(before.labels)), escape(", ".join(after.labels)))
    expected = _change_rows(
        draft, labels=after.labels, template=template, max_new_tokens=after.max_new_tokens
    )
    return (
        _change(expected, "learner", max_new_tokens=final.learner.max_new_tokens).to_json() != final.to_json()
    )


def count_own_labels(local: Recipe) -> Counter[str]:
    """Count the answers in the owner's files, if the task has labels. Raises DataError.

    In a private run, only the test rows count.
    """
    rows = local.tasks.rows[0]
    counts = Counter[str]()
    training = "" if local.privacy.epsilon else rows.source
    for source, split in ((training, rows.split), (rows.test, rows.test_split)):
        if rows.labels and source:
            counts += _count_answers(rows, source, split)
    return counts


def describe_label_mismatch(local: Recipe, new_labels: list[str]) -> list[str]:
    """Return the problem if the owner's `new_labels` resemble those of the task, or if it has none of the task's.

    Labels that the owner has named with `--label` are meant to be new.
    """
    known = local.tasks.rows[0].labels
    named = {fold_label(pair.partition("=")[2].strip()) for pair in local.tasks.rows[0].label_map}
    new_labels = [label for label in new_labels if fold_label(label) not in named]
    if similar := find_respellings(new_labels, known):
        flags = shlex.join(word for pair in similar.items() for word in ("--label", "=".join(pair)))
        return [f"your labels {list_names(similar)} resemble others; to merge them, add {printable(flags)}"]
    if new_labels and set(map(fold_label, known)).isdisjoint(map(fold_label, count_own_labels(local))):
        return [
            f"your data has none of the task's labels; if {list_names(new_labels)} stand for them, "
            "add --label YOURS=THEIRS for each"
        ]
    return []


def find_new_labels(local: Recipe) -> list[str]:
    """Return the owner's answers that are neither labels of the task nor rare typos. Raises DataError."""
    rows = local.tasks.rows[0]
    counts = count_own_labels(local)
    labels = {fold_label(label): label for label in rows.labels}
    for answer, count in counts.most_common():
        if count > MAX_TYPO_ROWS or not find_intended_label(answer, labels.values()):
            labels.setdefault(fold_label(answer), answer)
    return sorted(set(labels.values()) - set(rows.labels))


def count_own_rows(local: Recipe) -> int:
    """Return the number of rows in the owner's file; 0 if the task cannot weigh its members."""
    rows = local.tasks.rows[0]
    if get_source(rows).is_generated or rows.has_tools or explain_unweighted(local):
        return 0
    return _count_answers(rows, rows.source, rows.split).total()


def check_own_data(local: Recipe, new_labels: list[str], report: Callable[[str], None]) -> None:
    """Check the owner's files and memory for the task as it would be with `new_labels`. Raises RecipeError."""
    if new_labels:
        tokens = max(local.learner.max_new_tokens, *(len(label.encode()) + 2 for label in new_labels))
        local = _change_rows(local, labels=[*local.tasks.rows[0].labels, *new_labels], max_new_tokens=tokens)
        local = _change(local, "learner", max_new_tokens=tokens)
    preflight(check_recipe(local), report, local=True)


def _count_answers(rows: RowsOptions, source: str, split: str) -> Counter[str]:
    """Return the number of rows with each answer in a source. Raises DataError."""
    columns = rows.model_dump(include={"config", "prompt", "answer", "template", "label_map"})
    examples = load_examples(source, split=split, use_layout=rows.layout == "auto", **columns)
    return Counter(filter(None, examples.first_answers()))


def _change(recipe: Recipe, section: str, **values: Any) -> Recipe:
    """Return a copy of the recipe with other values in one section."""
    return recipe.model_copy(update={section: getattr(recipe, section).model_copy(update=values)})


def _change_rows(recipe: Recipe, **values: Any) -> Recipe:
    """Return a copy of the recipe with other options of its dataset."""
    return _change(recipe, "tasks", rows=[recipe.tasks.rows[0].model_copy(update=values)])
