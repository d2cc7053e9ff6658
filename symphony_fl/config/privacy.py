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
    canaries: int = option(
        0, "made-up rows added to each training file for an audit; simulations only", low=0, high=1000
    )
