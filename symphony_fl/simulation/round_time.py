"""A run's simulated duration and time to accuracy on given devices and links.

The input is the run's history (`history.py`): each round's participants and every agent's bytes. `async_gossip` uses
such a clock while it runs. All other strategies have a round barrier, and the formulas below give the length of their
rounds. For an agent a in a round that begins at time t:

    c(g, n)    seconds to generate g samples and to train on n     `Fleet.compute`
    d, u       seconds to download and upload the round's bytes   `Hardware.download`, `upload`
    end(t, s)  when work of s seconds is done, outages included    `Fleet.end`; without outages t + s

The next round begins when the last agent is done. Evaluations take no time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from symphony_fl.config.options import Recipe
from symphony_fl.config.strategy import VirtualClockOptions
from symphony_fl.metrics.history import History
from symphony_fl.simulation.device_profiles import Fleet, recipe_fleet, round_samples

TRAINER = 0  # index of the trainer in centralized runs


class TimeError(ValueError):
    """Simulated time cannot be computed for a run."""


@dataclass(frozen=True)
class Traffic:
    """A round's workload: the `network` size, the participating `agents`, their `samples`, and bytes by agent.

    `samples` is per agent, or the total if there is a single trainer.
    """

    number: int
    network: int
    agents: tuple[int, ...]
    samples: int
    received: Mapping[int, float]
    sent: Mapping[int, float]


Barrier = Callable[[Fleet, Traffic, float], float]
"""(devices, the round's workload, its start time) -> its end time."""


def peers(fleet: Fleet, round: Traffic, start: float) -> float:
    """Return the time at which a gossip round ends: when the slowest agent has downloaded, trained and uploaded.

    That is max over a of end(t, d + c(n, n) + u).
    """
    return max(
        fleet.end(
            agent,
            start,
            fleet.agents[agent].download(round.received.get(agent, 0.0))
            + fleet.compute(agent, round.number, round.samples, round.samples)
            + fleet.agents[agent].upload(round.sent.get(agent, 0.0)),
        )
        for agent in round.agents
    )


def server(fleet: Fleet, round: Traffic, start: float) -> float:
    """Return a round's end with a central server, as in FedAvg: max over a of end(t, max(d, D) + c(n, n) + max(u, U)).

    The server's link is like agent 0's. D and U are the seconds that it takes to send and receive all agents' bytes.
    """
    link = fleet.agents[0]
    spread = link.upload(sum(round.received.values()))
    gathered = link.download(sum(round.sent.values()))
    return max(
        fleet.end(
            agent,
            start,
            max(spread, fleet.agents[agent].download(round.received.get(agent, 0.0)))
            + fleet.compute(agent, round.number, round.samples, round.samples)
            + max(gathered, fleet.agents[agent].upload(round.sent.get(agent, 0.0))),
        )
        for agent in round.agents
    )


def alone(fleet: Fleet, round: Traffic, start: float) -> float:
    """Return a round's end for one server that generates and then trains, without transfers: end(t, c(n, n))."""
    seconds = fleet.compute(TRAINER, round.number, round.samples, round.samples)
    return fleet.end(TRAINER, start, seconds)


def workers(fleet: Fleet, round: Traffic, start: float) -> float:
    """Return a round's end when agent 0 trains on older samples while w workers generate equal shares of the next.

    This is lag 1 or more (section 6.2, one step and two steps): the later of agent 0's end(t, d + c(0, n) + u) and
    the workers' maximum of end(t, d + c(n / w, 0) + u).
    """
    return max(_compute_generation_end(fleet, round, start), _compute_training_end(fleet, round, start))


def in_turn(fleet: Fleet, round: Traffic, start: float) -> float:
    """Return a round's end when w workers generate equal shares and agent 0 then trains on them (lag 0).

    With s the workers' maximum of end(t, d + c(n / w, 0) + u), the round ends at agent 0's end(s, d + c(0, n) + u).
    """
    return _compute_training_end(fleet, round, _compute_generation_end(fleet, round, start))


def _compute_training_end(fleet: Fleet, round: Traffic, start: float) -> float:
    """Return the time at which the trainer has downloaded, trained on all samples and uploaded, from `start`."""
    hardware = fleet.agents[TRAINER]
    seconds = hardware.download(round.received.get(TRAINER, 0.0)) + hardware.upload(
        round.sent.get(TRAINER, 0.0)
    )
    return fleet.end(TRAINER, start, seconds + fleet.compute(TRAINER, round.number, 0, round.samples))


def _compute_generation_end(fleet: Fleet, round: Traffic, start: float) -> float:
    """Return the time at which the slowest worker has downloaded, generated its equal share and uploaded."""
    others = [agent for agent in range(round.network) if agent != TRAINER]
    ends = []
    for agent in others:
        hardware = fleet.agents[agent]
        seconds = hardware.download(round.received.get(agent, 0.0)) + hardware.upload(
            round.sent.get(agent, 0.0)
        )
        seconds += fleet.compute(agent, round.number, round.samples / len(others), 0)
        ends.append(fleet.end(agent, start, seconds))
    return max(ends)


BARRIERS: dict[str, Barrier] = {
    "gossip": peers,
    "isolated": peers,
    "fedavg": server,
    "centralized": workers,
}
"""The formula for a round's end, by strategy."""


def barrier_of(recipe: Recipe) -> Barrier:
    """Return the function that computes a round's simulated end time under the recipe's strategy.

    Raises
    ------
    TimeError
        Its strategy has none.
    """
    if recipe.strategy.name == "centralized" and recipe.agents == 1:
        return alone
    name = recipe.strategy.name
    if name == "centralized" and not recipe.centralized.lag:
        return in_turn
    if name not in BARRIERS:
        raise TimeError(f"strategy = {name!r}: must be one of async_gossip, {', '.join(BARRIERS)}")
    return BARRIERS[name]


def round_ends(rounds: Iterable[Traffic], fleet: Fleet, barrier: Barrier) -> dict[int, float]:
    """Return the simulated end time of each round, given in order. Round 0 ends at time 0."""
    ends = {0: 0.0}
    now = 0.0
    for round in rounds:
        now = barrier(fleet, round, now)
        ends[round.number] = now
    return ends


def evaluated_seconds(
    history: History, recipe: Recipe, fleet: Fleet, barrier: Barrier | None = None
) -> dict[int, float]:
    """Return the simulated end time of each evaluated round on these devices.

    `barrier` defaults to the formula of the recipe's strategy. Agents without a round barrier ran by their own clock,
    whose times are returned unchanged: on other devices it would have been another run.

    Raises
    ------
    TimeError
        There are fewer devices than agents, the strategy has no formula, or a run without a round barrier is asked for
        other devices than it ran on.
    """
    if len(fleet.agents) < recipe.agents:
        raise TimeError(f"devices: got {len(fleet.agents)}, but each of the {recipe.agents} agents needs one")
    if recipe.asynchronous:
        return _read_recorded_clock(history, recipe, fleet)
    ends = round_ends(_read_traffic(history, recipe), fleet, barrier or barrier_of(recipe))
    return {round: ends[round] for round in history.rounds("evaluate") if round in ends}


def time_to_accuracy(
    history: History, threshold: float, recipe: Recipe, fleet: Fleet, barrier: Barrier | None = None
) -> float | None:
    """Return the simulated seconds until the mean accuracy over skills and agents first reaches `threshold`.

    Return None if it never does. Nothing is interpolated between evaluations.

    Raises
    ------
    TimeError
        As for `evaluated_seconds`.
    """
    accuracy = history.mean("evaluate", "accuracy/mean")
    seconds = evaluated_seconds(history, recipe, fleet, barrier)
    return min((seconds[round] for round in seconds if accuracy.get(round, 0.0) >= threshold), default=None)


def _read_traffic(history: History, recipe: Recipe) -> list[Traffic]:
    """Return each round's recorded workload. Bytes count on delivery, with the receiver's next message."""
    rounds = []
    for round in history.rounds("train"):
        agents = tuple(sorted({event.agent for event in history.events("train") if event.round == round}))
        recorded = {agent: history.metrics("bytes", round, agent) for agent in range(recipe.agents)}
        received = {agent: metrics.get("bytes/received", 0.0) for agent, metrics in recorded.items()}
        sent = {agent: metrics.get("bytes/sent", 0.0) for agent, metrics in recorded.items()}
        rounds.append(Traffic(round, recipe.agents, agents, round_samples(recipe), received, sent))
    return rounds


def _read_recorded_clock(history: History, recipe: Recipe, fleet: Fleet) -> dict[int, float]:
    """Return, for each evaluated round, the recorded clock in seconds at its last agent's evaluation.

    Raises TimeError if the run used a virtual clock with other devices than `fleet`.
    """
    if isinstance(recipe.clock, VirtualClockOptions) and recipe_fleet(recipe) != fleet:
        raise TimeError(
            "async_gossip: the run used different devices or links; rerun it with these clock settings"
        )
    seconds: dict[int, float] = {}
    for event in history.events("evaluate"):
        now = event.metrics.get("clock", 0.0)
        seconds[event.round] = max(now, seconds.get(event.round, 0.0))
    return seconds
