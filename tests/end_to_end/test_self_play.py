"""The main job learns, from tasks that its agents wrote themselves."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import symphony_fl as sf

pytestmark = pytest.mark.warm

SMALL = """
    agents=2 tasks.skills=[reverse,swap] rounds=3 learner.steps=4 selfplay.bootstrap=150
    tasks.held_out=50 tasks.evaluate_every=3 tracking.agents=false tracking.plots=false
""".split()


@pytest.mark.integration
def test_a_small_form_of_the_main_job_learns(play: Callable[..., dict[str, Any]]) -> None:
    """Two agents, a skill each. Both know both at the end: 0.79, where this was written, of 0.48."""
    result = play("default", *SMALL)
    assert result["accuracy_before"] < 0.6
    assert result["accuracy_after"] > result["accuracy_before"] + 0.15
    assert result["parts"]["expertise"]["others"] > result["accuracy_before"] + 0.1, (
        "taught by the other agent"
    )
    assert result["parts"]["self-play"]["valid"] > 0.85


@pytest.mark.weekly  # the test above is its small form
def test_the_main_job_learns_from_its_own_tasks(tmp_path: Path) -> None:
    """Three of its 15 rounds."""
    figures = sf.run(
        "default",
        {"tracking.agents": False, "tracking.plots": False, "tasks.held_out": 20},
        rounds=3,
        in_process=True,
        folder=tmp_path / "run",
        progress=None,
    ).figures
    assert figures["accuracy_before"] < 0.42, (
        "of the common start: it taught the form of tasks, and no answers"
    )
    assert figures["accuracy_after"] > 0.5
    assert figures["parts"]["self-play"]["valid"] > 0.85
    assert figures["bytes_sent_per_agent"] < 12_500
