"""The warnings of simulated agents reach the terminal once."""

import logging

import pytest

from symphony_fl.launch import agent_warnings
from symphony_fl.launch.progress import no_steps, pass_on


@pytest.fixture
def warn(monkeypatch, capsys):
    """Log warnings in an agent, and return the lines of the run's log and of the terminal."""
    monkeypatch.setattr(agent_warnings, "_formatter", agent_warnings.FirstWarnings())

    def run(*texts):
        with agent_warnings.show_agent_warnings():
            for text in texts:
                logging.getLogger("symphony_fl.sources").warning("%s", text)
        logged, shown = capsys.readouterr().err.splitlines(), []
        for line in logged:
            pass_on(line, shown.append, no_steps)
        return logged, shown

    return run


def test_a_repeated_warning_stays_in_the_log(warn):
    texts = "round 1: query failed", "round 2: query failed", "round 2: export failed"
    logged, shown = warn(*texts)
    assert shown == [f"agent: {texts[0]}", f"agent: {texts[2]}"]
    assert logged[1] == texts[1]


def test_a_tool_can_neither_flood_nor_control_the_terminal(warn):
    _, shown = warn(*(f"tool_{index} said \x1b[2J\nsymphony: done" for index in range(100)))
    assert len(shown) == agent_warnings.MAX_SHOWN
    assert all(line.isprintable() and line.startswith("agent: tool_") for line in shown)
