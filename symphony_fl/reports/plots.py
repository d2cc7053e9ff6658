"""Plots of a run's history."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.text import Text

from symphony_fl.config.options import Recipe
from symphony_fl.metrics.affinity import affinity
from symphony_fl.metrics.capabilities import capability_vectors, network_figures, skill_scores
from symphony_fl.metrics.history import History
from symphony_fl.metrics.validation import read_validation_curve
from symphony_fl.reports.drawing import (
    ACCURACY,
    INK,
    cell_labels,
    frame_cells,
    grid_of,
    heat_map,
    legend,
    mean_band,
    new_figure,
    save,
    signed_map,
    skill_panels,
    whole_rounds,
    zoom,
)

NAMED = 8
"""The maximum number of agents drawn as individual lines; larger runs show only the mean and the band."""
FEW = 12
"""Points of a line that are all marked."""

Draw = Callable[[History, Axes], None]


def plot_run(history: History, folder: Path, recipe: Recipe) -> list[Path]:
    """Write `run_figures` as PNG and SVG files, and return the PNG paths."""
    plotters = run_figures(history, recipe)
    folder.mkdir(parents=True, exist_ok=True)
    return [save(draw, folder / f"{name}.png") for name, draw in plotters.items()]


def run_figures(history: History, recipe: Recipe) -> Mapping[str, Callable[[], Figure]]:
    """Return plotters for accuracy by round and by bytes, reward, drift, skills, expertise and diversity.

    Raises
    ------
    ValueError
        No agent was evaluated, or one not on all skills.
    """
    if not history.rounds("evaluate"):
        raise ValueError(f"{history.path}: contains no evaluations; at least one is required")
    plots: dict[str, tuple[str, Draw]] = {
        "accuracy_by_round": ("Held-out accuracy", _plot_accuracy_by_round),
        "accuracy_by_bytes": ("Accuracy vs. communication", _plot_accuracy_by_bytes),
        "reward": ("Training loss" if _has_only_targets(history) else "Training reward", _plot_reward),
        "drift": ("Parameter drift between agents", _plot_drift),
        "skills": (
            "Final held-out accuracy (outlined: an agent's own skills)",
            partial(_plot_skills, recipe=recipe),
        ),
        "expertise": (
            "Final accuracy relative to the mean over agents\n(outlined: an agent's own skills; *: "
            "significant at 95 %)",
            partial(_plot_expertise, recipe=recipe),
        ),
        "diversity": ("Agent diversity", partial(_plot_diversity, skills=recipe.tasks.skills)),
    }
    plotters = {name: partial(_build_figure, history, *plot) for name, plot in plots.items()}
    return {name: partial(label_scores, draw, recipe) for name, draw in plotters.items()}


def plot_learning_curves(history: History, recipe: Recipe) -> Figure:
    """Plot the score or reward by round, with the supervised loss and the KL divergence if the run had them."""
    curve = read_validation_curve(history)
    name = "score" if recipe.has_answers else "reward"

    def read_curve(metric: str) -> dict[int, float]:
        """Return a validation metric by round, for the rounds that have it."""
        return {round: point[metric] for round, point in curve.items() if metric in point}

    panels = {
        name: {
            "training": history.mean("train", "reward/local"),
            "validation": read_curve(name),
            "held-out": history.mean(
                "evaluate", "accuracy/mean" if recipe.has_answers else "reward/held_out"
            ),
        },
        "loss per answer token": {
            "training": history.mean("train", "supervised/loss"),
            "validation": read_curve("loss"),
            "held-out": history.mean("evaluate", "loss/held_out"),
        },
        "KL divergence per token": {"training": history.mean("train", "kl") if recipe.learner.kl else {}},
    }
    panels = {title: lines for title, lines in panels.items() if title == name or lines["training"]}
    figure = new_figure(9.5, 3.9)
    for axes, (title, lines) in zip(
        figure.subplots(1, len(panels), squeeze=False)[0], panels.items(), strict=True
    ):
        for (label, points), style, color in zip(
            lines.items(), ("-", ".-", "o"), ("C0", "C1", INK), strict=False
        ):
            if points:
                axes.plot(list(points), list(points.values()), style, color=color, label=label)
        axes.set_title(title[0].upper() + title[1:])
        whole_rounds(axes)
    legend(figure, 3)
    return figure


def label_scores(draw: Callable[[], Figure], recipe: Recipe) -> Figure:
    """Call `draw`, and replace "accuracy" with "scaled reward" in its texts if the recipe has no gold answers.

    Such a run stores scaled rewards under the accuracy keys.
    """
    figure = draw()
    for text in () if recipe.has_answers else figure.findobj(Text):
        text.set_text(
            text.get_text().replace("accuracy", "scaled reward").replace("Accuracy", "Scaled reward")
        )
    return figure


def overview(history: History) -> Figure:
    """Plot accuracy by round and by bytes, side by side."""
    figure = new_figure(11, 4.4)
    left, right = figure.subplots(1, 2)
    _plot_accuracy_by_round(history, left)
    left.set_title("Held-out accuracy")
    _plot_accuracy_by_bytes(history, right)
    right.set_title("Accuracy vs. communication")
    return figure


def _build_figure(history: History, title: str, draw: Draw) -> Figure:
    """Return a titled figure on whose axes `draw(history, axes)` has plotted, with a legend if it set any labels."""
    figure = new_figure(7.5, 4.8)
    axes = figure.add_subplot()
    axes.set_title(title)
    draw(history, axes)
    num_labels = len(axes.get_legend_handles_labels()[1])
    if num_labels:
        legend(figure, num_labels if num_labels <= 5 else -(-num_labels // 2))
    return figure


def skills_by_round(history: History, skills: Sequence[str]) -> Figure:
    """Plot each skill's held-out accuracy in its own panel, on a shared scale."""
    tall, wide = grid_of(len(skills), 5)
    figure = new_figure(max(4.0, 2.0 * wide), 1.9 * tall + 0.7)
    skill_panels(
        figure,
        skills,
        5,
        lambda axes, skill: _plot_band(history, axes, "evaluate", f"accuracy/{skill}"),
        "accuracy",
    )
    legend(figure, 2)
    return figure


def _plot_lines(history: History, axes: Axes, kind: str, metric: str) -> None:
    """Plot a metric's mean over agents, a band from lowest to highest, and for up to `NAMED` agents a line each."""
    per_agent: dict[int, dict[int, float]] = {}
    for event in history.events(kind):
        if metric in event.metrics:
            per_agent.setdefault(event.agent, {})[event.round] = event.metrics[metric]
    if len(per_agent) <= NAMED:
        for agent, points in sorted(per_agent.items()):
            axes.plot(*zip(*points.items(), strict=True), linewidth=1.1, label=f"agent {agent}")
    _plot_band(history, axes, kind, metric)
    whole_rounds(axes)


def _plot_band(history: History, axes: Axes, kind: str, metric: str) -> None:
    """Plot the mean over agents and a band from the lowest to the highest."""
    by_round: dict[int, list[float]] = defaultdict(list)
    for event in history.events(kind):
        if metric in event.metrics:
            by_round[event.round].append(event.metrics[metric])
    points = [
        (float(step), min(values), sum(values) / len(values), max(values))
        for step, values in sorted(by_round.items())
    ]
    if points:
        marker = "." if len(points) <= FEW else None
        mean_band(axes, points, "mean", INK, marker=marker, band="lowest to highest agent")


def _show_notice(axes: Axes, words: str) -> None:
    """Replace an empty plot with an explanation."""
    axes.set_axis_off()
    axes.text(0.5, 0.5, words, ha="center", transform=axes.transAxes)


def _list_values(history: History, kind: str, metric: str) -> list[float]:
    """Return all values of `metric` in the events of `kind`, such as "train", over all agents and rounds."""
    return [event.metrics[metric] for event in history.events(kind) if metric in event.metrics]


def _plot_accuracy_by_round(history: History, axes: Axes) -> None:
    """Plot the held-out accuracy on all skills: the mean and range over agents, and a line each if they are few."""
    _plot_lines(history, axes, "evaluate", "accuracy/mean")
    axes.set(ylabel="held-out accuracy, all skills")
    zoom(axes, _list_values(history, "evaluate", "accuracy/mean"))


def _plot_accuracy_by_bytes(history: History, axes: Axes) -> None:
    """Plot each agent's held-out accuracy against its cumulative kilobytes sent, or a notice if nothing was sent."""
    if not any(history.total("bytes/sent").values()):
        _show_notice(axes, "no agent sent anything")
        return
    for event_agent in sorted({event.agent for event in history.events("evaluate")}):
        events = [event for event in history.events("evaluate") if event.agent == event_agent]
        sent = [history.total("bytes/sent", event.round).get(event_agent, 0.0) / 1000 for event in events]
        accuracy = [event.metrics["accuracy/mean"] for event in events]
        axes.plot(sent, accuracy, marker=".", label=f"agent {event_agent}")
    axes.set(xlabel="kB sent by the agent", ylabel="held-out accuracy, all skills")
    zoom(axes, _list_values(history, "evaluate", "accuracy/mean"))


def _has_only_targets(history: History) -> bool:
    return bool(history.mean("train", "supervised/loss")) and not history.mean("train", "reward/local")


def _plot_reward(history: History, axes: Axes) -> None:
    """Plot the agents' training reward by round, and the mean held-out reward if it was measured.

    A run without sampling has its loss instead.
    """
    if _has_only_targets(history):
        _plot_lines(history, axes, "train", "supervised/loss")
        axes.set(ylabel="loss per answer token")
        return
    _plot_lines(history, axes, "train", "reward/local")
    axes.set(ylabel="mean reward of the round's rollouts")
    held_out = history.mean("evaluate", "reward/held_out")
    if held_out:
        axes.plot(list(held_out), list(held_out.values()), "o--", color=INK, label="held-out, greedy")
        axes.set(ylabel="mean reward")
    zoom(axes, [*_list_values(history, "train", "reward/local"), *held_out.values()])


def _plot_drift(history: History, axes: Axes) -> None:
    """Plot each agent's distance to its neighbours relative to the distance moved, or a notice if not measured."""
    kind = "train" if history.mean("train", "drift") else "evaluate"
    if not history.mean(kind, "drift"):
        _show_notice(axes, "not measured: no agent received another's adapter")
        return
    _plot_lines(history, axes, kind, "drift")
    axes.set(ylabel="distance to neighbours / distance moved")


def _plot_skills(history: History, axes: Axes, recipe: Recipe) -> None:
    """Plot final accuracy, agents x skills."""
    skills = recipe.tasks.skills
    agents, scores_NS = skill_scores(history, history.rounds("evaluate")[-1], skills)
    image = heat_map(axes, scores_NS, (0, 1), ACCURACY, ".2f", size=9)
    axes.figure.colorbar(image, ax=axes, label="accuracy")
    cell_labels(axes, [f"agent {agent}" for agent in agents], skills)
    frame_cells(axes, _list_own_cells(recipe, agents))


def _plot_expertise(history: History, axes: Axes, recipe: Recipe) -> None:
    """Plot final affinity (accuracy minus the mean over agents), agents x skills, marking significant cells."""
    skills = recipe.tasks.skills
    held_out = recipe.tasks.held_out
    last = history.rounds("evaluate")[-1]
    agents, scores_NS = skill_scores(history, last, skills)
    affinity_NS = affinity(scores_NS)
    vectors = capability_vectors(history, last, skills, held_out)
    fewest = min(capability.attempts for vector in vectors.values() for capability in vector.values())
    # Where all agents are alike, differences below one task must not be painted as large ones.
    limit = max(float(np.abs(affinity_NS).max()), 1 / fewest)
    image = signed_map(axes, affinity_NS, limit, "+.2f", size=9)
    axes.figure.colorbar(image, ax=axes, label="accuracy - mean over agents")
    cell_labels(axes, [f"agent {agent}" for agent in agents], skills)
    frame_cells(axes, _list_own_cells(recipe, agents))
    mean_S = scores_NS.mean(axis=0)
    significant = {
        (row, column)
        for row, agent in enumerate(agents)
        for column, skill in enumerate(skills)
        if not vectors[agent][skill].low <= mean_S[column] <= vectors[agent][skill].high
    }
    for row, column in sorted(significant):
        axes.text(column + 0.42, row - 0.2, "*", ha="right", va="center", fontsize=9, color="black")
    if not affinity_NS.any():
        words = "all agents have the same accuracy on every skill"
        box = {"facecolor": "white", "edgecolor": "none"}
        axes.text(0.5, 0.5, words, ha="center", color="black", transform=axes.transAxes, bbox=box)


def _plot_diversity(history: History, axes: Axes, skills: Sequence[str]) -> None:
    """Plot the diversity of the agents' profiles and their mean specialisation."""
    rounds = history.rounds("evaluate")
    metrics = [network_figures(skill_scores(history, step, skills)[1]) for step in rounds]
    labels = {
        "diversity": "diversity of profiles",
        "specialisation": "specialisation of an agent",
        "affinity/mean_abs": "mean distance from the agents' mean accuracy",
    }
    for name, label in labels.items():
        axes.plot(rounds, [row[name] for row in metrics], marker=".", label=label)
    whole_rounds(axes)
    axes.set(ylabel="0: identical; 1: maximum")
    axes.set_ylim(bottom=0)


def _list_own_cells(recipe: Recipe, agents: Sequence[int]) -> set[tuple[int, int]]:
    """Return the (row, column) cells of each agent's assigned skills. It may practise others as well."""
    column = recipe.tasks.skills.index
    return {(row, column(skill)) for row, agent in enumerate(agents) for skill in recipe.skills_of(agent)}
