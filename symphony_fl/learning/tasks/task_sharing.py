"""Task sharing between neighbours (section 5.1): choosing proposals to send, and validating received ones. No
torch.

Only a proposal's text is sent, never its answer. The receiver's own skill parses it and computes the answer,
so a wrong answer cannot be injected. Skills whose proposals include their answer accept no shared tasks. The
sender's success rate is unverified and never decides whether a task is accepted.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace

from symphony_fl.learning.executors.allowance import Allowance
from symphony_fl.learning.skills import SKILLS, ProposalError, ProposingSkill, Task
from symphony_fl.learning.skills.base import ComputingSkill, ExecutingSkill, is_reserved


@dataclass(frozen=True)
class Proposal:
    """A task as a model wrote it.

    ``text`` is the input of ``parse_proposal``. ``success`` is the author's mean reward in [0, 1] over
    ``attempts`` >= 1 attempts.
    """

    skill: str
    difficulty: int
    text: str
    success: float
    attempts: int


class TaskRefused(ValueError):
    """A neighbour's proposal was rejected. ``reason`` is a short name for counting:

    unknown_skill      not a skill of the run
    not_proposing      no agent can propose its tasks
    not_computed       its answers cannot be computed from its questions
    wrong_difficulty   the skill has no such level
    reserved           its prompt is held out for evaluation
    duplicate          its prompt is there already

    or a reason of `ProposalError`, where the skill's own executor rejects it.
    """

    def __init__(self, reason: str, detail: str) -> None:
        super().__init__(f"task rejected, {reason}: {detail}")
        self.reason = reason


def can_be_shared(skill: str) -> bool:
    """Return whether peers accept proposed tasks of this skill, which requires that they can compute the answers.

    Raises
    ------
    KeyError
        There is no such skill.
    """
    instance = SKILLS[skill]
    return isinstance(instance, ComputingSkill) and instance.computes_answer


def accept(
    proposal: Proposal, skills: Collection[str], known: Collection[str], allowance: Allowance | None = None
) -> Task:
    """Validate a peer's proposal and return its task, with a locally computed answer and ``origin`` "received".

    Parameters
    ----------
    skills : short names of the run's skills.
    known : prompts that are not taken twice.
    allowance : seconds that the proposal's program may still run, charged with its running time; None: the skill's own
        limits hold alone.

    Raises
    ------
    TaskRefused
        The proposal is invalid; see the class for the reasons.
    """
    name = proposal.skill
    if name not in skills or name not in SKILLS:
        raise TaskRefused("unknown_skill", f"skill = {name!r}: must be one of {', '.join(skills)}")
    skill = SKILLS[name]
    if not isinstance(skill, ProposingSkill):
        raise TaskRefused("not_proposing", f"skill = {name!r}: no agent can propose its tasks")
    if not can_be_shared(name):
        raise TaskRefused(
            "not_computed",
            f"skill = {name!r}: its tasks cannot be shared, because the receiver cannot compute their answers",
        )
    if proposal.difficulty not in skill.difficulties:
        levels = f"{skill.difficulties[0]} to {skill.difficulties[-1]}"
        raise TaskRefused("wrong_difficulty", f"difficulty = {proposal.difficulty}: must be {levels}")
    try:
        task = _parse(skill, proposal, allowance)
    except ProposalError as error:
        raise TaskRefused(error.reason, str(error)) from None
    if is_reserved(task.prompt):
        raise TaskRefused("reserved", f"{proposal.text[:60]!r} is held out for evaluation")
    if task.prompt in known:
        raise TaskRefused("duplicate", f"{proposal.text[:60]!r} is a duplicate")
    return replace(task, origin="received")


def _parse(skill: ProposingSkill, proposal: Proposal, allowance: Allowance | None) -> Task:
    """Parse a proposal into a task, within the time allowance if the skill runs programs. Raises ProposalError."""
    if allowance is not None and isinstance(skill, ExecutingSkill):
        return skill.parse_within(proposal.text, proposal.difficulty, allowance)
    return skill.parse_proposal(proposal.text, proposal.difficulty)


def most_learnable(proposals: Iterable[Proposal], most: int) -> tuple[Proposal, ...]:
    """Return up to ``most`` distinct proposals that were solved sometimes but not always, nearest to 50% first.

    Attempts at the same text are pooled. Proposals that no receiver would take are left out.
    """
    pooled: dict[tuple[str, int, str], Proposal] = {}
    for proposal in proposals:
        key = (proposal.skill, proposal.difficulty, proposal.text)
        pooled[key] = _pool_attempts(pooled[key], proposal) if key in pooled else proposal
    learnable = [p for p in pooled.values() if 0 < p.success < 1 and can_be_shared(p.skill)]
    return tuple(
        sorted(learnable, key=lambda p: abs(p.success - 0.5))[:most]
    )  # stable: among equals, the first written


def _pool_attempts(one: Proposal, other: Proposal) -> Proposal:
    """Merge two records of one proposal: add their attempts, and weight their success rates by them."""
    attempts = one.attempts + other.attempts
    total = one.success * one.attempts + other.success * other.attempts
    return replace(one, success=total / attempts, attempts=attempts)


def share_of_batch(received: Sequence[Task], own: Sequence[Task]) -> list[Task]:
    """Return the received tasks that may join a solver's batch: not among its own, and at most as many."""
    written = {task.prompt for task in own}
    return [task for task in received if task.prompt not in written][: len(own)]
