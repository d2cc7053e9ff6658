"""Protection of a finished agent's exported adapter against updates that arrive later.

A member that was cut off trains alone. Its updates count when it returns, and no round is left to reconcile them.
"""

from __future__ import annotations

import io
from logging import getLogger
from zipfile import BadZipFile

import numpy as np

from clients.agents.agent import Agent
from clients.agents.evaluation import held_out_accuracies
from symphony_fl.storage.folders import write_atomically

FINISHED = "finished.npz"
TOLERANCE = 0.02  # of accuracy; within it, equal adapters on all devices matter more


def choose_final_adapter(agent: Agent, round: int) -> tuple[np.ndarray, list[str]]:
    """Return the adapter to export after the last `round`, and warnings.

    That is the shared adapter, unless it scores lower on a skill than the one with which the agent first finished. An
    extension of the run or a revocation discards that one.
    """
    path = agent.home.folder / FINISHED
    shared = agent.state.adapter
    ending = [round, *sorted(agent.exchange.list_removed())]
    first = None
    try:
        with np.load(io.BytesIO(path.read_bytes())) as stored:
            first = stored["adapter"] if stored["ending"].tolist() == ending else None
    except FileNotFoundError:
        pass
    except BadZipFile, EOFError, KeyError, ValueError:
        getLogger("flwr").warning("%s: is corrupt, so the shared adapter replaces it", path)
    if first is None:
        np.savez(file := io.BytesIO(), adapter=shared, ending=ending)
        write_atomically(path, file.getvalue())
    if first is None or np.array_equal(first, shared):
        return shared, []
    before = _score_skills(agent, first)
    after = _score_skills(agent, shared)
    skill = min(before, key=lambda name: after[name] - before[name])
    change = f"{skill} from {before[skill]:.3f} to {after[skill]:.3f}"
    if after[skill] < before[skill] - TOLERANCE:
        return first, [f"updates that arrived after the end would lower {change}, so the export omits them"]
    if after[skill] < before[skill]:
        return shared, [f"updates that arrived after the end lowered {change}"]
    return shared, []


def _score_skills(agent: Agent, adapter: np.ndarray) -> dict[str, float]:
    """Return an adapter's held-out accuracy by skill, without exporting it."""
    agent.policy.set(adapter)
    metrics, _ = held_out_accuracies(agent.policy, agent.recipe, agent.number)
    return {skill: metrics[f"accuracy/{skill}"] for skill in agent.recipe.tasks.skills}
