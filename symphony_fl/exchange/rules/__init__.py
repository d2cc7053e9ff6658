"""Merge rules, A(.) and alpha of eq. 4, registered by name in `RULES`. In reading order:

rule.py              the protocol of a rule, and common helpers
average.py           eq. 4 on values; delta.py: on changes; choco.py: on distances to a public copy
epidemic.py          a state that all agents rebuild; combiners.py: how updates of one round are averaged
tree_sum.py          the same state from one sum per round; outer_step.py: the step size of both
noloco.py            a random partner and outer momentum
robust.py            limits on Byzantine updates; robust_combiners.py: the same for epidemic
"""

from __future__ import annotations

from symphony_fl.exchange.rules.average import Average
from symphony_fl.exchange.rules.choco import Choco
from symphony_fl.exchange.rules.delta import Delta
from symphony_fl.exchange.rules.epidemic import Epidemic
from symphony_fl.exchange.rules.noloco import NoLoCo
from symphony_fl.exchange.rules.robust import Clipped, Middle
from symphony_fl.exchange.rules.robust_combiners import build_combiner
from symphony_fl.exchange.rules.rule import MergeError, Rule
from symphony_fl.exchange.rules.tree_sum import TreeSum

RULES: dict[str, type] = {
    "average": Average,
    "delta": Delta,
    "choco": Choco,
    "epidemic": Epidemic,
    "noloco": NoLoCo,
    "tree": TreeSum,
}
"""Merge rules by name."""

ROBUST = ("none", "clip", "median", "trimmed")
"""The defences against Byzantine updates; see `robust.py`, and `robust_combiners.py` for epidemic."""


def build_rule(
    name: str,
    size: int,
    *,
    number: int = 0,
    agents: int = 2,
    alpha: float = 1.0,
    scaling: str = "mixing",
    momentum: float = 0.0,
    gamma: float = 0.5,
    combine: str = "agents",
    eta: float = 1.0,
    keep: float = 0.0,
    window: int = 32,
    hops: int = 32,
    step: float = 0.7,
    pull: float = 0.9,
    robust: str = "none",
    clip: float = 1.5,
    trim: float = 0.25,
    agreement: float = -3.0,
    decay: float = 0.0,
) -> Rule:
    """Build a merge rule with a fresh state. The defaults are those of a recipe with disjoint skills.

    Parameters
    ----------
    name : a key of `RULES`.
    size : the number of parameters, P.
    number, agents : the agent's index and N (epidemic).
    alpha : mixing factor (average, delta).
    scaling : mixing or sum (delta).
    momentum : of delta's average and of noloco's outer step.
    gamma : choco's consensus step.
    combine, eta, keep, window, hops, decay : epidemic's; tree reads eta, window and decay.
    step, pull : noloco's.
    robust : one of `ROBUST`; clip, trim and agreement are its arguments.

    Raises
    ------
    MergeError
        Unknown name, an argument out of range, or a robust variant the rule cannot have.
    """
    if name not in RULES:
        raise MergeError(f"rule={name!r}: must be one of {', '.join(RULES)}")
    if robust not in ROBUST:
        raise MergeError(f"robust={robust!r}: must be one of {', '.join(ROBUST)}")
    if name == "epidemic":
        if combine not in ("agents", "senders"):
            raise MergeError(f"combine={combine!r}: must be agents or senders")
        combiner = build_combiner(
            combine if robust == "none" else robust, size, agents, trim, clip, agreement
        )
        return Epidemic(size, number, combiner, eta, keep, window, hops, decay)
    if name == "tree":
        if robust != "none":
            raise MergeError(f"robust={robust!r}: must be none for tree, which merges only sums")
        return TreeSum(size, number, build_combiner("agents", size, agents), eta, 0.0, window, window, decay)
    rule: Rule
    if name == "average":
        rule = Average(size, alpha)
    elif name == "delta":
        rule = Delta(size, alpha, scaling, momentum)
    elif name == "choco":
        rule = Choco(size, gamma)
    else:
        rule = NoLoCo(size, momentum, step, pull)
    return defend_rule(rule, size, robust, clip, trim)


def defend_rule(rule: Rule, size: int, robust: str, clip: float = 1.5, trim: float = 0.25) -> Rule:
    """Wrap a rule in a defence against Byzantine updates: "clip", "median" or "trimmed". "none" returns it as it is.

    `clip` multiplies the clipping radius, and `trim` is the share dropped at each end. Raises MergeError if the rule
    does not support the defence.
    """
    if robust == "clip":
        return Clipped(rule, size, clip)
    if robust == "none":
        return rule
    return Middle(rule, size, None if robust == "median" else trim)
