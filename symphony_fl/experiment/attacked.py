"""What hostile agents cost the honest ones: every attacked point of `symphony frontier` beside its silent twin.

The twin is the same run in which the hostile agents send nothing. So the loss is what their messages do, and not that
there are fewer agents to learn from. Accuracy is that of honest agents on the skills that honest agents train.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from symphony_fl.metrics.statistics import Estimate, estimate, paired
from symphony_fl.reports.tables import Table

ATTACK, SILENT = "adversary.attack=", "adversary.attack=silent"
_OF_ATTACKS = ("adversary.attack.", "adversary.rounds=", "adversary.ahead=")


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
    """The same point with silent attackers; None where there is none to compare with."""
    words = point.split()
    if SILENT in words or not any(word.startswith(ATTACK) for word in words):
        return None
    kept = [word for word in words if not word.startswith(_OF_ATTACKS)]
    return " ".join(SILENT if word.startswith(ATTACK) else word for word in kept)


def with_twins(points: Sequence[str]) -> list[str]:
    """The points, each attacked one after its twin; none twice."""
    found = [name for point in points for name in (silent_twin(point), point) if name is not None]
    return list(dict.fromkeys(found))


def losses(rows: Sequence[Mapping[str, Any]]) -> list[Loss]:
    """Of every attacked point among completed rows, in their order."""
    reached: dict[str, dict[int, float]] = {}
    for row in rows:
        if "accuracy_honest" in row:
            reached.setdefault(row["point"], {})[row["seed"]] = row["accuracy_honest"]
    found = []
    for point, values in reached.items():
        calm = reached.get(silent_twin(point) or "", {})
        lost, average = paired(calm, values), estimate(calm.values())
        if lost is not None and average is not None:
            worst = max(calm[seed] - values[seed] for seed in calm.keys() & values.keys())
            found.append(Loss(point, average, lost, worst))
    return found


def loss_table(found: Sequence[Loss]) -> str:
    """Markdown, in points of accuracy."""
    head = ("recipe and overrides", "seeds", "attackers silent", "points lost (95 %)", "worst seed")
    rows = tuple(
        (
            f"`{item.point}`",
            str(item.lost.n),
            f"{item.reached.mean:.3f}",
            _points(item.lost),
            f"{100 * item.worst:.1f}",
        )
        for item in found
    )
    return Table("losses", "", head, rows).markdown()


def _points(lost: Estimate) -> str:
    half = "" if lost.half is None else f" ± {100 * lost.half:.1f}"
    return f"{100 * lost.mean:.1f}{half}"
