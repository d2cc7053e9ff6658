"""The agents' weights, from their numbers of rows."""

from __future__ import annotations

from collections.abc import Iterator

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.weights import explain_unweighted, fit_weights
from symphony_fl.training.choices import Choice
from symphony_fl.training.draft import Draft
from symphony_fl.training.facts import Facts
from symphony_fl.training.length import count_rows


def choose_weights(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Weigh the agents by the rows of a simulation, or by the numbers that the members have shared."""
    recipe = draft.recipe
    if facts.source.is_generated or facts.rows.has_tools or explain_unweighted(recipe):
        return
    sizes = facts.member_rows if facts.on_devices else count_rows(check_recipe(recipe))
    if sizes and (weights := fit_weights(sizes)):
        yield Choice("learner.weights", weights, "Work and weight follow the number of rows, within a cap.")
