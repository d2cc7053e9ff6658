"""theta_0 of a run of self-play: the initial adapter after the bootstrap, the same on every agent.

A sparse exchange restarts every agent from theta_0 and the changes that travelled. Anything that an agent
learnt alone before the first exchange is lost: with the bootstrap inside round 1, all rewards of round 2 were
0. So the bootstrap is part of theta_0. It depends on nothing that differs between the agents of a run, and is
built once per machine.

The start of the shipped recipes travels with the package (`model_cache.py`). Others are built on first use. A
build is deterministic on one machine, but another CPU may round differently. Then theta_0 differs, and so
does its digest, by which servers and neighbours reject the agent.
"""

from __future__ import annotations

import hashlib
import json
import logging
from pathlib import Path
from typing import Protocol

import numpy as np

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.model.model_cache import build_once, models_folder
from symphony_fl.learning.model.threads import one_thread
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.policy_gradient import PolicyGradient

logger = logging.getLogger(__name__)

VERSION = 1  # raise when the bootstrap's steps, a skill's questions or its form of proposals change
_FILE = "adapter.npy"
_SETTINGS = ("betas", "weight_decay", "max_grad_norm", "max_new_tokens", "temperature")


class Teacher(Protocol):
    """A supervised phase: `teach` trains the adapter in place, and `describe` returns all that determines it."""

    def describe(self, base: Base, form: TaskForm) -> dict[str, object]: ...
    def teach(self, gradient: PolicyGradient) -> object: ...


def common_start(
    policy: Policy,
    seed: int,
    bootstrap: Teacher,
    settings: GRPOSettings,
    name: str = "start",
    cache: Path | None = None,
) -> np.ndarray:
    """Return the adapter that all agents start from, float32 [P]: `Policy.initial` trained by the bootstrap.

    This is theta_0. It is trained at first use and cached on disk.

    Parameters
    ----------
    policy
        A build trains its adapter in place and restores it afterwards.
    seed
        The run's seed, which determines the initial adapter.
    settings
        How the bootstrap's optimizer and sampling are set; these are part of the digest.
    name
        The prefix of the cache folder's name; a digest follows.
    cache
        The folder of built models, default `models_folder`.

    Raises
    ------
    ValueError
        The cached file is not a valid adapter.
    """
    initial = policy.initial(seed)  # also initializes the frozen factors

    def build(folder: Path) -> None:
        """Train the initial adapter with the bootstrap, save it in `folder`, and restore the policy's adapter."""
        logger.warning(
            "training the initial adapter on the format of its tasks, once for all agents; caching it in %s",
            folder.parent,
        )
        before = policy.get()
        policy.set(initial)
        try:
            with one_thread():
                bootstrap.teach(PolicyGradient(policy, settings))
            np.save(folder / _FILE, policy.get(), allow_pickle=False)
        finally:
            policy.set(before)

    digest = start_digest(policy, initial, bootstrap, settings)
    folder = build_once(models_folder() if cache is None else cache, f"{name}-{digest}", build)
    start: np.ndarray = np.load(folder / _FILE, allow_pickle=False)
    if start.dtype != np.float32 or start.shape != initial.shape or not np.isfinite(start).all():
        raise ValueError(
            f"{folder / _FILE}: {start.dtype} {list(start.shape)}, "
            f"must be finite float32 {list(initial.shape)}; remove the folder to rebuild it"
        )
    return start


def start_digest(policy: Policy, initial: np.ndarray, bootstrap: Teacher, settings: GRPOSettings) -> str:
    """Return the start adapter's cache key: 24 hexadecimal digits over all its inputs except the CPU's rounding."""
    recipe = {
        "version": VERSION,
        "base": policy.frozen_digest.hex(),
        "layout": policy.layout.digest.hex(),
        "adapter": [policy.kind, policy.alpha, hashlib.sha256(initial.tobytes()).hexdigest()],
        **bootstrap.describe(policy.base, settings.form),
        "settings": {name: getattr(settings, name) for name in _SETTINGS},
    }
    return hashlib.sha256(json.dumps(recipe, sort_keys=True).encode()).hexdigest()[:24]
