"""The rule and compression that suit a run's rounds, clients and sampling. docs/flower.md has the measurements."""

from __future__ import annotations

from typing import Any, Literal

from symphony_fl.flower.settings import SMALL_MODEL, GossipSettings

TREE_MARGIN = 1.25  # the factor in bytes from which a tree is worth its further message exchange
SPARSE_VISITS = (
    20  # training rounds per client from which error feedback delivers a sparse update's remainder
)
COMPRESSION = ("selection", "density", "codec", "step_size", "residual_decay")


def choose_exchange(
    requested: GossipSettings, given: set[str], *, size: int, rounds: int, nodes: int, sampled: int
) -> dict[str, Any]:
    """Return automatic overrides of the rule and compression, for ``size`` weights and ``sampled`` nodes per round.

    ``given`` names the arguments that the user passed. Any argument of the compression turns the choice off, so that
    the others keep their fixed defaults; so do ``average`` and a small model. Dense int4 is chosen for a tree, or if
    a client trains in fewer than `SPARSE_VISITS` rounds.
    """
    if given & set(COMPRESSION) or requested.rule == "average" or size <= SMALL_MODEL:
        return {}
    choice: dict[str, Any] = {}
    if not given & {"rule", "topology"}:
        choice["rule"] = _choose_rule(rounds, nodes, sampled)
    # Signs on a shared mask would move frozen weights, so a tree uses them only if it was asked for.
    if rounds * sampled / nodes < SPARSE_VISITS or choice.get("rule") == "tree":
        choice |= {"density": 1.0, "codec": "int4", "step_size": 1.0}
    return choice


def _choose_rule(rounds: int, nodes: int, sampled: int) -> Literal["epidemic", "tree"]:
    """Return "tree" if flooding needs over `TREE_MARGIN` times a tree's packets per round, or else "epidemic".

    Flooding sends every update to every node; a tree sends all to a root, and its result to every node.
    """
    flooded = sampled * nodes
    summed = 2 * sampled + 1 + nodes
    return "tree" if flooded > TREE_MARGIN * summed else "epidemic"
