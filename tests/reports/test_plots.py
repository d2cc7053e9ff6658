"""Every plot is drawn from a real history file, and the heat maps match its values."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
from matplotlib.figure import Figure

from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import load_recipe
from symphony_fl.metrics.history import Event, History
from symphony_fl.reports.drawing import logarithmic
from symphony_fl.reports.plots import _plot_diversity, _plot_expertise, plot_run

SKILLS = ("sort", "add")
PNG = b"\x89PNG\r\n\x1a\n"


def recipe(held_out: int = 10) -> Recipe:
    """Agent 0 is dealt the skill `sort`, agent 1 `add`."""
    return load_recipe("given_tasks", ["agents=2", "tasks.skills=[sort,add]", f"tasks.held_out={held_out}"])


@pytest.fixture
def history(tmp_path: Path) -> History:
    """Agent 0 learns to sort, agent 1 to add; both try the other's skill, too. One accuracy is of no
    skill of the run."""
    history = History(tmp_path / "history.jsonl", write=True)
    for round, good, bad in ((0, 0.5, 0.5), (5, 1.0, 0.4)):
        for agent, (sort, add) in enumerate(((good, bad), (bad, good))):
            figures = {"accuracy/sort": sort, "accuracy/add": add, "accuracy/mean": (sort + add) / 2}
            history.add(Event("evaluate", round, agent, figures | {"accuracy/own": good}))
            history.add(
                Event("train", round, agent, {"reward/sort": 0.3, "reward/add": 0.3, "reward/local": 0.3})
            )
    return history


def test_all_plots_are_written(history: History, tmp_path: Path) -> None:
    found = plot_run(history, tmp_path / "plots", recipe())
    names = {path.stem for path in found}
    assert {"accuracy_by_round", "accuracy_by_bytes", "reward", "drift"} <= names
    assert {"skills", "expertise", "diversity"} <= names
    assert all(path.read_bytes().startswith(PNG) for path in found)
    assert all("<svg" in path.with_suffix(".svg").read_text() for path in found)


def test_a_run_without_an_evaluation_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="history.jsonl: contains no evaluations"):
        plot_run(History(tmp_path / "history.jsonl"), tmp_path / "plots", recipe())


@pytest.mark.parametrize(
    ("held_out", "certain"),
    [
        (4, set()),  # 0.7 lies in the intervals of 4 of 4 and of 1.6 of 4
        (500, {(0, 0), (0, 1), (1, 0), (1, 1)}),
    ],
)
def test_expertise_shows_affinity_and_marks_significant_cells(
    history: History, held_out: int, certain: set[tuple[int, int]]
) -> None:
    axes = Figure().add_subplot()
    _plot_expertise(history, axes, recipe(held_out))
    (image,) = axes.images
    shown = np.asarray(image.get_array())
    assert shown.tolist() == pytest.approx(np.array([[0.3, -0.3], [-0.3, 0.3]]))
    assert image.get_clim() == pytest.approx((-0.3, 0.3))
    frames = {(round(patch.get_y() + 0.46), round(patch.get_x() + 0.46)) for patch in axes.patches}
    places = [text.get_position() for text in axes.texts if text.get_text() == "*"]
    stars = {(round(row), round(column)) for column, row in places}
    assert frames == {(0, 0), (1, 1)}, "each agent has one skill of its own"
    assert stars == certain
    assert {text.get_text() for text in axes.texts} - {"*"} == {"+.30", "-.30"}


def test_identical_agents_have_identical_colours(history: History) -> None:
    for agent in (0, 1):
        history.add(Event("evaluate", 9, agent, {"accuracy/sort": 0.1, "accuracy/add": 0.7}))
    axes = Figure().add_subplot()
    _plot_expertise(history, axes, recipe(held_out=20))
    (image,) = axes.images
    assert not np.asarray(image.get_array()).any()
    assert image.get_clim() == (-0.05, 0.05)


def test_diversity_is_drawn_over_evaluated_rounds(history: History) -> None:
    axes = Figure().add_subplot()
    _plot_diversity(history, axes, SKILLS)
    lines = {line.get_label(): line for line in axes.lines}
    assert set(lines) == {
        "diversity of profiles",
        "specialisation of an agent",
        "mean distance from the agents' mean accuracy",
    }
    assert list(lines["diversity of profiles"].get_xdata()) == [0, 5]
    values = list(lines["diversity of profiles"].get_ydata())
    # Profiles (5/7, 2/7) and (2/7, 5/7): 1 - H, since their mean is uniform.
    assert values == pytest.approx([0.0, 1 + (5 * np.log2(5 / 7) + 2 * np.log2(2 / 7)) / 7])


def test_logarithmic_axes_have_labels_without_exponents() -> None:
    figure = Figure()
    axes = figure.add_subplot(xlim=(0.1, 1e6))
    logarithmic(axes, "kB")
    figure.draw_without_rendering()
    assert {"0.1", "1,000", "100,000"} <= {label.get_text() for label in axes.get_xticklabels()}
    assert not any(label.get_text() for label in axes.get_xticklabels(minor=True))
