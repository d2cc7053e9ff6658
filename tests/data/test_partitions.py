"""Partitions are disjoint, complete and reproducible."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import numpy as np
import pytest

from symphony_fl.data.partitions import MAX_CLASSES, partition_rows
from symphony_fl.data.tables import DataError
from symphony_fl.reports.partition import draw_partition, plot_partition

LABELS = sorted("abcdefg" * 100)


def count_labels(method: str, agents: int = 4, **options) -> list[Counter]:
    return [
        Counter(LABELS[row] for row in part) for part in partition_rows(LABELS, agents, method, **options)
    ]


@pytest.mark.parametrize("method", ["iid", "dirichlet", "column"])
@pytest.mark.parametrize("agents", [1, 3, 7])
def test_every_row_goes_to_one_agent(method: str, agents: int) -> None:
    parts = partition_rows(LABELS, agents, method, seed=3)
    assert len(parts) == agents and all(map(len, parts))
    assert sorted(np.concatenate(parts)) == list(range(len(LABELS)))
    assert all(map(np.array_equal, parts, partition_rows(LABELS, agents, method, seed=3), strict=True))


def test_iid_shuffles_a_sorted_file() -> None:
    assert all(len(counts) == 7 and counts.total() == 175 for counts in count_labels("iid"))
    assert count_labels("iid", seed=1) != count_labels("iid", seed=2)


def test_concentration_sets_the_skew() -> None:
    assert max(max(counts.values()) for counts in count_labels("dirichlet", concentration=0.1)) > 90
    assert max(max(counts.values()) for counts in count_labels("dirichlet", concentration=1000)) < 30


def test_a_column_value_stays_with_one_agent() -> None:
    assert [sorted(counts.values()) for counts in count_labels("column")] == [[100, 100]] * 3 + [[100]]
    assert count_labels("column", 7) == [{label: 100} for label in "abcdefg"]


@pytest.mark.parametrize(
    ("values", "method", "message"),
    [
        (["a"], "iid", "1 rows among 8 agents"),
        (LABELS, "column", "got 7; use fewer agents"),
        (["a"] * 8, "dirichlet", "raise `concentration`"),
        (list(map(str, range(MAX_CLASSES + 1))), "dirichlet", "set `partition_by`"),
    ],
)
def test_impossible_partitions_name_the_fix(values, method, message) -> None:
    with pytest.raises(DataError, match=message):
        partition_rows(values, 8, method, concentration=0.01)


def test_the_plot_shows_every_row(tmp_path: Path) -> None:
    counts = [{f"_label ${index}$": 2 for index in range(30)}, {"": 5}]
    figure = draw_partition(counts, "title")
    assert [sum(bars[agent].get_width() for bars in figure.axes[0].containers) for agent in (0, 1)] == [60, 5]
    assert len(figure.legends[0].texts) == 21
    assert plot_partition(counts, "title", tmp_path / "plots/a.png").read_bytes().startswith(b"\x89PNG")
