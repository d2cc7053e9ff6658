"""The effect of feedback (section 5.4.3, 4): preference accuracy per author and domain, before and after a run.

Accuracy is measured on held-out pairs. The results are for the device's owner: the authors and domains of
feedback never leave the device.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import numpy as np

from symphony_fl.learning.feedback.contents import Preference
from symphony_fl.learning.feedback.conversions import comparisons
from symphony_fl.learning.feedback.measures import agreement
from symphony_fl.learning.feedback.readable import readable_contents
from symphony_fl.learning.feedback.records import Record
from symphony_fl.learning.feedback.rendering import extract_content
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.task_form import TaskForm


@dataclass(frozen=True)
class Impact:
    """Preference accuracy on one author's feedback in one domain.

    Attributes
    ----------
    giver, role, domain : see `records.Provenance`.
    pairs : number of evaluated pairs.
    before, after : fraction of pairs whose chosen answer is more probable, under the run's initial adapter
        and the agent's current one.
    """

    giver: str
    role: str
    domain: str
    pairs: int
    before: float
    after: float


def impacts(
    policy: Policy, start: np.ndarray, records: Iterable[Record], form: TaskForm, skills: Sequence[str] = ()
) -> list[Impact]:
    """Measure preference accuracy under the initial adapter ``start`` (float32 [P]) and under the current one.

    Return one result per domain, author and role, in that sort order. Pairs that do not fit the model are skipped.
    """
    groups: dict[tuple[str, str, str], list[Preference]] = defaultdict(list)
    for record in records:
        provenance = record.provenance
        pairs = comparisons(extract_content(record, skills))
        groups[provenance.domain, provenance.giver, provenance.role] += readable_contents(
            pairs, policy.base, form, 0
        )
    results = []
    for (domain, giver, role), pairs in sorted(groups.items()):
        if not pairs:
            continue
        after = agreement(policy, pairs, form)
        with policy.holding(start):
            before = agreement(policy, pairs, form)
        results.append(Impact(giver, role, domain, len(pairs), before, after))
    return results
