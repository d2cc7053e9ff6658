"""An agent's privacy spending in all its runs, and its owner's limit, in `privacy.json` next to its key.

A step is stored before it reads a row. A killed or repeated round therefore counts, whether or not it was sent.
Only the process that holds the directory's lock writes the file.
"""

from __future__ import annotations

import os
from pathlib import Path

from pydantic import BaseModel, Field

from symphony_fl.learning.privacy.accounting import (
    DELTA,
    FREE,
    Cost,
    Steps,
    compute_total_epsilon,
)
from symphony_fl.storage.folders import read_file, write_json
from symphony_fl.storage.versions import FormatError, add_version, check_file_version

BUDGET_FILE = "privacy.json"


class Budget(BaseModel):
    """The owner's `limit` on epsilon at `DELTA` (0: none) for the column `unit`, and the spending by run."""

    limit: float = Field(ge=0, allow_inf_nan=False)
    unit: str
    runs: dict[str, list[Steps]]
    plans: dict[str, Cost] = {}  # absent in version 1

    @property
    def is_used(self) -> bool:
        """Whether anything was spent."""
        return bool(self.runs or self.plans)

    @property
    def required_unit(self) -> str | None:
        """The unit that every run must protect; None without a limit."""
        return self.unit if self.limit else None

    def compute_total(self) -> float:
        """Return the epsilon of all runs together."""
        steps = [one for history in self.runs.values() for one in history]
        return compute_total_epsilon(steps, self.plans.values())

    def compute_run_total(self, run: str, delta: float) -> float:
        """Return the epsilon of one run's plan and steps."""
        return compute_total_epsilon(self.runs.get(run, ()), [self.plans.get(run, FREE)], delta)

    def exceeds_limit(self) -> bool:
        """Return whether the spending is above the owner's limit."""
        return bool(self.limit) and self.compute_total() > self.limit

    def describe(self) -> str:
        """Return the spending and the limit in words; empty without either."""
        if not (self.limit or self.is_used):
            return ""
        limit = f" of {self.limit:g} per {self.unit or 'row'}" if self.limit else ""
        return f"epsilon {self.compute_total():.2f}{limit} spent, delta {DELTA:g}"


def read_budget(folder: Path) -> Budget:
    """Return the stored budget, or an unused one without a limit. Raises FormatError if it is unreadable."""
    if not os.path.lexists(path := folder / BUDGET_FILE):
        return Budget(limit=0.0, unit="", runs={})
    check_file_version(path)
    try:
        return Budget.model_validate_json(read_file(path))
    except OSError, ValueError:
        raise FormatError(
            f"{path}: is corrupt, so the privacy spending is unknown; restore it, or delete it to forget both "
            "the spending and the limit"
        ) from None


def write_budget(folder: Path, budget: Budget) -> None:
    """Store the budget atomically and durably."""
    write_json(folder / BUDGET_FILE, add_version(budget.model_dump(), BUDGET_FILE))


def charge_plan(folder: Path, run: str, cost: Cost) -> bool:
    """Store the cost of a plan before it is published and return True, unless it would exceed the owner's limit."""
    budget = read_budget(folder)
    if run in budget.plans:  # a cancelled run of this name has published another plan
        budget.plans[f"{run} ({len(budget.plans)})"] = budget.plans[run]
    budget.plans[run] = cost
    if budget.exceeds_limit():
        return False
    write_budget(folder, budget)
    return True


def charge_step(
    folder: Path, run: str, noise: float, rate: float, epsilon: float, delta: float, plan: Cost = FREE
) -> bool:
    """Store one more step of a run and return True, unless it would exceed the run's `epsilon` or the owner's limit.

    The run's `plan` counts once. Every agent pays for it, since none can tell whose rows it has read.
    """
    budget = read_budget(folder)
    if plan.epsilon:
        budget.plans.setdefault(run, plan)
    history = budget.runs.setdefault(run, [])
    earlier = history.pop().steps if history and history[-1][:2] == (noise, rate) else 0
    history.append(Steps(noise, rate, earlier + 1))
    if budget.compute_run_total(run, delta) > epsilon or budget.exceeds_limit():
        return False
    write_budget(folder, budget)
    return True
