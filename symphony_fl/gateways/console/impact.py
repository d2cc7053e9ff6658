"""Per-skill metrics of requests and feedback (section 5.4.3, 4)."""

from __future__ import annotations

from collections import Counter, defaultdict
from contextlib import closing
from dataclasses import dataclass
from statistics import fmean

from symphony_fl.gateways.context import Parts
from symphony_fl.gateways.store import COMPLETED, FAILED
from symphony_fl.gateways.views import view_of
from symphony_fl.learning.feedback.contents import Judged
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.serving.measured import before_and_now


@dataclass(frozen=True)
class SkillImpact:
    """Answer quality and feedback counts for one skill.

    Attributes
    ----------
    answers : number of answers with a known reward.
    earlier, later : mean reward (0 to 1) of the older and the newer half; None with fewer than two answers.
    judgements, own : feedback records stored by the agents, and how many of them this user gave.
    before, now : held-out accuracy at the run's first and last evaluation; None with fewer than two.
    """

    skill: str
    answers: int
    earlier: float | None
    later: float | None
    judgements: int
    own: int
    before: float | None
    now: float | None


@dataclass(frozen=True)
class Collaboration:
    """Interaction success (section 6.4): reward, completion, and the gain of several agents over one.

    Attributes
    ----------
    ended, completed : requests that agents worked on, and those with an answer for every step.
    reward : mean known reward of the elected answers.
    several : number of steps with more than one rewarded answer.
    elected, alone : on those steps, the mean reward of the elected answer and of a single answer.
    """

    ended: int
    completed: int
    reward: float | None
    several: int
    elected: float | None
    alone: float | None


MOST_COUNTED = 1000  # only this many newest requests are counted


def collaboration(parts: Parts) -> Collaboration:
    """Count the ended requests, and compare the rewards of vote-winning answers with those of single agents.

    Rewards come from the newest `MOST_COUNTED` completed requests.
    """
    counts = parts.store.counts()
    completed = counts.get(COMPLETED, 0)
    failed = counts.get(FAILED, 0)
    counted = []
    elected = []
    alone = []
    for entry in parts.store.newest(COMPLETED, MOST_COUNTED):
        for step in view_of(entry).steps:
            rewards = {answer.id: answer.reward for answer in step.answers if answer.reward is not None}
            if step.elected in rewards:
                counted.append(rewards[step.elected])
            if step.elected in rewards and len(rewards) > 1:
                elected.append(rewards[step.elected])
                alone.append(fmean(rewards.values()))
    return Collaboration(
        completed + failed, completed, _mean(counted), len(elected), _mean(elected), _mean(alone)
    )


def impact(parts: Parts, did: str) -> list[SkillImpact]:
    """Return each skill's answer rewards, feedback counts and held-out accuracy. `did` identifies the viewing user.

    Rewards come from the newest `MOST_COUNTED` completed requests.
    """
    rewards: dict[str, list[float]] = defaultdict(list)
    for entry in parts.store.newest(COMPLETED, MOST_COUNTED):
        for step in view_of(entry).steps:
            rewards[step.skill] += [answer.reward for answer in step.answers if answer.reward is not None]
    total, by_user = _count_feedback(parts, did)
    accuracies = before_and_now(parts.run.folder)
    return [
        SkillImpact(
            skill,
            len(rewards[skill]),
            *_average_halves(rewards[skill]),
            total[skill],
            by_user[skill],
            *accuracies.get(skill, (None, None)),
        )
        for skill in parts.run.skills
    ]


def answered(parts: Parts) -> Counter[str]:
    """Count, by did:key, the answers that won their step's vote in the newest `MOST_COUNTED` completed requests."""
    counts: Counter[str] = Counter()
    for entry in parts.store.newest(COMPLETED, MOST_COUNTED):
        for step in view_of(entry).steps:
            counts.update(answer.agent for answer in step.answers if answer.id == step.elected)
    return counts


def _mean(rewards: list[float]) -> float | None:
    return fmean(rewards) if rewards else None


def _average_halves(rewards: list[float]) -> tuple[float | None, float | None]:
    """Return the means of the first and the second half; both None with fewer than two values."""
    middle = len(rewards) // 2
    return (fmean(rewards[:middle]), fmean(rewards[middle:])) if middle else (None, None)


def _count_feedback(parts: Parts, did: str) -> tuple[Counter[str], Counter[str]]:
    """Count feedback records per skill, in total and by `did`. A preference stored by two agents counts once."""
    seen: dict[bytes, tuple[str, str]] = {}
    for agent in parts.run.agents:
        if (agent.home / FILE).is_file():
            with closing(FeedbackStore(agent.home / FILE)) as store:
                for record in store:
                    if isinstance(record.content, Judged):
                        seen[record.digest] = record.provenance.domain, record.provenance.giver
    return Counter(domain for domain, _ in seen.values()), Counter(
        domain for domain, giver in seen.values() if giver == did
    )
