"""Comparison of two readings of a request by the expressions that they compute."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from symphony_fl.requests.task_graph import Part


def results_of(steps: Iterable[tuple[str, Sequence[Part]]]) -> Counter[str]:
    """What the results of steps are made of, for all that no other step uses: what two readings have in common.

    steps : of each its skill, and what that is applied to.
    """
    told = list(steps)
    made: list[str] = []
    used = {part for _, values in told for part in values if isinstance(part, int)}
    for skill, values in told:
        arguments = [made[part] if isinstance(part, int) else part for part in values]
        if skill == "add" or (skill == "subtract" and not used.intersection(values)):
            arguments.sort()  # of two numbers, the smaller is taken from the larger
        made.append(f"{skill}({', '.join(arguments)})")
    return Counter(one for number, one in enumerate(made) if number not in used)
