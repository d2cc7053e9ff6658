"""Byzantine attacks for robustness experiments. The attacker's envelope is well-formed and correctly signed.

Each attack transforms the update that an honest agent would send:

- sign_flip: negate it.
- scale: multiply it by `strength`.
- random: send Gaussian noise of `strength` times its norm, resampled every round.
- collude: send one direction shared by all attackers and rounds, with `strength` times its norm.
- maximum: negate it and give every coordinate magnitude `strength`, such as the largest that receivers accept.
- free_ride: send zeros, so the agent learns from the others without contributing.

Two attacks change delivery instead, in `clients/exchange/hostile.py`: equivocate sends the honest update to one
neighbour and its negation to the others, and silent sends nothing.

Li et al., "RSA: Byzantine-Robust Stochastic Aggregation Methods", AAAI 2019; Karimireddy, He and Jaggi,
"Byzantine-Robust Learning on Heterogeneous Datasets via Bucketing", ICLR 2022.
"""

from __future__ import annotations

import numpy as np

ATTACKS = ("none", "sign_flip", "scale", "random", "collude", "maximum", "free_ride", "equivocate", "silent")
"""The names of all attacks."""


def attack(name: str, movement: np.ndarray, strength: float, seed: int, agent: int, round: int) -> np.ndarray:
    """Return the vector that an attacker sends instead of the honest update `movement`. Both are float32 [P].

    Parameters
    ----------
    name : one of `ATTACKS`.
    strength : above 0; used by scale, random, collude and maximum.
    seed : the run's seed.
    agent, round : the sender's index and round.

    Raises
    ------
    ValueError
        The name is unknown.
    """
    if name not in ATTACKS:
        raise ValueError(f"attack={name!r}: must be one of {', '.join(ATTACKS)}")
    if name in ("none", "equivocate", "silent"):
        return movement
    if name == "sign_flip":
        return -movement
    if name == "maximum":
        opposite: np.ndarray = np.sign(movement) * np.float32(-strength)
        return opposite
    if name == "free_ride":
        return np.zeros_like(movement)
    if name == "scale":
        scaled: np.ndarray = np.float32(strength) * movement
        return scaled
    stream = [seed, 0] if name == "collude" else [seed, 1, agent, round]
    noise = np.random.default_rng(stream).standard_normal(movement.size, dtype=np.float32)
    length = strength * float(np.linalg.norm(movement)) / float(np.linalg.norm(noise))
    return noise * np.float32(length)
