"""Options of how agents work together: strategies and clocks."""

from __future__ import annotations

from typing import ClassVar, Literal

from symphony_fl import registry
from symphony_fl.config.option import ComponentOptions, option


class GossipOptions(ComponentOptions):
    """Neighbours exchange updates after every round. Subclass this for a plug-in gossip strategy."""

    name: str = "gossip"


class AsyncGossipOptions(ComponentOptions):
    """Gossip without a round barrier (sections 5.1, 5.4)."""

    name: Literal["async_gossip"] = "async_gossip"
    max_staleness: int = option(
        32,
        "maximum staleness in receiver rounds; older updates are rejected (choco: given no weight); also"
        " the rounds of outgoing messages retained for server recovery",
        low=0,
        high=1000,
    )
    staleness_power: float = option(
        0.5,
        "exponent a in the merge weight (1 + staleness)^-a (not epidemic)",
        low=0,
        high=10,
    )
    deadline: float = option(
        6.0,
        "k in the retry timeout, median + k MAD of the agent's recent response times",
        above=0,
        high=1000,
    )
    deadline_floor: float = option(30.0, "minimum retry timeout, in seconds", above=0)
    start_with: int = option(0, "agents required to start; others may join later; 0: all", low=0, high=100000)


class AutonomousOptions(ComponentOptions):
    """Devices drive their own rounds; the server starts the run and collects metrics (sections 3, 5.1)."""

    name: Literal["autonomous"] = "autonomous"
    open_ended: bool = option(
        False, "train until strategy.seconds or `symphony stop`, instead of for `rounds`"
    )
    seconds: float = option(0.0, "time after which no further round starts; 0: no limit", low=0, high=1e9)
    max_wait: float = option(
        30.0,
        "seconds to wait for a live peer's update, extended if rounds are long; 0: never wait",
        low=0,
        high=86400,
    )
    peer_timeout: float = option(
        30.0, "seconds of silence after which a peer is routed around", low=2, high=3600
    )
    window: int = option(
        32,
        "rounds by which an update may be late; a longer absence ends in a state transfer",
        low=2,
        high=1000,
    )
    max_backlog: int = option(
        10000, "reports stored while the server is away; the oldest are dropped first", low=1, high=1000000
    )


class FedAvgOptions(ComponentOptions):
    """Flower's own FedAvg, the baseline."""

    unread: ClassVar = ("topology", "exchange")
    name: Literal["fedavg"] = "fedavg"
    dtype: Literal["float32", "bfloat16"] = option("float32", "precision of the adapters in both directions")


class IsolatedOptions(ComponentOptions):
    """No exchange at all."""

    unread: ClassVar = ("topology", "exchange")
    name: Literal["isolated"] = "isolated"


class CentralizedOptions(ComponentOptions):
    """Agent 0 trains, the others generate (section 6.2)."""

    unread: ClassVar = ("topology",)
    name: Literal["centralized"] = "centralized"
    lag: int = option(
        0,
        "minimum policy lag between sampling and training, in steps; 0: synchronous",
        low=0,
        high=32,
    )
    slack: int = option(
        2,
        "policy lag tolerated beyond lag and the broadcast tree's depth; raise it for limited bandwidth,"
        " at the cost of letting workers choose among more versions",
        low=0,
        high=64,
    )
    parts: int = option(4, "batches into which a step's tasks are split among workers", low=1, high=4096)
    fanout: int = option(
        0,
        "fan-out of the weight broadcast tree; 0: the trainer sends to all workers",
        low=0,
    )
    send: Literal["weights", "changes"] = option(
        "weights",
        "weights: send the latest weights in full; changes: send the difference from the workers' copy, "
        "sparsified by exchange.selection with error feedback (SPARTA)",
    )
    whole_every: int = option(
        0,
        "send every nth version in full, for workers that missed a change; 0: never (send=changes)",
        low=0,
    )
    momentum: float = option(
        0.0,
        "m in the worker's update w <- m w + (1 - m) copy, applied after each change (section 6.3; "
        "send=changes)",
        low=0,
        high=0.99,
    )
    chunk: int = option(16384, "chunk size for weight broadcasts, in bytes", low=1024, high=1 << 24)
    bandwidth: int = option(0, "bytes of weights sent to each worker per step; 0: unlimited", low=0)
    tolerance: float = option(
        0.01,
        "largest difference between a recorded log-probability and the trainer's own; the default value is "
        "widened for a 16-bit model.dtype",
        above=0,
        high=10,
    )
    chance_tolerance: float = option(
        1e-4,
        "maximum distance between a token's uniform draw and its CDF interval; the default value is widened "
        "for a 16-bit model.dtype, which weakens the check",
        above=0,
        high=1,
    )


registry.add(
    "strategies",
    (
        GossipOptions,
        AsyncGossipOptions,
        AutonomousOptions,
        FedAvgOptions,
        IsolatedOptions,
        CentralizedOptions,
    ),
)


class VirtualClockOptions(ComponentOptions):
    """Simulate round durations reproducibly from the recipe."""

    name: Literal["virtual"] = "virtual"
    seconds_per_round: float = option(
        60.0, "virtual seconds that a round takes an agent of speed 1", above=0, high=1e9
    )
    speeds: list[str] = option(
        [], "relative speeds or device names, assigned to agents cyclically; empty: all 1"
    )
    jitter: float = option(0.0, "standard deviation of the logarithm of a round's duration", low=0, high=2)
    bandwidths: list[str] = option(
        [],
        "link speeds in Mbit/s (10, or 5/50 for up/down), assigned cyclically; empty: instant transfers",
    )
    latency: float = option(0.0, "seconds added to each transfer", low=0, high=3600)
    availability: list[float] = option(
        [], "fractions of time online, assigned cyclically; empty: always online"
    )
    outage: float = option(300.0, "length of each online or offline period, in seconds", above=0, high=1e9)


class WallClockOptions(ComponentOptions):
    """Replies are taken as they arrive (async_gossip)."""

    name: Literal["wall"] = "wall"


registry.add("clocks", (VirtualClockOptions, WallClockOptions))
