"""Roles, task assignment, the broadcast tree and validation of the `centralized` strategy.

Agent 0 is the trainer, all others are rollout workers; a trainer without workers generates itself. A round is one
step. The tasks of a step, and the parts they are dealt out in, are the same however many workers there are.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial

import numpy as np

from symphony_fl.build.allowed_values import reject_value
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError
from symphony_fl.config.strategy import CentralizedOptions

TRAINER = 0

_STREAM = 0x52  # separates the rollouts' RNG stream from others with the same seed


def is_centralized(recipe: Recipe) -> bool:
    """Return whether agent 0 trains and the others sample for it."""
    return isinstance(recipe.strategy, CentralizedOptions)


def workers(agents: int) -> range:
    """Return the indices of the rollout workers: all agents but the trainer, agent 0."""
    return range(1, agents)


def parts_of(agent: int, agents: int, parts: int) -> list[int]:
    """Return the indices of the batches, out of `parts` per step, whose rollouts an agent samples.

    Workers get them round-robin. The trainer gets none, or all if it has no workers.
    """
    if agents == 1:
        return list(range(parts))
    return [] if agent == TRAINER else list(range(agent - 1, parts, agents - 1))


def dealt[Item](tasks: Sequence[Item], part: int, parts: int) -> list[Item]:
    """Split a step's tasks into `parts` contiguous batches, differing in size by at most one; return batch `part`."""
    bounds = [len(tasks) * index // parts for index in range(parts + 1)]
    return list(tasks[bounds[part] : bounds[part + 1]])


def rollout_seed(seed: int, step: int, part: int) -> int:
    """Return the sampling seed of batch `part` of a step. It does not depend on the worker, so the trainer knows it."""
    return int(np.random.SeedSequence([seed, _STREAM, step, part]).generate_state(1)[0])


def children(agent: int, agents: int, fanout: int, present: Collection[int]) -> list[int]:
    """Return the agents to which an agent forwards weights, in a heap-ordered tree with `fanout` children per node.

    A child that is not in `present` is listed, so that its copy is queued for later, and so are its own children.
    With `fanout` 0 the trainer serves all workers.
    """
    if not fanout:
        return list(workers(agents)) if agent == TRAINER else []
    recipients: list[int] = []
    for child in _heap_children(agent, agents, fanout):
        recipients += [child] if child in present else [child, *children(child, agents, fanout, present)]
    return recipients


def hands_on(agent: int, agents: int, fanout: int) -> bool:
    """Return whether an agent has children in the weight broadcast tree; always False with `fanout` 0."""
    return bool(fanout) and len(_heap_children(agent, agents, fanout)) > 0


def depth(agents: int, fanout: int) -> int:
    """Return the number of steps that weights need to reach the furthest worker: one per edge of the tree."""
    if not fanout:
        return 1
    edges = 0
    agent = agents - 1
    while agent > TRAINER:
        agent = (agent - 1) // fanout
        edges = edges + 1
    return edges


def usual_age(agents: int, fanout: int, lag: int) -> int:
    """Return the normal staleness, in steps, of the furthest worker's weights, given the minimum policy `lag`.

    With a lag, workers and trainer work concurrently and weights travel one edge of the broadcast tree per step, so
    it is max(lag, depth). Otherwise the first edge takes no time, and it is depth - 1.
    """
    hops = depth(agents, fanout)
    return max(lag, hops) if lag else hops - 1


def oldest_age(recipe: Recipe) -> int:
    """Return the largest staleness, in steps, at which rollouts are accepted."""
    options = recipe.centralized
    return usual_age(recipe.agents, options.fanout, options.lag) + options.slack


def kept_outboxes(recipe: Recipe) -> int:
    """Return how many steps of sent messages an agent retains, so that a server that lost them can recover them."""
    options = recipe.centralized
    return 2 + options.lag + depth(recipe.agents, options.fanout)


def check_centralized(recipe: Recipe) -> None:
    """Reject options that `centralized` does not support, and a single agent under other strategies but `isolated`.

    Raises
    ------
    RecipeError
        Names the field, its value and the allowed values.
    """
    if not is_centralized(recipe):
        if recipe.agents < 2 and recipe.strategy.name != "isolated":
            raise RecipeError("agents = 1: must be at least 2 unless strategy is 'centralized' or 'isolated'")
        return
    options = recipe.centralized
    for field, value, required in (
        ("learner", recipe.learner.name, "grpo"),
        ("learner.steps", recipe.learner.steps, 1),
        ("tasks.split", recipe.tasks.split, "all"),
        ("memory", recipe.memory.name, "none"),
        ("selfplay", recipe.selfplay.name, "none"),
        ("reward", recipe.reward.name, "local"),
        ("exchange.encryption", recipe.exchange.encryption, "none"),
        ("ledger", recipe.ledger, False),
    ):
        if value != required:
            _reject(field, value, repr(required))
    if options.send == "weights":
        if recipe.exchange.selection.name != "dense":
            _reject(
                "exchange.selection", recipe.exchange.selection.name, "'dense' for strategy.send = 'weights'"
            )
        for field, setting in (("momentum", options.momentum), ("whole_every", options.whole_every)):
            if setting:
                _reject(f"strategy.{field}", setting, "0 for strategy.send = 'weights'")
    if not recipe.agents - 1 <= options.parts <= recipe.learner.prompts:
        allowed = f"between the number of workers ({recipe.agents - 1}) and learner.prompts ({recipe.learner.prompts})"
        _reject("strategy.parts", options.parts, allowed)
    if recipe.agents == 1 and options.lag:
        _reject("strategy.lag", options.lag, "0 when there are no workers (agents = 1)")


def _heap_children(agent: int, agents: int, fanout: int) -> range:
    """Return the ids of `agent`'s children in a `fanout`-ary tree of `agents` nodes, numbered breadth-first from 0."""
    first = agent * fanout + 1
    return range(min(first, agents), min(first + fanout, agents))


_reject = partial(reject_value, "centralized")
