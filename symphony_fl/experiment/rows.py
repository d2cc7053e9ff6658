"""The metrics of a finished run as one JSON row, computed from its folder alone and without wall-clock times.

    scalars     name -> number, or None if it does not apply to the run
    curves      name -> [[x, y], ...] over samples of the whole network ("accuracy/bytes": over kB sent per agent;
                "accuracy/seconds/<link>": over simulated seconds)
    agents      agent -> its own "accuracy" and "reward" curves
    matrices    similarity of the agents' last updates and of their total changes [N, N]; affinity [N, S]
    levels      difficulty -> accuracy, for trained and harder levels

Formulas: `metrics/paper_metrics.py`, `metrics/affinity.py`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
from safetensors.numpy import load_file

from symphony_fl.build.centralized import TRAINER, is_centralized
from symphony_fl.build.components import held_out_tasks, recipe_rule, recipe_topology
from symphony_fl.build.generalization import harder_tasks
from symphony_fl.config.options import Recipe
from symphony_fl.experiment.paradigms import Planned, network_samples
from symphony_fl.experiment.timing import timed_curves
from symphony_fl.metrics.affinity import affinity
from symphony_fl.metrics.capabilities import network_figures, skill_scores
from symphony_fl.metrics.history import Event, History
from symphony_fl.metrics.paper_metrics import (
    accuracy_by_level,
    completion,
    cosine_matrix,
    gain_per_kilobyte,
    mean_off_diagonal,
    over_samples,
    samples_to_share,
    worst_drop,
)

Row = dict[str, Any]
CONVERGED = 0.95
"""The fraction of the final gain at which a run counts as converged."""
WINDOW = 1 / 15
"""The fraction of a run's samples (a round of `given_tasks`) over which the first and last reward are averaged."""


def run_row(planned: Planned, folder: Path) -> Row:
    """Compute the metrics of the completed run in `folder` as a JSON-ready dict of scalars, curves and matrices.

    Raises
    ------
    ValueError
        No agent was evaluated.
    """
    history = History(folder / "history.jsonl")
    recipe = planned.recipe
    if not history.rounds("evaluate"):
        raise ValueError(f"{history.path}: contains no evaluations; at least one is required")
    curves = _compute_curves(history, recipe)
    matrices, similar = _compute_similarities(history, folder, recipe)
    curves |= similar | timed_curves(history, recipe)
    agents, scores_NS = skill_scores(history, history.rounds("evaluate")[-1], recipe.tasks.skills)
    matrices["affinity"] = affinity(scores_NS).tolist()
    scalars = _compute_accuracies(history) | network_figures(scores_NS)
    scalars |= _compute_traffic_metrics(history, recipe, curves) | _compute_interaction_metrics(
        history, recipe
    )
    scalars |= {
        "smoothness": _mean([y for _, y in curves["smoothness"]]),
        "similarity/updates": _get_last_value(curves["similarity/updates"]),
        "similarity/movements": _get_last_value(curves["similarity/movements"]),
        "drift": _get_last_value(curves["drift"]),
        "staleness": _mean([y for _, y in curves["staleness"]]),
        "converged": samples_to_share(curves["accuracy"], CONVERGED),
        "worst_drop": worst_drop(curves["accuracy"]),
    }
    return {
        "paradigm": planned.paradigm,
        "seed": planned.seed,
        "digest": recipe.digest,
        "evaluated": agents,
        "skills": list(recipe.tasks.skills),
        "scalars": scalars,
        "curves": curves,
        "agents": _compute_agent_traces(history, recipe),
        "matrices": matrices,
        "levels": _compute_level_accuracies(history, recipe),
    }


def _list_final_evaluations(history: History) -> list[Event]:
    """Return the agents' evaluation events of the last round that has any."""
    last = history.rounds("evaluate")[-1]
    return [event for event in history.events("evaluate") if event.round == last]


def _compute_accuracies(history: History) -> dict[str, float | None]:
    """Return the mean accuracies over agents at the first and the last evaluation, and the lowest final one.

    They cover all skills (`mean`), an agent's `own` skills, `unseen` skills and `harder` levels; None if unreported.
    """
    rounds = history.rounds("evaluate")
    scalars: dict[str, float | None] = {}
    for name in ("mean", "own", "unseen", "harder"):
        values = history.mean("evaluate", f"accuracy/{name}")
        scalars[f"accuracy/{name}"] = values.get(rounds[-1])
        scalars[f"accuracy/{name}/before"] = values.get(rounds[0])
    scalars["accuracy/lowest"] = min(
        event.metrics["accuracy/mean"] for event in _list_final_evaluations(history)
    )
    return scalars


def _compute_curves(history: History, recipe: Recipe) -> dict[str, Any]:
    """Return accuracy, reward, drift, smoothness and staleness over samples, and accuracy over kB sent per agent."""
    per_round = network_samples(recipe)
    accuracy = history.mean("evaluate", "accuracy/mean")
    drift = history.mean("train", "drift") or history.mean("evaluate", "drift")
    sent = {
        round_number: sum(history.total("bytes/sent", round_number).values()) for round_number in accuracy
    }
    return {
        "accuracy": over_samples(accuracy, per_round),
        "accuracy/bytes": [
            (sent[round_number] / recipe.agents / 1000, accuracy[round_number]) for round_number in accuracy
        ],
        "reward": over_samples(history.mean("train", "reward/local"), per_round),
        "drift": over_samples(drift, per_round),
        "smoothness": over_samples(history.mean("train", "smoothness"), per_round),
        "staleness": over_samples(_compute_staleness(history), per_round),
    }


def _compute_traffic_metrics(
    history: History, recipe: Recipe, curves: dict[str, Any]
) -> dict[str, float | None]:
    """Return traffic in kB, and the accuracy and reward gains per kB of parameter traffic.

    Parameter traffic is everything that agents send. In centralized runs it is the workers' downloads, since
    they send rollouts, and under FedAvg it includes the downloads. The reward gain compares the first and the
    last samples, equally many in all paradigms.
    """
    sent = history.total("bytes/sent")
    received = history.total("bytes/received")
    parameters = sum(sent.values())
    if is_centralized(recipe):
        parameters = sum(size for agent, size in received.items() if agent != TRAINER)
    elif recipe.strategy.name == "fedavg":
        parameters += sum(received.values())
    each = parameters / recipe.agents
    accuracy = curves["accuracy"]
    first, last = _average_ends(curves["reward"])
    return {
        "kilobytes/sent": sum(sent.values()) / recipe.agents / 1000,
        "kilobytes/received": sum(received.values()) / recipe.agents / 1000,
        "kilobytes/parameters": parameters / 1000,
        "accuracy/per_kilobyte": gain_per_kilobyte(accuracy[0][1], accuracy[-1][1], each),
        "reward/per_kilobyte": None
        if first is None or last is None
        else gain_per_kilobyte(first, last, each),
        "reward/first": first,
        "reward/last": last,
    }


def _average_ends(curve: Sequence[tuple[float, float]]) -> tuple[float | None, float | None]:
    """Average the first and the last `WINDOW` of a curve over samples, each with at least one point."""
    if not curve:
        return None, None
    window = max(WINDOW * curve[-1][0], curve[0][0])
    return (
        _mean([y for x, y in curve if x <= window]),
        _mean([y for x, y in curve if x > curve[-1][0] - window]),
    )


def _compute_interaction_metrics(history: History, recipe: Recipe) -> dict[str, float | None]:
    """Return the fractions of planned rounds completed, of addressed updates merged, and of messages rejected.

    An update is addressed to all agents if the rule forwards updates, and otherwise to that round's
    neighbours. In centralized runs, the fraction of assigned rollouts that were used takes the place of
    merged updates.
    """
    centralized = is_centralized(recipe)
    done: dict[int, set[int]] = defaultdict(set)
    for event in history.events("train"):
        if not centralized or event.agent == TRAINER:
            done[event.agent].add(event.own or event.round)
    trainers = 1 if centralized else recipe.agents
    rounds = sum(map(len, done.values()))
    scalars: dict[str, float | None] = {"completion/rounds": completion(rounds, recipe.rounds * trainers)}
    if centralized:
        missing = _mean(list(history.mean("train", "rollouts/missing").values()))
        scalars["completion/updates"] = None if missing is None else 1 - missing
        scalars["refused"] = _mean(list(history.mean("train", "rollouts/refused").values()))
        return scalars
    reports = _list_unique_reports(history)
    merged = sum(event.metrics.get("merged", 0.0) for event in reports)
    duplicates = sum(event.metrics.get("duplicates", 0.0) for event in reports)
    rejected = sum(
        value
        for event in (
            *reports,
            *history.events("bytes"),
        )  # the server's own counts are recorded with the bytes
        for name, value in event.metrics.items()
        if name.startswith("refused/")
    )
    arrived = merged + duplicates + rejected
    scalars["refused"] = rejected / arrived if arrived else None
    scalars["completion/updates"] = completion(merged, _count_deliveries(recipe, done)) if merged else None
    return scalars


def _list_unique_reports(history: History) -> list[Event]:
    """Return the agents' reports without duplicates. In asynchronous runs, one evaluation can cover two rounds."""
    unique: dict[tuple[str, int, float], Event] = {}
    for kind in ("train", "evaluate"):
        for event in history.events(kind):
            timestamp = event.metrics.get("clock", float(event.round))
            unique.setdefault((kind, event.agent, timestamp), event)
    return list(unique.values())


def _compute_staleness(history: History) -> dict[int, float]:
    """Return the mean staleness by round, over both training and evaluation reports, since both merge updates."""
    values: dict[int, list[float]] = defaultdict(list)
    for event in _list_unique_reports(history):
        if "staleness" in event.metrics:
            values[event.round].append(event.metrics["staleness"])
    return {round_number: sum(samples) / len(samples) for round_number, samples in sorted(values.items())}


def _count_deliveries(recipe: Recipe, done: Mapping[int, set[int]]) -> int:
    """Count the (update, recipient) pairs produced by the rounds that each agent completed."""
    topology = recipe_topology(recipe)
    forwards = recipe_rule(recipe, size=1, agent=0).forwards
    return sum(
        recipe.agents - 1 if forwards else len(topology.neighbours(agent, round_number))
        for agent, rounds in done.items()
        for round_number in rounds
    )


def _compute_similarities(
    history: History, folder: Path, recipe: Recipe
) -> tuple[dict[str, Any], dict[str, list[tuple[float, float]]]]:
    """Return the last similarity matrices and the curves of mean pairwise similarity, from the agents' traces."""
    matrices: dict[str, Any] = {}
    curves: dict[str, list[tuple[float, float]]] = {"similarity/updates": [], "similarity/movements": []}
    for round_number in history.rounds("evaluate"):
        files = sorted(folder.glob(f"agents/*/trace/evaluated-{round_number:05}.safetensors"))
        if len(files) < 2:  # no other agent to compare with
            continue
        traces = [load_file(file) for file in files]
        for name, key in (("update", "similarity/updates"), ("movement", "similarity/movements")):
            matrix_NN = cosine_matrix(np.stack([arrays[name] for arrays in traces]))
            mean = mean_off_diagonal(matrix_NN)
            if mean is not None:
                curves[key].append((round_number * network_samples(recipe), mean))
                matrices[key] = np.nan_to_num(matrix_NN).tolist()
    return matrices, curves


def _compute_agent_traces(
    history: History, recipe: Recipe
) -> dict[str, dict[str, list[tuple[float, float]]]]:
    """Return each agent's accuracy and reward over the network's samples, using a round's last report."""
    by_agent: dict[str, dict[str, dict[float, float]]] = defaultdict(lambda: {"accuracy": {}, "reward": {}})
    for kind, metric, name in (
        ("evaluate", "accuracy/mean", "accuracy"),
        ("train", "reward/local", "reward"),
    ):
        for event in history.events(kind):
            if metric in event.metrics:
                samples = float(event.round * network_samples(recipe))
                by_agent[str(event.agent)][name][samples] = event.metrics[metric]
    return {
        agent: {name: list(points.items()) for name, points in curves.items()}
        for agent, curves in sorted(by_agent.items())
    }


def _compute_level_accuracies(history: History, recipe: Recipe) -> dict[str, dict[str, float]]:
    """Return the final accuracy by difficulty, for trained and harder levels."""
    final = _list_final_evaluations(history)
    trained = accuracy_by_level(held_out_tasks(recipe), [event.solved for event in final])
    beyond: dict[str, float] = {}
    for level in sorted({task.difficulty for task in harder_tasks(recipe)}):
        name = f"accuracy_level/{level}"
        values = [event.metrics[name] for event in final if name in event.metrics]
        if values:
            beyond[str(level)] = sum(values) / len(values)
    return {"trained": {str(level): value for level, value in trained.items()}, "beyond": beyond}


def _mean(values: list[float]) -> float | None:
    return sum(values) / len(values) if values else None


def _get_last_value(curve: Any) -> float | None:
    """Return the y of the last of a curve's (x, y) points, or None if it is empty."""
    return curve[-1][1] if curve else None
