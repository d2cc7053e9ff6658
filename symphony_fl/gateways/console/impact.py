"""Per-skill metrics of requests and feedback (section 5.4.3, 4)."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from statistics import fmean

from symphony_fl.gateways.context import Parts
from symphony_fl.gateways.store import COMPLETED, WORKING, Entry
from symphony_fl.gateways.views import StepView, view_of
from symphony_fl.learning.feedback.contents import Judged
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.serving.measured import before_and_now


@dataclass(frozen=True)
class SkillImpact:
    """Answer quality and feedback counts for one skill.

    Attributes
    ----------
    answers : number of answers.
    reward : their mean verified reward (0 to 1); None without a verifier.
    judgements, own : feedback records stored by the agents, and how many of them this user gave.
    before, now : held-out accuracy at the run's first and last evaluation; None with fewer than two.
    """

    skill: str
    answers: int
    reward: float | None
    judgements: int
    own: int
    before: float | None
    now: float | None


@dataclass(frozen=True)
class Collaboration:
    """Interaction success (section 6.4): reward, completion, and the gain of several agents over one.

    Attributes
    ----------
    ended, completed : requests that no agent is working on, and those with an answer for every step.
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


def collaboration(entries: Sequence[Entry]) -> Collaboration:
    """Count the ended requests, and compare the rewards of vote-winning answers with those of single agents."""
    counted = []
    elected = []
    alone = []
    for step in _list_steps(entries):
        rewards = {answer.id: answer.reward for answer in step.answers if answer.reward is not None}
        if step.elected in rewards:
            counted.append(rewards[step.elected])
        if step.elected in rewards and len(rewards) > 1:
            elected.append(rewards[step.elected])
            alone.append(fmean(rewards.values()))
    states = Counter(entry.state for entry in entries)
    return Collaboration(
        len(entries) - states[WORKING],
        states[COMPLETED],
        _mean(counted),
        len(elected),
        _mean(elected),
        _mean(alone),
    )


def impact(parts: Parts, entries: Sequence[Entry], did: str) -> list[SkillImpact]:
    """Return each skill's answer rewards, feedback counts and held-out accuracy. `did` identifies the viewing user."""
    rewards: dict[str, list[float | None]] = defaultdict(list)
    for step in _list_steps(entries):
        rewards[step.skill] += [answer.reward for answer in step.answers]
    total, by_user = _count_feedback(parts, did)
    accuracies = before_and_now(parts.run.folder)
    return [
        SkillImpact(
            skill,
            len(rewards[skill]),
            _mean([one for one in rewards[skill] if one is not None]),
            total[skill],
            by_user[skill],
            *accuracies.get(skill, (None, None)),
        )
        for skill in parts.run.skills
    ]


def count_answers(entries: Sequence[Entry]) -> Counter[str]:
    """Count the answers of each agent, by did:key."""
    return Counter(answer.agent for step in _list_steps(entries) for answer in step.answers)


def _list_steps(entries: Sequence[Entry]) -> list[StepView]:
    return [step for entry in entries for step in view_of(entry).steps]


def _mean(rewards: list[float]) -> float | None:
    return fmean(rewards) if rewards else None


def _count_feedback(parts: Parts, did: str) -> tuple[Counter[str], Counter[str]]:
    """Count people's feedback records per skill, in total and by `did`. One that two agents store counts once."""
    seen: dict[bytes, tuple[str, str]] = {}
    for agent in parts.run.agents:
        if (agent.home / FILE).is_file():
            with closing(FeedbackStore(agent.home / FILE)) as store:
                for record in store:
                    if isinstance(record.content, Judged) and record.provenance.role != "judge":
                        seen[record.digest] = record.provenance.domain, record.provenance.giver
    return Counter(domain for domain, _ in seen.values()), Counter(
        domain for domain, giver in seen.values() if giver == did
    )
