"""A simulated society for comparing routers, with drifting abilities and loads.

Each agent has three skills, one of which is its speciality. Its ability (the probability of a correct answer)
is resampled at random times, and the agent notices at its next self-evaluation on held-out tasks. One agent
in five overstates its confidence. Waiting times are heavy-tailed (Pareto, shape 1.5) and change quickly.
"""

from __future__ import annotations

import hashlib

import numpy as np
from scipy.stats import norm

from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.society.beacons.contract import Terms
from symphony_fl.society.requirements import Requirements

SKILLS_EACH = 3
FIELD = ((4.0, 2.0), (2.0, 2.0), (2.0, 3.0))
"""Parameters of the Beta distributions of ability: for an agent's speciality, then for its other skills."""
MATCH = (1.0, 0.8, 0.6)  # similarity of a task to each of those skills
ABILITY_LASTS = 3000.0  # mean seconds between changes of ability
EVALUATES = 500.0  # mean seconds between self-evaluations
HELD_OUT = 50  # tasks per evaluation
LOAD_LASTS = 20.0  # mean seconds between changes of load
OVERSTATE = 0.2  # fraction of overconfident agents
SPREAD = 0.3  # standard deviation of log(actual time / promised time)


class World:
    """The current state of N agents with S skills.

    Parameters
    ----------
    agents, skills : N and S.
    seed : seeds all randomness.

    Attributes
    ----------
    skills, keys, dids : the skills' names, and the agents' private keys and did:keys.
    known : int [N, S], 1 + a skill's index among the agent's skills, or 0 if the agent lacks it.
    """

    def __init__(self, agents: int, skills: int, seed: int) -> None:
        self.rng = np.random.default_rng([seed, 1])
        self.skills = [f"skill-{index}" for index in range(skills)]
        self.keys = [hashlib.sha256(f"{seed}/{index}".encode()).digest() for index in range(agents)]
        self.dids = [did_from_public_key(public_key_of(key)) for key in self.keys]
        self.known = np.zeros((agents, skills), int)
        for row in self.known:
            row[self.rng.choice(skills, SKILLS_EACH, replace=False)] = 1 + np.arange(SKILLS_EACH)
        self._now = 0.0
        self._ability = np.stack([self.rng.beta(*shape, agents) for shape in FIELD], axis=1)  # [N, 3]
        self._estimate = self._estimate_abilities(np.arange(agents))
        self._overstates = self.rng.random(agents) < OVERSTATE
        self._wait = self.rng.pareto(1.5, agents)  # seconds
        self._work = self.rng.lognormal(0.0, 0.5, agents)  # seconds per task
        self._cost = self.rng.random(agents)

    def advance(self, now: float) -> None:
        """Advance the clock to `now`, in seconds, resampling some agents' abilities, self-evaluations and loads."""
        passed = now - self._now
        self._now = now
        changed = self._sample_events(passed, ABILITY_LASTS)
        for slot, shape in enumerate(FIELD):
            self._ability[changed, slot] = self.rng.beta(*shape, changed.size)
        evaluated = self._sample_events(passed, EVALUATES)
        self._estimate[evaluated] = self._estimate_abilities(evaluated)
        busy = self._sample_events(passed, LOAD_LASTS)
        self._wait[busy] = self.rng.pareto(1.5, busy.size)

    def offer(self, agent: int, requirements: Requirements, seconds: float) -> Terms | None:
        """Return an agent's bid for the first required skill, or None if it lacks it. `seconds` is ignored."""
        wanted = requirements.skills[0]
        slot = self.known[agent, self.skills.index(wanted)] - 1 if wanted in self.skills else -1
        if slot < 0:
            return None
        confidence = float(self._estimate[agent, slot])
        if self._overstates[agent]:
            confidence = 1 - (1 - confidence) / 5
        wait = float(self._wait[agent])
        work = float(self._work[agent])
        return Terms(confidence, MATCH[slot], wait / (1 + wait), wait + work, float(self._cost[agent]))

    def outcomes(self, agents: np.ndarray, skill: int, seconds: float) -> tuple[np.ndarray, np.ndarray]:
        """Return the expected and sampled rewards of K agents on a task due in `seconds`, float64 [K] each."""
        ability = self._ability[agents, self.known[agents, skill] - 1]
        spare = (np.log(seconds) - np.log(self._wait[agents] + self._work[agents])) / SPREAD
        right = self.rng.random(agents.size) < ability
        in_time = self.rng.standard_normal(agents.size) < spare
        return ability * norm.cdf(spare), (right & in_time).astype(float)

    def _sample_events(self, passed: float, lasts: float) -> np.ndarray:
        """Sample the agents that had a Poisson event with mean interval `lasts` during `passed` seconds."""
        return np.flatnonzero(self.rng.random(len(self.keys)) < -np.expm1(-passed / lasts))

    def _estimate_abilities(self, agents: np.ndarray) -> np.ndarray:
        """Simulate these agents' self-evaluations, smoothed by Laplace's rule of succession, float64 [n, 3]."""
        return np.asarray((self.rng.binomial(HELD_OUT, self._ability[agents]) + 1) / (HELD_OUT + 2))
