"""A run's privacy spending and audit, for its result, summary and model card."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from symphony_fl.metrics.history import History

SIGNIFICANCE = 0.01


def summarize_privacy(history: History) -> dict[str, Any]:
    """Return the result's items `privacy` and `audit`, where the agents reported them."""
    summary: dict[str, Any] = {}
    if events := [event for event in history.events("train") if "privacy/epsilon" in event.metrics]:
        summary["privacy"] = {
            "epsilon": max(event.metrics["privacy/epsilon"] for event in events),
            "delta": max(event.metrics.get("privacy/delta", 0.0) for event in events),
            "exhausted": sorted({event.agent for event in events if event.metrics.get("privacy/withheld")}),
        }
    final = list(history.events("evaluate", max(history.rounds("evaluate"), default=0)))
    canaries, recovered = (
        int(sum(event.metrics.get(f"audit/{name}", 0) for event in final))
        for name in ("canaries", "recovered")
    )
    if 0 <= recovered <= canaries and 0 < canaries < 2**31:  # reports are untrusted
        from scipy.special import bdtrc

        p_value = float(bdtrc(recovered - 1, canaries, 0.5))
        summary["audit"] = {"canaries": canaries, "recovered": recovered, "p_value": p_value}
    return summary


def describe_privacy(result: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return the summary's lines on the spending and the audit."""
    lines = []
    if privacy := result.get("privacy"):
        lines.append(
            ("privacy", "epsilon {epsilon:.2f}, delta {delta:g}  (most of any agent)".format(**privacy))
        )
    if audit := result.get("audit"):
        finding = (
            "a peer guesses {recovered} of {canaries} planted answers; chance is half, p = {p_value:.2g}"
        )
        caveat = "" if audit["p_value"] < SIGNIFICANCE else "  (no leak found, which is no guarantee)"
        lines.append(("audit", finding.format(**audit) + caveat))
    return lines


def list_privacy_warnings(result: Mapping[str, Any]) -> list[str]:
    """Return the warnings about a spent budget and a leak."""
    lines = []
    if agents := result.get("privacy", {}).get("exhausted"):
        who = "this device" if "member" in result else f"agent {', '.join(map(str, agents))}"
        lines.append(f"{who} ran out of privacy budget, and then only received")
    if result.get("audit", {}).get("p_value", 1.0) < SIGNIFICANCE:
        fix = "lower" if "privacy" in result else "set"
        lines.append(f"the audit found a leak: an agent's adapter reveals another's rows; {fix} --epsilon")
    return lines
