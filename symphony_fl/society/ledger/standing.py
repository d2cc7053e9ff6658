"""Standing: an agent's reputation on a topic, from the viewpoint of one reader of ledgers (section 5.2, (1)).

Standing is the lower end of Wilson's 95 % interval for the mean of all counted outcomes, so it lies in [0, 1], and
little evidence gives little standing. Each reader computes it from logs that it has audited, and never stores it.

1. The reader's own observations of an agent count in full.
2. Another agent's observations count only if the reader has seen that agent succeed on the same topic. Over all
   subjects together, they count for at most as many outcomes as that agent has successes with the reader.
3. Self-reports, and reports by agents that the reader has not observed, do not count.

Any number of unobserved agents therefore cannot raise each other's standing. An observed agent can lend others,
including identities that it created, at most as much evidence as it has itself, regardless of their number. No rule
without a reader's viewpoint can resist such attacks (Cheng and Friedman, "Sybilproof reputation mechanisms", 2005).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from symphony_fl.identity.endorsements import wilson_interval


@dataclass(frozen=True)
class Outcomes:
    """The sum of outcomes in [0, 1] and the number of attempts, which may be fractional."""

    successes: float
    count: float

    def plus(self, other: Outcomes, share: float = 1.0) -> Outcomes:
        """Return these outcomes plus a `share` of `other`."""
        return Outcomes(self.successes + share * other.successes, self.count + share * other.count)


@dataclass(frozen=True)
class Evidence:
    """The outcomes that `checker` observed for `subject` on `topic`, such as a skill."""

    checker: str
    subject: str
    topic: str
    outcomes: Outcomes


NOTHING = Outcomes(0.0, 0.0)


def counted(evidence: Iterable[Evidence], readers: Collection[str]) -> Mapping[tuple[str, str], Outcomes]:
    """Total the evidence by (subject, topic), as seen by the trusted observers `readers`.

    Their own observations count in full. Another observer's reports on a topic are scaled down to total at most as many
    outcomes as it has successes on that topic with `readers`, and its self-reports are ignored.
    """
    direct: dict[tuple[str, str], Outcomes] = defaultdict(lambda: NOTHING)
    hearsay: dict[tuple[str, str], list[Evidence]] = defaultdict(list)  # by checker and topic
    for item in evidence:
        if item.checker in readers:
            direct[item.subject, item.topic] = direct[item.subject, item.topic].plus(item.outcomes)
        elif item.checker != item.subject:
            hearsay[item.checker, item.topic].append(item)
    totals = defaultdict(lambda: NOTHING, direct)
    for (checker, topic), reports in hearsay.items():
        credit = direct[checker, topic].successes if (checker, topic) in direct else 0.0
        total = sum(item.outcomes.count for item in reports)
        if not credit or not total:
            continue
        for item in reports:
            key = item.subject, topic
            totals[key] = totals[key].plus(item.outcomes, min(1.0, credit / total))
    return dict(totals)


def standing(outcomes: Outcomes) -> float:
    """Return the lower Wilson bound on the mean outcome, or 0 without outcomes."""
    return wilson_interval(outcomes.successes / outcomes.count, outcomes.count)[0] if outcomes.count else 0.0
