"""The benchmark of a GRPO step reports complete results. Their values are not judged here."""

from __future__ import annotations

import json

import pytest


@pytest.mark.slow
def test_results_are_complete_and_consistent() -> None:
    from symphony_fl.benchmarks.learn import run  # loads TRL

    figures = run(steps=2, prompts=8, samples=8, rounds=3, skills=("reverse", "max"))
    assert json.loads(json.dumps(figures)) == figures
    for name in ("grpo", "modules", "trl"):
        learner = figures[name]
        low, high = learner["spread"]
        assert 0 < low <= learner["seconds_per_step"] <= high
        assert 0 < sum(learner["phases"].values()) <= 1.5 * learner["seconds_per_step"]
        assert learner["cpu_ms_per_step"] > 0
    for name in ("grpo", "modules"):
        assert 0 < sum(figures[name]["cpu_ms"].values()) <= 1.5 * figures[name]["cpu_ms_per_step"]
    assert figures["trl"]["cpu_ms"] is None
    assert figures["forward"] == "llama_forward"
    assert figures["grpo"]["tokens_per_step"] == figures["modules"]["tokens_per_step"]
    assert figures["ratio"] == figures["grpo"]["seconds_per_step"] / figures["trl"]["seconds_per_step"]
    assert figures["ratio_to_modules"] > 0
