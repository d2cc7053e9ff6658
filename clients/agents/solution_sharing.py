"""Solutions of public rows that cross cohorts as text (sections 5.1 and 6.1).

A solution names its row by the prompt's hash, so a receiver needs its own copy of the row, and trusts nothing but its
own judge. Outcomes are counted as `solutions/<name>`: sent, accepted, taught, or a reason for dropping one:

    too_many    beyond `cohorts.share` in one message
    unknown     the row is not among this agent's public training rows
    duplicate   the row has a solution already
    unfit       the text is empty or beyond the token limit
    wrong       the judge gives less than `MIN_SCORE`, or fails
    unchecked   it follows `MAX_WRONG` wrong ones of its message, which bounds the judge's wasted time
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import replace
from logging import getLogger
from typing import Any

import numpy as np

from clients.agents.base_agent import BaseAgent
from clients.agents.task_sharing import INBOX, TaskSharing
from clients.exchange.exchange import Exchange
from clients.home.state_file import State
from clients.protocol.addressing import LETTER, narrowed
from symphony_fl.build.components import install_sources
from symphony_fl.build.local_data import localize_rows
from symphony_fl.build.samplers import name_reward_cells
from symphony_fl.exchange.messages.task_message import SharedTask, TaskMessage, fitting, seal_task_message
from symphony_fl.learning.prompts.markers import encode_completions
from symphony_fl.learning.report import Attempt
from symphony_fl.learning.rl.rewards import take_reward_metrics
from symphony_fl.learning.rl.shared_reward import SharedReward
from symphony_fl.learning.rl.solutions import Solution
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skills.datasets.row_sets import hash_prompt

MIN_SCORE = 0.5
MAX_WRONG = 4
LIFETIME = 8  # rounds for which a solution is stored
MIN_NEED = 0.1  # the weight of a level that the agent always solves
_STREAM = 0x5A  # separates the choice of solutions from other random streams


class SolutionSharing(TaskSharing):
    """Task sharing whose tasks are rows with a solution. Accepted ones are stored in `State.tasks`."""

    def __init__(self, agent: BaseAgent, exchange: Exchange, reward: SharedReward) -> None:
        super().__init__(agent.key, exchange.session.run, agent.recipe)
        self.most = agent.recipe.cohorts.share
        self._agent = agent
        self._exchange = exchange
        self._reward = reward
        self._levels = name_reward_cells(agent.recipe)

    def seal_solutions(self, round: int, attempts: Sequence[Attempt]) -> dict[str, bytes]:
        """Return {label: signed message} with the best attempts at levels where another cohort's neighbour lags."""
        topology = self._exchange.topology
        cohort = self._exchange.cohort
        own = self._agent.number
        assert topology is not None and cohort is not None  # ensured by check_cohorts
        known = set(map(int, self._agent.state.roster)).intersection(topology.neighbours(own, round))
        if not (peers := sorted(known - cohort.members)):
            return {}
        best = {
            one.task: one for one in sorted(attempts, key=lambda one: one.reward) if one.reward >= MIN_SCORE
        }
        leads = {task: self._get_mean([own], task) - self._get_mean(peers, task) for task in best}
        offers = [
            SharedTask(task.skill, 0, best[task].text, best[task].reward, 1, row)
            for task in sorted(best, key=lambda task: -leads[task])
            if leads[task] > 0 and task.origin != "received"
            if self._find_task(task.skill, row := hash_prompt(task.prompt))
        ]
        if not (sent := fitting(offers)[: self.most]):
            return {}
        self._agent.metrics["solutions/sent"] = float(len(sent))
        return {narrowed(LETTER, peers): seal_task_message(self.run, self.key, round, sent)}

    def draw_solutions(self, round: int) -> dict[Task, Solution]:
        """Return the stored solutions in a random order that favours the levels at which this agent fails."""
        agent = self._agent
        install_sources(agent.recipe, agent.number)
        stored = {
            replace(task, origin="received"): Solution(entry["text"], entry["score"])
            for entry in agent.state.tasks
            if (task := self._find_task(entry["skill"], entry["row"]))
        }
        sizes = Counter((task.skill, task.difficulty) for task in stored)
        rng = np.random.default_rng([agent.recipe.seed, _STREAM, agent.number, round])

        def draw_key(task: Task) -> float:
            need = 1 + MIN_NEED - self._get_mean([agent.number], task)
            return rng.exponential() * sizes[task.skill, task.difficulty] / need

        return {task: stored[task] for task in sorted(stored, key=draw_key)}

    def retain(self, state: State) -> list[dict[str, Any]]:
        return [entry for entry in state.tasks if entry["round"] + LIFETIME > state.round]

    def _get_mean(self, agents: Collection[int], task: Task) -> float:
        """Return the lowest of the agents' reported rewards at a task's level."""
        name = self._levels.get((task.skill, task.difficulty), task.skill)
        return min(self._reward.get_mean(agent, name) for agent in agents)

    def _find_task(self, name: str, row: int | None) -> Task | None:
        """Return the public training row with this prompt hash; None if this machine has no such row."""
        rows = self._agent.recipe.tasks.rows
        if row is None or not any(one.name == name and localize_rows(one).public for one in rows):
            return None
        skill = get_skill(name)
        assert isinstance(skill, PromptAnswer)
        parts = skill.list_parts() if skill.files else [skill]
        return next(filter(None, (part.find_training_task(row) for part in parts)), None)

    def _queue_tasks(self, state: State, message: TaskMessage, counts: Counter[str]) -> None:
        """Judge a message's solutions, store the right ones, and tally the outcomes in `counts`."""
        install_sources(self._agent.recipe, self._agent.number)
        outcomes = Counter(too_many=len(message.tasks[self.most :]))
        for shared in message.tasks[: self.most]:
            outcomes["unchecked" if outcomes["wrong"] == MAX_WRONG else self._accept(state, shared)] += 1
        take_reward_metrics(self.skills)  # these calls are not the agent's attempts
        counts.update({f"solutions/{name}": count for name, count in outcomes.items() if count})

    def _accept(self, state: State, shared: SharedTask) -> str:
        """Store a solution if it passes all checks, and return the outcome's name."""
        if (task := self._find_task(shared.skill, shared.row)) is None:
            return "unknown"
        if any((entry["skill"], entry["row"]) == (shared.skill, shared.row) for entry in state.tasks):
            return "duplicate"
        ids = encode_completions(self._agent.policy.base.tokenizer, [shared.text])[0]
        if not shared.text.strip() or len(ids) > self._agent.recipe.learner.max_new_tokens:
            return "unfit"
        try:
            score = _judge_solution(task, shared.text, ids)
        except Exception:  # a peer's text must not end the round through the owner's reward code
            getLogger("flwr").warning("the judge failed on a received solution", exc_info=True)
            return "wrong"
        if not score >= MIN_SCORE:
            return "wrong"
        entry = {
            "skill": task.skill,
            "row": shared.row,
            "text": shared.text,
            "score": score,
            "round": state.round,
        }
        state.tasks = [*state.tasks, entry][-INBOX:]
        return "accepted"


def _judge_solution(task: Task, text: str, ids: list[int]) -> float:
    """Return the verifier's score, since the reported accuracy also counts a query that is right by luck."""
    skill = get_skill(task.skill)
    assert isinstance(skill, PromptAnswer)
    return float(
        skill.score([task], [text], [ids])[1][0] if skill.metric == "reward" else skill.verify(task, text)
    )
