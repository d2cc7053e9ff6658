"""Probes: tasks from any skill of the network that an agent attempts without training on them.

Training rewards say little about a skill: the curriculum seeks tasks that are solved about half the time, and
an agent has no reward in skills that it does not practise. Probes spread evenly over a skill's levels, and
every agent probes all skills. So the shared reward of a skill (section 5.2 (4)) describes the network, and
shows an agent how well its updates have spread ("cooperative benchmarking", section 5.1).

At the start of a round, after the merge, an agent probes the next `skills_a_round` skills, so it covers all S
skills in ceil(S / skills_a_round) rounds. In self-play its own model writes the probes, and invalid or
duplicate ones are dropped; otherwise they are drawn like training tasks. Each is attempted once, and none
enters the memory.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from symphony_fl.learning.prompts.prompt import proposal_prompt
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.rewards import score_groups
from symphony_fl.learning.skills import ProposalError, Task, get_skill
from symphony_fl.learning.skills.base import ProposingSkill, Skill, is_reserved
from symphony_fl.learning.tasks.task_sampler import draw_training_task

_STREAM = 0x50524F42  # separates this stream from others drawn from the same seed


@dataclass(frozen=True)
class Probes:
    """The settings of an agent's probes.

    Attributes
    ----------
    skills : names of all skills of the network, in the run's order.
    tasks : number of tasks per probed skill.
    skills_a_round : how many skills are probed in a round.
    seed : the agent's random seed.
    proposed : whether the agent's model writes the tasks, instead of the skills generating them.
    """

    skills: tuple[str, ...]
    tasks: int
    skills_a_round: int
    seed: int
    proposed: bool

    def turn(self, round: int) -> list[str]:
        """Return the skills to probe in a round: the next ones in the agent's own random order."""
        order = np.random.default_rng([self.seed, _STREAM]).permutation(len(self.skills))
        count = min(self.skills_a_round, len(order))
        return [self.skills[order[(round * count + offset) % len(order)]] for offset in range(count)]

    def probe(self, gradient: PolicyGradient, round: int, meter: Meter) -> dict[str, tuple[float, int]]:
        """Answer fresh tasks of this round's skills without training; return (mean score, task count) by skill.

        Skills without a valid task are omitted, and an unusable step gives an empty result. The result is deterministic
        in (adapter, seed, round).
        """
        rewards_by_skill: dict[str, tuple[float, int]] = {}
        with meter.skipping():
            rewards_by_skill = self._evaluate_skills(gradient, round, meter)
        return rewards_by_skill

    def _evaluate_skills(
        self, gradient: PolicyGradient, round: int, meter: Meter
    ) -> dict[str, tuple[float, int]]:
        """Propose or draw the round's tasks and score one answer to each. Unlike `probe`, propagate a step's errors."""
        sequence = np.random.SeedSequence([self.seed, _STREAM, round])
        rng = np.random.default_rng(sequence)
        seeds = sequence.generate_state(2)
        skills = [get_skill(name) for name in self.turn(round)]
        tasks = (
            self._propose_tasks(gradient, skills, int(seeds[0]))
            if self.proposed
            else self._draw_tasks(skills, rng)
        )
        tasks = gradient.readable(tasks, meter)
        if not tasks:
            return {}
        rollout = gradient.answers(tasks, 1, int(seeds[1]))
        rewards = score_groups(tasks, rollout.texts, rollout.list_completion_ids())[1].flatten().tolist()
        by_skill: dict[str, list[float]] = {}
        for task, reward in zip(tasks, rewards, strict=True):
            by_skill.setdefault(task.skill, []).append(reward)
        return {name: (sum(values) / len(values), len(values)) for name, values in by_skill.items()}

    def _list_levels(self, skill: Skill) -> list[int]:
        """Return one difficulty per probe task, cycling through the skill's levels."""
        return [skill.difficulties[offset % len(skill.difficulties)] for offset in range(self.tasks)]

    def _draw_tasks(self, skills: Sequence[Skill], rng: np.random.Generator) -> list[Task]:
        """Draw `tasks` tasks of each skill, cycling through its difficulties and avoiding held-out prompts."""
        return [
            draw_training_task(skill, rng, difficulty=level)
            for skill in skills
            for level in self._list_levels(skill)
        ]

    def _propose_tasks(self, gradient: PolicyGradient, skills: Sequence[Skill], seed: int) -> list[Task]:
        """Have the model write the probe tasks, dropping invalid, duplicate and held-out ones."""
        cells = [
            (s, level) for s in skills if isinstance(s, ProposingSkill) for level in self._list_levels(s)
        ]
        rollout = gradient.sample([proposal_prompt(skill, [], level) for skill, level in cells], 1, seed)
        tasks: dict[str, Task] = {}
        for (skill, level), text in zip(cells, rollout.texts, strict=True):
            try:
                task = skill.parse_proposal(text, level)
            except ProposalError:
                continue
            if not is_reserved(task.prompt):
                tasks.setdefault(task.prompt, task)
        return list(tasks.values())
