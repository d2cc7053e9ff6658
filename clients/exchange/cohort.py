"""An agent's knowledge of which peers can merge its updates.

A cohort's shared state averages over the agents to which the recipe assigns its model, so that its members need no
further agreement. A device may take another model than its turn's. Each sender makes up for that by scaling its change.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

import numpy as np

from symphony_fl.build.components import list_cohort
from symphony_fl.config.options import Recipe

ARRAY = "cohort"


class Cohort:
    """The agents with this agent's model and rank: as `planned` by the recipe, and the `members` by their updates."""

    def __init__(self, recipe: Recipe, agent: int, arrays: Mapping[str, np.ndarray]) -> None:
        self.planned = set(list_cohort(recipe, agent, recipe.capacity))
        self.members: set[int] = set(arrays[ARRAY].tolist()) if ARRAY in arrays else self.planned | {agent}

    def observe(self, author: int, *, is_foreign: bool) -> None:
        """Note whether an author's verified update was for another model or rank."""
        (self.members.discard if is_foreign else self.members.add)(author)

    def count_planned(self, agents: Collection[int]) -> int:
        """Return the divisor of the cohort's updates in a round with these agents."""
        return max(1, len(self.planned.intersection(agents)))

    def compute_scale(self, agents: Collection[int]) -> float:
        """Return the factor on a round's change with which the shared state moves by the members' mean."""
        return self.count_planned(agents) / max(1, len(self.members.intersection(agents)))

    def arrays(self) -> dict[str, np.ndarray]:
        """Return the state to persist."""
        return {ARRAY: np.array(sorted(self.members), np.int64)}
