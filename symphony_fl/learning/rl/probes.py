"""Probes: tasks of any skill of the network, one's own or not, that are tried and not trained on.

What an agent earns in training says little about a skill: the curriculum looks for tasks that are solved about half the
time, and an agent earns nothing in skills that it does not practise. Probes spread evenly over a skill's levels, and
every agent tries the skills of all. So the shared reward of a skill (section 5.2 (4)) is about the network, and tells
an agent how well what it taught has arrived: "cooperative benchmarking", section 5.1.

At the beginning of a round, after the merge, an agent probes `skills_a_round` skills, in turn: over ceil(S / that many)
rounds it has probed all S. In self-play its own model writes the probes, and what is no task, or was written twice, is
left out; else they are drawn as training tasks are. Each is tried once. Nothing of it enters the memory.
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
from symphony_fl.learning.skills.base import ProposingSkill, Skill
from symphony_fl.learning.tasks.task_sampler import draw_training_task, is_reserved

_STREAM = 0x50524F42  # separates this stream from others drawn from the same seed


@dataclass(frozen=True)
class Probes:
    """How an agent probes.

    Attributes
    ----------
    skills : names of all skills of the network, in the run's order.
    tasks : of each skill that is probed.
    skills_a_round : how many skills are probed in a round.
    seed : the agent's own.
    proposed : the agent's model writes them; else they are drawn.
    """

    skills: tuple[str, ...]
    tasks: int
    skills_a_round: int
    seed: int
    proposed: bool

    def turn(self, round: int) -> list[str]:
        """The skills of a round: the next ones of an order that is the agent's own."""
        order = np.random.default_rng([self.seed, _STREAM]).permutation(len(self.skills))
        count = min(self.skills_a_round, len(order))
        return [self.skills[order[(round * count + place) % len(order)]] for place in range(count)]

    def probe(self, gradient: PolicyGradient, round: int, meter: Meter) -> dict[str, tuple[float, int]]:
        """By skill, the mean reward and the number of its tasks; a skill of which no task was found is left out.

        Deterministic in (adapter, seed, round); the adapter stays as it is.
        """
        found: dict[str, tuple[float, int]] = {}
        with meter.skipping():
            found = self._probe(gradient, round, meter)
        return found

    def _probe(self, gradient: PolicyGradient, round: int, meter: Meter) -> dict[str, tuple[float, int]]:
        sequence = np.random.SeedSequence([self.seed, _STREAM, round])
        rng, seeds = np.random.default_rng(sequence), sequence.generate_state(2)
        skills = [get_skill(name) for name in self.turn(round)]
        tasks = self._written(gradient, skills, int(seeds[0])) if self.proposed else self._drawn(skills, rng)
        tasks = gradient.readable(tasks, meter)
        if not tasks:
            return {}
        tried = gradient.answers(tasks, 1, int(seeds[1]))
        rewards = score_groups(tasks, tried.texts, tried.list_completion_ids())[1].flatten().tolist()
        earned: dict[str, list[float]] = {}
        for task, reward in zip(tasks, rewards, strict=True):
            earned.setdefault(task.skill, []).append(reward)
        return {name: (sum(values) / len(values), len(values)) for name, values in earned.items()}

    def _levels(self, skill: Skill) -> list[int]:
        return [skill.difficulties[place % len(skill.difficulties)] for place in range(self.tasks)]

    def _drawn(self, skills: Sequence[Skill], rng: np.random.Generator) -> list[Task]:
        return [
            draw_training_task(skill, rng, difficulty=level)
            for skill in skills
            for level in self._levels(skill)
        ]

    def _written(self, gradient: PolicyGradient, skills: Sequence[Skill], seed: int) -> list[Task]:
        asked = [(s, level) for s in skills if isinstance(s, ProposingSkill) for level in self._levels(s)]
        written = gradient.sample([proposal_prompt(skill, [], level) for skill, level in asked], 1, seed)
        found: dict[str, Task] = {}
        for (skill, level), text in zip(asked, written.texts, strict=True):
            try:
                task = skill.parse_proposal(text, level)
            except ProposalError:
                continue
            if not is_reserved(task.prompt):
                found.setdefault(task.prompt, task)
        return list(found.values())
