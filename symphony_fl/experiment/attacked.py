"""Accuracy lost to Byzantine agents: each attacked point of `symphony frontier` against its silent twin.

The twin is the same run with attackers that send nothing. The loss therefore measures the harm of their
messages, not the smaller number of agents to learn from. Accuracy is that of honest agents on the skills that
honest agents train.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from symphony_fl.metrics.statistics import Estimate, estimate, paired
from symphony_fl.reports.tables import Table

ATTACK = "adversary.attack="
SILENT = "adversary.attack=silent"
_ATTACK_OPTIONS = ("adversary.attack.", "adversary.rounds=", "adversary.ahead=")


@dataclass(frozen=True)
class Loss:
    """The accuracy lost at one attacked point, over the seeds that it shares with its twin.

    ``reached`` is the twin's accuracy, and ``worst`` the largest loss of a seed.
    """

    point: str
    reached: Estimate
    lost: Estimate
    worst: float = 0.0


def silent_twin(point: str) -> str | None:
    """Rewrite a point (a recipe name with overrides) so that its attackers send nothing; None without an attack.

    A point whose attackers are already silent also gives None.
    """
    words = point.split()
    if SILENT in words or not any(word.startswith(ATTACK) for word in words):
        return None
    remaining = [word for word in words if not word.startswith(_ATTACK_OPTIONS)]
    return " ".join(SILENT if word.startswith(ATTACK) else word for word in remaining)


def with_twins(points: Sequence[str]) -> list[str]:
    """Insert before each attacked point its `silent_twin`, in which attackers send nothing, and remove duplicates."""
    names = [name for point in points for name in (silent_twin(point), point) if name is not None]
    return list(dict.fromkeys(names))


def losses(rows: Sequence[Mapping[str, Any]]) -> list[Loss]:
    """Compute each attacked point's loss of honest agents' accuracy against its `silent_twin`, paired by seed.

    Points that share no completed seed with their twin are omitted.
    """
    reached: dict[str, dict[int, float]] = {}
    for row in rows:
        if "accuracy_honest" in row:
            reached.setdefault(row["point"], {})[row["seed"]] = row["accuracy_honest"]
    results = []
    for point, values in reached.items():
        control = reached.get(silent_twin(point) or "", {})
        lost = paired(control, values)
        average = estimate(control.values())
        if lost is not None and average is not None:
            worst = max(control[seed] - values[seed] for seed in control.keys() & values.keys())
            results.append(Loss(point, average, lost, worst))
    return results


def loss_table(found: Sequence[Loss]) -> str:
    """Format the losses as a Markdown table, in points of accuracy."""
    head = ("recipe and overrides", "seeds", "attackers silent", "points lost (95 %)", "worst seed")
    rows = tuple(
        (
            f"`{item.point}`",
            str(item.lost.n),
            f"{item.reached.mean:.3f}",
            _format_points(item.lost),
            f"{100 * item.worst:.1f}",
        )
        for item in found
    )
    return Table("losses", "", head, rows).markdown()


def _format_points(lost: Estimate) -> str:
    """Format an accuracy estimate in percentage points, as mean ± half width."""
    half = "" if lost.half is None else f" ± {100 * lost.half:.1f}"
    return f"{100 * lost.mean:.1f}{half}"
