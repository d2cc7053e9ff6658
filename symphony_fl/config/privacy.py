"""Options of differentially private training."""

from __future__ import annotations

from symphony_fl.config.option import Options, option


class PrivacyOptions(Options):
    """Differential privacy of each agent's rows, against its peers and the server."""

    epsilon: float = option(0.0, "most that an agent spends in this run; 0: no privacy", low=0, high=1000)
    delta: float = option(1e-5, "delta of the guarantee", low=1e-12, high=0.01)
    unit: str = option("", "column whose value names the protected unit, such as a patient; empty: each row")
    units: int = option(
        0,
        "public estimate of an agent's units; a step takes each with probability learner.supervised, or else "
        "learner.prompts, over this",
        low=0,
    )
    noise: float = option(1.0, "standard deviation of the noise, in units of clip", low=0.1, high=10000)
    clip: float = option(1.0, "largest norm of a unit's gradient", low=1e-6, high=1e6)
    layers: float = option(1.0, "fraction of the layers that train, counted from the last", above=0, high=1)
    whiten: int = option(
        0,
        "strongest directions of each layer's input that a new adapter's A damps, measured on made-up rows",
        low=0,
        high=128,
    )
    warm_start: int = option(
        0, "steps that teach a new adapter the names of tasks.rows.labels, on made-up rows", low=0, high=1000
    )
    canaries: int = option(
        0, "made-up rows added to each training file for an audit; simulations only", low=0, high=1000
    )
    plan_epsilon: float = option(
        0.0,
        "part of epsilon that `train` spends on noisy counts of the units and, without test rows, their labels",
        low=0,
        high=1000,
    )

    @property
    def has_public_start(self) -> bool:
        """Whether the initial adapter is prepared on made-up rows."""
        return bool(self.whiten or self.warm_start)
