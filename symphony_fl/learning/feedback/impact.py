"""What feedback changed (section 5.4.3, 4): agreement with its givers, by subject, before and after a run.

Measured on held-out pairs, which trained nothing. It is for the device's owner: who gave feedback, and on what, does
not leave the device.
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
    """Of one giver on one subject.

    Attributes
    ----------
    giver, role, domain : as of `records.Provenance`.
    pairs : how many were measured.
    before, after : share in which the preferred answer is the more probable one, by the adapter that the run began with
        and by the agent's.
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
    """By domain and giver, of the adapter that the policy carries, beside ``start``, float32 [P]."""
    groups: dict[tuple[str, str, str], list[Preference]] = defaultdict(list)
    for record in records:
        told = record.provenance
        pairs = comparisons(extract_content(record, skills))
        groups[told.domain, told.giver, told.role] += readable_contents(pairs, policy.base, form, 0)
    found = []
    for (domain, giver, role), pairs in sorted(groups.items()):
        if not pairs:
            continue
        after = agreement(policy, pairs, form)
        with policy.holding(start):
            before = agreement(policy, pairs, form)
        found.append(Impact(giver, role, domain, len(pairs), before, after))
    return found
