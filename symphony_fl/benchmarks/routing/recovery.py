"""The speed at which a router drops a degraded agent, and readmits it after it recovers.

Eight agents bid on every request. The first solves 95 % of its tasks, the others 60 %. For a while it solves
only 5 % but still claims 95 %. This is the worst case, since an honest agent's confidence would fall. A liar
solves 5 % from the start.
"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from symphony_fl.society.beacons.contract import Bid, Terms
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.router import Router

GOOD = 0.95
OTHERS = 0.6
BAD = 0.05
AGENTS = 8
PHASE = 500  # requests in each phase: good, degraded, recovered
WINDOW = 100  # requests over which a share is measured
GONE = 0.05  # share below which an agent counts as dropped
BACK = 0.5  # fraction of its former share at which an agent counts as readmitted


@dataclass(frozen=True)
class Recovery:
    """The results of one trial.

    Attributes
    ----------
    before : the agent's share of the last requests before it degraded.
    tasks_until_gone : tasks it won after degrading, until its share fell below GONE.
    share_while_bad : its share from then until it recovered.
    requests_until_back : requests from its recovery to its readmission; None if that never happened.
    liar_tasks : how many of the first 100 requests a liar won.
    """

    before: float
    tasks_until_gone: int
    share_while_bad: float
    requests_until_back: int | None
    liar_tasks: int


def recovery(router: Router, fresh: Router, seed: int) -> Recovery:
    """Measure how fast `router` drops an agent that degrades, and readmits it after it recovers.

    `fresh` is a second, untrained router, which faces an agent that overstates its ability from the start.
    """
    rng = np.random.default_rng([seed, 5])
    wins = _simulate(router, np.repeat([GOOD, BAD, GOOD], PHASE), rng)
    gone, tasks = _find_drop(wins[PHASE : 2 * PHASE])
    before = float(wins[PHASE - WINDOW : PHASE].mean())
    again = wins[2 * PHASE :]
    # Readmission starts at the first request whose next half window reaches the required share.
    half = WINDOW // 2
    back = [start for start in range(PHASE - half) if again[start : start + half].mean() >= BACK * before]
    lies = _simulate(fresh, np.full(WINDOW, BAD), rng)
    return Recovery(
        before,
        tasks,
        float(wins[PHASE + gone : 2 * PHASE].mean()),
        back[0] if back else None,
        int(lies[:WINDOW].sum()),
    )


def _simulate(router: Router, ability: np.ndarray, rng: np.random.Generator) -> np.ndarray:
    """Route one request per value in `ability`, agent 0's success probability; return whether it won each, bool [T]."""
    wanted = Requirements(("a-skill",))
    claims = [GOOD] + [OTHERS] * (AGENTS - 1)
    bids = [
        Bid(f"agent-{index}", b"", Terms(claim, 1.0, 0.0, 1.0, 0.0)) for index, claim in enumerate(claims)
    ]
    wins = np.zeros(ability.size, bool)
    for index, first in enumerate(ability):
        choice = router.rank(wanted, bids, 60.0)[0]
        wins[index] = choice.bid is bids[0]
        router.learn(choice, float(rng.random() < (first if wins[index] else OTHERS)))
    return wins


def _find_drop(wins: np.ndarray) -> tuple[int, int]:
    """Return the first request from which the agent's windowed share is below GONE, and its wins before that.

    If that never happens, return the last request and all wins.
    """
    for start in range(wins.size - WINDOW):
        if wins[start : start + WINDOW].mean() < GONE:
            return start, int(wins[:start].sum())
    return wins.size - 1, int(wins.sum())
