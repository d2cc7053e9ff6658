"""Options of the network: the communication graph, and Byzantine agents for experiments."""

from __future__ import annotations

from typing import Annotated, Literal

from symphony_fl import registry
from symphony_fl.config.option import Chosen, ComponentOptions, Options, option


class GuestOptions(Options):
    """Late joiners, numbered after the recipe's agents."""

    most: int = option(
        0,
        "maximum concurrent late joiners; requires gossip or autonomous, with the epidemic rule",
        low=0,
        high=1000,
    )
    after: int = option(0, "rounds to complete before admitting late joiners", low=0)


class RingOptions(ComponentOptions):
    """Two neighbours each."""

    name: Literal["ring"] = "ring"


class FullOptions(ComponentOptions):
    """Every agent is every other's neighbour."""

    name: Literal["full"] = "full"


class TorusOptions(ComponentOptions):
    """A grid whose edges wrap around."""

    name: Literal["torus"] = "torus"


class HypercubeOptions(ComponentOptions):
    """log2 N neighbours; N must be a power of two."""

    name: Literal["hypercube"] = "hypercube"


class KRegularOptions(ComponentOptions):
    """A random graph in which all agents have the same number of neighbours."""

    name: Literal["k_regular"] = "k_regular"
    degree: int = option(3, "neighbours per agent", low=1)


class FreshKRegularOptions(ComponentOptions):
    """A random regular graph, resampled every round."""

    name: Literal["fresh_k_regular"] = "fresh_k_regular"
    degree: int = option(3, "neighbours per agent", low=1)


class ExponentialOptions(ComponentOptions):
    """Neighbours at distances 1, 2, 4, ..."""

    name: Literal["exponential"] = "exponential"


class OnePeerExponentialOptions(ComponentOptions):
    """One neighbour a round, at distances 1, 2, 4, ... in turn."""

    name: Literal["one_peer_exponential"] = "one_peer_exponential"


class RandomPairsOptions(ComponentOptions):
    """One random partner a round."""

    name: Literal["random_pairs"] = "random_pairs"


class SmallWorldOptions(ComponentOptions):
    """A ring lattice, some of whose edges are rewired (Watts and Strogatz)."""

    name: Literal["small_world"] = "small_world"
    degree: int = option(3, "neighbours per agent before rewiring", low=1)
    probability: float = option(0.2, "rewiring probability of an edge", low=0, high=1)


class EdgesOptions(ComponentOptions):
    """An explicit graph."""

    name: Literal["edges"] = "edges"
    edges: list[list[int]] = option([], "pairs of agent numbers")


registry.add(
    "topologies",
    (
        RingOptions,
        FullOptions,
        TorusOptions,
        HypercubeOptions,
        KRegularOptions,
        FreshKRegularOptions,
        ExponentialOptions,
        OnePeerExponentialOptions,
        RandomPairsOptions,
        SmallWorldOptions,
        EdgesOptions,
    ),
)


class NoAttackOptions(ComponentOptions):
    """All agents are honest."""

    name: Literal["none"] = "none"


class SignFlipOptions(ComponentOptions):
    """The negative of the honest update."""

    name: Literal["sign_flip"] = "sign_flip"


class ScaleOptions(ComponentOptions):
    """Scale up the honest update."""

    name: Literal["scale"] = "scale"
    strength: float = option(100.0, "norm as a multiple of the honest update's", above=0)


class RandomAttackOptions(ComponentOptions):
    """Send random noise."""

    name: Literal["random"] = "random"
    strength: float = option(100.0, "norm as a multiple of the honest update's", above=0)


class ColludeOptions(ComponentOptions):
    """Send the same noise from all Byzantine agents."""

    name: Literal["collude"] = "collude"
    strength: float = option(100.0, "norm as a multiple of the honest update's", above=0)


class FreeRideOptions(ComponentOptions):
    """Receive updates without contributing a change."""

    name: Literal["free_ride"] = "free_ride"


class MaximumOptions(ComponentOptions):
    """Oppose the honest update with the largest values that receivers accept."""

    name: Literal["maximum"] = "maximum"


class EquivocateOptions(ComponentOptions):
    """The honest update to one neighbour, its opposite to the others."""

    name: Literal["equivocate"] = "equivocate"


class SilentOptions(ComponentOptions):
    """No update at all; those of others are passed on."""

    name: Literal["silent"] = "silent"


registry.add(
    "attacks",
    (
        NoAttackOptions,
        SignFlipOptions,
        ScaleOptions,
        RandomAttackOptions,
        ColludeOptions,
        MaximumOptions,
        FreeRideOptions,
        EquivocateOptions,
        SilentOptions,
    ),
)


class AdversaryOptions(Options):
    """Byzantine agents for robustness experiments."""

    agents: list[int] = option([], "indices of the Byzantine agents")
    attack: Annotated[ComponentOptions, Chosen("attacks")] = option(NoAttackOptions(), "attack type")
    rounds: list[int] = option([], "rounds in which they attack; empty: all")
    ahead: int = option(0, "rounds by which they post-date their updates", low=0, high=100000)
