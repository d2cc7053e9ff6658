"""Runs from a tracking store, in the form that `symphony compare` reports. No run directory is read."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from symphony_fl.config.explain import did_you_mean
from symphony_fl.config.recipe import RecipeError
from symphony_fl.stored.added_options import list_implied_params
from symphony_fl.tracking.mlflow_runs import StoredRun, find_runs
from symphony_fl.tracking.tracker import BESIDE, RESULTS, ROW_PARAMS

STATUS = {"FINISHED": "completed", "RUNNING": "running", "SCHEDULED": "running", "KILLED": "killed"}

SKILL = "accuracy_skill/"
"""Prefix of a parent run's per-skill metrics."""

DIFFERENCES, LONGEST = 3, 40
"""Settings that a label names at most, and characters of each."""

Row = dict[str, Any]


def stored_rows(
    uri: str,
    experiment: str,
    recipes: Collection[str] = (),
    settings: Sequence[str] = (),
    seeds: Collection[int] = (),
) -> list[Row]:
    """Return one row per recipe, setting and seed: its newest completed run, or else its newest run.

    Rows are ordered by ``recipes``, then by start time. They have the keys of a run's `result.json`, and
    MLflow's `id`.

    ``recipes`` and ``seeds``: those runs only, all where there are none. ``settings`` are key=value, of a
    recipe or of a run's tags. Where runs of one recipe differ by more than their seed, `recipe` names the
    differences.

    Raises
    ------
    RecipeError
        Nothing is found, or a setting is malformed.
    StoreAway
        The store cannot be read.
    """
    runs = find_runs(uri, experiment)
    recipe_names = {run.tags.get("recipe", "") for run in runs}
    for name in recipes:
        if name not in recipe_names:
            raise RecipeError(
                f"recipe {name!r}: has no runs in experiment {experiment!r}{did_you_mean(name, recipe_names)}"
            )
    chosen = [
        run
        for run in runs
        if (not recipes or run.tags.get("recipe") in recipes)
        and (not seeds or int(run.tags.get("seed", "-1")) in seeds)
        and all(_has_setting(run, setting) for setting in settings)
    ]
    if not chosen:
        raise RecipeError(f"{uri}: no such run in experiment {experiment!r}")
    known_settings = {run.tags["recipe.digest"]: _extract_settings(run) for run in chosen if run.params}
    newest: dict[tuple[frozenset[tuple[str, str]], str, str], StoredRun] = {}
    for run in sorted(
        chosen, key=lambda run: run.status == "FINISHED"
    ):  # those that are completed replace others
        # One that was killed at once may have no parameters; its digest may still be that of another run.
        settings_of = known_settings.get(run.tags["recipe.digest"], frozenset())
        newest[settings_of, run.tags["recipe"], run.tags["seed"]] = run
    labels = _build_labels({run.id: (run.tags["recipe"], settings) for (settings, *_), run in newest.items()})
    order = {name: index for index, name in enumerate(recipes)}
    rows = sorted(newest.values(), key=lambda run: (order.get(run.tags["recipe"], 0), run.started))
    return [row_of(run, labels[run.id]) for run in rows]


def row_of(run: StoredRun, label: str) -> Row:
    """Convert an MLflow run into a row of `symphony compare`: its status, result metrics and tags, named `label`."""
    metrics = {name: run.metrics.get(f"result/{name}") for name in RESULTS}
    status = STATUS.get(run.status, "failed")
    if status == "completed" and metrics["accuracy_after"] is None:
        status = "no result"
    return {
        "recipe": label,
        "seed": int(run.tags["seed"]),
        "status": status,
        **metrics,
        "strategy": run.tags.get("strategy", ""),
        "model": run.tags.get("model", ""),
        "task": run.tags.get("task", ""),
        "recipe_digest": run.tags.get("recipe.digest", ""),
        "commit": run.tags.get("commit", ""),
        "machine": run.tags.get("machine", ""),
        "started": run.started,
        "skills": sorted(name.removeprefix(SKILL) for name in run.metrics if name.startswith(SKILL)),
        "run": run.name,
        "id": run.id,
    } | ({"runtime": run.tags["runtime"]} if "runtime" in run.tags else {})


def _has_setting(run: StoredRun, setting: str) -> bool:
    """Return whether a run has a `key=value` as a parameter or a tag. Raises RecipeError for another format."""
    key, mark, value = setting.partition("=")
    if not mark or not key:
        raise RecipeError(f"setting {setting!r}: must look like key=value")
    return value in (run.params.get(key), run.tags.get(key))


def _extract_settings(run: StoredRun) -> frozenset[tuple[str, str]]:
    """Return the run's recipe settings, without those that may differ within an experiment."""
    implied = list_implied_params()
    return frozenset(
        (key, value)
        for key, value in run.params.items()
        if not key.startswith((*BESIDE, ROW_PARAMS)) and (key.rpartition(".")[2], value) not in implied
    )


def _build_labels(settings: Mapping[str, tuple[str, frozenset[tuple[str, str]]]]) -> dict[str, str]:
    """Label each run with its recipe's name and the settings in which it differs from that recipe's other runs.

    ``settings`` maps a run to (recipe, settings); the settings are empty if it was killed before logging
    them.
    """
    labels = {}
    for run, (recipe, run_settings) in settings.items():
        alike = [other for name, other in settings.values() if name == recipe and other]
        differing = sorted(run_settings - frozenset.intersection(*alike)) if run_settings else []
        words = [
            f"{key}={value if len(value) <= LONGEST else value[:LONGEST] + '…'}" for key, value in differing
        ]
        mark = hashlib.sha256(repr(differing).encode()).hexdigest()[:4]
        if len(words) > DIFFERENCES:  # the hash distinguishes labels with the same beginning
            words[DIFFERENCES:] = [f"and {len(words) - DIFFERENCES} more (#{mark})"]
        elif any(len(value) > LONGEST for _, value in differing):
            words.append(f"(#{mark})")
        labels[run] = " ".join([recipe, *words])
    return labels
