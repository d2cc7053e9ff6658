"""Panels of agents that compare unverifiable answers (section 5.2 (5b), CollabEval).

A judge wrote none of the answers, and has passed an exam on questions with known answers.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import islice
from random import Random

from symphony_fl.config.recipe import RecipeError
from symphony_fl.learning.judges.collab_eval import CollabEval
from symphony_fl.learning.judges.examination import FEWEST, QUESTIONS, passes
from symphony_fl.learning.judges.pairwise import SwappedJudge
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.base import ComputingSkill
from symphony_fl.learning.tasks.task_sampler import held_out
from symphony_fl.serving.local_network import LocalNetwork
from symphony_fl.serving.measured import read_held_out

JUDGES = 2  # plus a third that breaks ties
LEAST = JUDGES + 3  # agents of a run: two have answered


class Panels:
    """Makes the panel for a question.

    Raises
    ------
    RecipeError
        There would never be one: too few agents or held-out tasks, or programs check all that they are asked.
    """

    def __init__(self, network: LocalNetwork) -> None:
        agents = len(network.run.agents)
        skills = [get_skill(name) for name in network.run.skills]
        if agents < LEAST:
            raise RecipeError(f"--panel: the run has {agents} agents, but a panel needs at least {LEAST}")
        if all(isinstance(skill, ComputingSkill) and skill.computes_answer for skill in skills):
            raise RecipeError(
                "--panel: every skill of this run has a verifier, so there is nothing to judge; remove --panel"
            )
        options = network.run.recipe.tasks
        reported = read_held_out(network.run.folder)
        self._counts = {name: reported.get(name, options.held_out) for name in network.run.skills}
        for name, num_tasks in self._counts.items():
            if num_tasks < FEWEST:
                count = (
                    f"{num_tasks} held-out rows of {name!r}"
                    if name in reported
                    else f"tasks.held_out = {num_tasks}"
                )
                raise RecipeError(
                    f"--panel: the run has {count}, but at least {FEWEST} are needed to assess its agents as judges"
                )
        self._network = network
        self._passed: dict[tuple[str, str], bool] = {}  # agent, skill
        self._judges: dict[str, SwappedJudge] = {}  # by agent; each tracks its position bias

    def __call__(self, skill: str, answered: Collection[str]) -> CollabEval | None:
        """Return a panel of the best qualified agents that did not answer, or None if there are too few.

        An agent is examined when it is needed first, which takes as long as `QUESTIONS` comparisons.
        """
        others = [agent for agent in self._network.run.agents if agent.did not in answered]
        others.sort(key=lambda agent: -agent.skills.get(skill, 0.0))
        able = (agent.did for agent in others if self._can_judge(agent.did, skill))
        judges = [self._judge(did) for did in islice(able, JUDGES + 1)]
        return CollabEval(judges[:JUDGES], judges[JUDGES]) if len(judges) > JUDGES else None

    def _can_judge(self, did: str, skill: str) -> bool:
        """Return whether an agent significantly prefers a skill's correct held-out answers to wrong ones.

        The first call runs the model on up to `QUESTIONS` tasks, and the result is cached.
        """
        if (did, skill) not in self._passed:
            options = self._network.run.recipe.tasks
            tasks = held_out([skill], min(self._counts[skill], QUESTIONS), options.held_out_seed)
            if len(tasks) > QUESTIONS:  # a test file comes whole, and may be sorted by label
                tasks = Random(options.held_out_seed).sample(tasks, QUESTIONS)
            tasks = self._network.write_tasks(did, tasks)
            self._passed[did, skill] = passes(self._judge(did), get_skill(skill), tasks)
        return self._passed[did, skill]

    def _judge(self, did: str) -> SwappedJudge:
        """Return the agent's cached judge, which compares two answers in both positions."""
        if did not in self._judges:
            self._judges[did] = SwappedJudge(self._network.voice(did))
        return self._judges[did]
