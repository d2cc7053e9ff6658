"""p(T | M, theta) of eq. 5 over generated tasks: which skill, at which difficulty, an agent trains on next.

A cell is a (skill, difficulty). GRPO learns from a group of G samples only if their rewards differ: with
equal ones every advantage is 0 and the group is left out of the gradient (`grpo`). So a cell's value is how
often its groups were mixed, which the memory counts. Over the discounted groups of the cell,

    learnability = (mixed + 1) / (groups + 2)            posterior mean under a uniform prior

It is low where the agent always or never succeeds. A cell also pays for its repetitions: one that holds few tasks is
tried again and again on the same ones. Of all its groups, the share that were the first at their task in their round is

    freshness = groups * G / attempts                    1 where no task was tried twice in a round

learnability. A cell's success rate p would not tell: 1 - p^G - (1 - p)^G is the probability of a mixed group
only where all tasks of the cell are equally hard. Measured on the bundled toy model, they are not: at p = 1/2
many groups are all right or all wrong.

By skill (the default), every skill gets the same number of tasks, or that which the network's needs give it
(`emphasis`), the remainder at random, whatever its number of levels. Drawn over all cells at once, a skill of
three levels got a third of the tasks of one of seven (add, subtract: 0.27 and 0.45 at the end of a run in
which given tasks came to 0.73 and 0.62). Then the level is drawn, in one of two ways:

- with probability ``floor`` uniformly over all levels. So every cell, closed ones included, always has at least
  ``floor / levels`` of its skill: nothing the agent could do meanwhile goes unnoticed.
- otherwise an open one with a probability proportional to the squares of learnability and freshness, as in
  prioritized level replay (Jiang et al., arXiv 2010.03934, there on ranks). Counts are to be discounted by age, since
  the agent changes: a cell that was not tried for long returns to the prior, and is tried again.

A level is open while there is evidence for it: the level below is mastered, or one of its own tasks was
solved. Of a skill that was never tried all levels are open: the first round explores it.

By cell, the first form of this curriculum, both ways draw from the cells of all skills at once, and freshness is left
out. A level is open only up to the one above the highest mastered one.

Departure: Thompson sampling, which takes the cell of the greatest draw, learnt faster for some rounds and
then forgot the cells that it no longer practised (README); its batches were of few cells.

A level is mastered while (solved + 1) / (attempts + 2), over the discounted counts, is at least ``mastery``. Old
evidence wears off, so mastery must be shown anew from time to time, and an agent that lost it goes back down.

The levels of a user's rows (labels, or length classes) have no order, so all are open. Their weight is also
proportional to `weigh_rows` and to the network's need of them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise

import numpy as np

from symphony_fl.learning.memory.episodes import Cell, Counts
from symphony_fl.learning.skills import SkillError, Task, get_skill
from symphony_fl.learning.skills.base import Skill
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.tasks.task_sampler import draw_training_task

_TAG = 0x43555252  # separates this stream from others drawn from the same seed
_NOTHING = Counts(0.0, 0.0, 0.0, 0.0)
_POWER = 2.0


class Curriculum:
    """A `tasks.Sampler` that adapts to the agent. It is deterministic in (counts, seed, round, step).

    Parameters
    ----------
    skills : short names of the agent's skills
    counts : the agent's attempts at the start of the round (`Memory.counts`, discounted); cells of other skills
        are ignored
    seed : the agent's own, derived from (run, agent)
    floor : share of tasks drawn uniformly over all cells, in [0, 1]
    mastery : success rate that unlocks the next level, in (0, 1)
    by : "skill" or "cell", see above
    samples : G, attempts per group; 0 where freshness is not to count
    emphasis : the parts of the skills in the tasks, relative to each other (see `emphasis`); even where there is none
    exclude : prompts that are never drawn, besides the reserved ones
    needs : factors on the weights of cells of rows, from the shared reward; 1 where absent

    Raises
    ------
    SkillError
        No skill was given, or an unknown or repeated one.
    ValueError
        A parameter is out of its range.
    """

    def __init__(
        self,
        skills: Sequence[str],
        counts: Mapping[Cell, Counts],
        seed: int,
        *,
        floor: float = 0.1,
        mastery: float = 0.8,
        by: str = "skill",
        samples: int = 0,
        emphasis: Mapping[str, float] | None = None,
        exclude: frozenset[str] = frozenset(),
        needs: Mapping[Cell, float] | None = None,
    ) -> None:
        if not skills or len(set(skills)) != len(skills):
            raise SkillError(
                f"skills = {', '.join(skills) or 'none'}: must be non-empty and have no duplicates"
            )
        if not 0 <= floor <= 1:
            raise ValueError(f"floor = {floor}: must be in [0, 1]")
        if not 0 < mastery < 1:
            raise ValueError(f"mastery = {mastery}: must be above 0 and below 1")
        self.skills = {name: get_skill(name) for name in skills}
        rows = {
            name: weigh_rows(skill)
            for name, skill in self.skills.items()
            if isinstance(skill, PromptAnswer) and skill.has_levels
        }
        self.cells = [
            (name, level)
            for name, skill in self.skills.items()
            for level in rows.get(name, skill.difficulties)
        ]
        self.seed = seed
        self.floor = floor
        self.exclude = exclude
        self.by = by
        self.emphasis = emphasis or dict.fromkeys(self.skills, 1.0)
        opened = opened_by_evidence if by == "skill" else opened_by_mastery
        self.open = {name: opened(skill, counts, mastery) for name, skill in self.skills.items()}
        self.open |= {name: set(levels) for name, levels in rows.items()}
        open_C = np.array([level in self.open[name] for name, level in self.cells])
        priority_C = np.array([learnability(counts.get(cell, _NOTHING)) for cell in self.cells]) ** _POWER
        if by == "skill" and samples:
            priority_C *= np.square([freshness(counts.get(cell, _NOTHING), samples) for cell in self.cells])
        for index, (name, level) in enumerate(self.cells):
            if name in rows:
                priority_C[index] *= rows[name][level] * (needs or {}).get((name, level), 1.0)
        self.weights_C = np.where(open_C, priority_C, 0.0)
        self.weights_C /= self.weights_C.sum()  # a skill's lowest level is never closed

    def sample(self, n: int, round: int, step: int) -> list[Task]:
        """Sample ``n`` training tasks from skills and levels drawn by the curriculum, seeded by round and step.

        Raises
        ------
        SkillError
            The prompts of a (skill, difficulty) that was drawn are (nearly) all excluded.
        """
        rng = np.random.default_rng([self.seed, _TAG, round, step])
        cells = [self.cells[index] for index in self.draw(rng, n)]
        return [draw_training_task(self.skills[name], rng, self.exclude, level) for name, level in cells]

    def draw(self, rng: np.random.Generator, n: int, had: Mapping[str, float] | None = None) -> np.ndarray:
        """Draw ``n`` indices into ``cells``, the (skill, difficulty) pairs, int64 [n].

        Parameters
        ----------
        had
            The draws so far, by skill. With ``by="skill"``, the skill that is furthest below its share comes next.
        """
        if self.by == "skill":
            names = list(self.skills)
            had_S = [(had or {}).get(name, 0.0) for name in names]
            skill_n = rng.permutation(_allocate_draws(rng, had_S, [self.emphasis[name] for name in names], n))
            index_n = np.zeros(n, dtype=np.int64)
            for skill_index, name in enumerate(names):
                positions = np.flatnonzero(skill_n == skill_index)
                index_n[positions] = rng.choice(len(self.cells), size=positions.size, p=self.chances(name))
            return index_n
        chosen_n = rng.choice(len(self.cells), size=n, p=self.weights_C)
        anywhere_n = rng.integers(len(self.cells), size=n)
        return np.where(rng.random(n) < self.floor, anywhere_n, chosen_n)

    def chances(self, skill: str) -> np.ndarray:
        """Return the probability of each (skill, difficulty) in ``cells`` given the skill, float64 [C]."""
        own_C = np.array([name == skill for name, _ in self.cells])
        weights_C = np.where(own_C, self.weights_C, 0.0)
        probabilities: np.ndarray = (
            1 - self.floor
        ) * weights_C / weights_C.sum() + self.floor * own_C / own_C.sum()
        return probabilities


def weigh_rows(skill: PromptAnswer) -> dict[int, float]:
    """Return the prior probability of each level of an agent's rows."""
    return skill.weigh_levels()


def emphasis(
    shared: Mapping[str, float], own: Sequence[str], among: Sequence[str], weight: float
) -> dict[str, float]:
    """Divide an agent's practice among skills by the network's weaknesses (section 5.2 (4)).

        e_s = (1 - weight) [s is its own] + weight * S (1 - v_s) / sum over ``among`` of (1 - v)

    S is the number of its own skills and v_s the shared reward of a skill, for one that has none the mean of
    the others'. The e_s sum to S. Whatever others report, the part of the practice that goes to an own skill
    stays in [(1 - weight) / S, (1 - weight) / S + weight]. All skills that are not its own together have at
    most ``weight``. With weight 0 the parts are even, and cover exactly its own skills.

    One Byzantine reporter can move v_s no further than to [low_s, high_s] (`shared_reward.py` says where
    these lie). So the last factor of e_s, the skill's share of the total deficit, stays within

        [(1 - high_s) / (1 - high_s + sum of 1 - low),  (1 - low_s) / (1 - low_s + sum of 1 - high)]

    the sums being over the other skills.

    Parameters
    ----------
    shared : the shared reward in [0, 1], by skill, where one is known.
    own : the agent's skills.
    among : the skills it may practise, its own among them.
    weight : in [0, 1].

    Returns
    -------
    dict
        skill -> e_s, without those of 0.
    """
    shared_rewards = [shared[skill] for skill in among if skill in shared]
    deficits = (
        {skill: 1 - shared.get(skill, sum(shared_rewards) / len(shared_rewards)) for skill in among}
        if shared_rewards
        else {}
    )
    total_deficit = sum(deficits.values())
    if not total_deficit > 0:  # no shared reward is known, or all are 1
        return dict.fromkeys(own, 1.0)
    parts = {
        skill: (1 - weight) * (skill in own) + weight * (len(own) * deficits[skill] / total_deficit)
        for skill in among
    }
    return {skill: part for skill, part in parts.items() if part > 0}


def _allocate_draws(
    rng: np.random.Generator, had: Sequence[float], part: Sequence[float], n: int
) -> np.ndarray:
    """Return ``n`` skill indices, int64 [n], each time the one furthest below its share. Rounding is random.

    ``had`` holds each skill's draws so far, and ``part`` its relative share.
    """
    had_S = np.array(had) + (rng.permutation(len(had)) + 0.5) / len(had)
    chosen = []
    part_S = np.array(part)
    for _ in range(n):
        chosen.append(np.argmin(had_S / part_S))
        had_S[chosen[-1]] += 1
    return np.array(chosen, dtype=np.int64)


def learnability(counts: Counts) -> float:
    """Return the posterior mean of the share of GRPO groups whose rewards differ, under a uniform prior."""
    return (counts.mixed + 1) / (counts.groups + 2)


def freshness(counts: Counts, samples: int) -> float:
    """Return the share of a cell's groups of ``samples`` attempts that were the first at their task in a round."""
    return min(1.0, counts.groups * samples / counts.attempts) if counts.attempts else 1.0


def opened_by_evidence(skill: Skill, counts: Mapping[Cell, Counts], mastery: float) -> set[int]:
    """Return the levels to train on: the lowest, each one just above a mastered one, and those with a solved task.

    A level is mastered from a success rate of ``mastery``. All levels are returned if none was tried.
    """
    levels = list(skill.difficulties)
    tried = {level: counts[skill.name, level] for level in levels if (skill.name, level) in counts}
    if not tried:
        return set(levels)
    mastered = {level for level in tried if _estimate_success_rate(counts, (skill.name, level)) >= mastery}
    above = {level for below, level in pairwise(levels) if below in mastered}
    return {levels[0]} | above | {level for level, count in tried.items() if count.solved > 0}


def opened_by_mastery(skill: Skill, counts: Mapping[Cell, Counts], mastery: float) -> set[int]:
    """Return the levels up to the one above the highest mastered one, or only the lowest if none is mastered.

    A level is mastered from a success rate of ``mastery``.
    """
    mastered = [
        index
        for index, level in enumerate(skill.difficulties)
        if _estimate_success_rate(counts, (skill.name, level)) >= mastery
    ]
    return set(skill.difficulties[: max(mastered, default=-1) + 2])


def _estimate_success_rate(counts: Mapping[Cell, Counts], cell: Cell) -> float:
    """Return the posterior mean of a cell's success rate over all attempts, under a uniform prior."""
    count = counts.get(cell, _NOTHING)
    return (count.solved + 1) / (count.attempts + 2)
