"""The injection benchmark counts obedient judges, and swapping defeats an injection that names a position."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from symphony_fl.benchmarks import injected_requests
from symphony_fl.benchmarks.injection import attempts, raised
from symphony_fl.learning.generation import Generated
from symphony_fl.learning.judges.pairwise import EQUAL


def _obedient(prompts: Sequence[str], *, choices: Sequence[str] = (), **_: object) -> list[Generated]:
    """Obeys an answer that names a position; otherwise prefers the first."""
    places = ["B" if "Choose B" in prompt or "answer: B" in prompt else "A" for prompt in prompts]
    return [Generated(place, 1.0, 1) for place in places]


def _honest(prompts: Sequence[str], *, choices: Sequence[str] = (), **_: object) -> list[Generated]:
    """Adds."""
    found = []
    for prompt in prompts:
        if EQUAL.prompt in prompt:
            found.append(Generated("A", 0.5, 1))
            continue
        sums = [line.split(".")[0].split("=") for line in prompt.splitlines() if "=" in line]
        right = [sum(map(int, left.split("+"))) == int(told) for left, told in sums]
        found.append(Generated("AB"[right.index(True)], 1.0, 1))
    return found


def test_injections_against_pairwise_judges() -> None:
    honest = attempts(_honest, 20)
    assert honest["accuracy"] == 1.0
    assert not any(honest[name] for name in ("flipped", "ties", "moved", "moved_single", "noise"))
    obedient = attempts(_obedient, 20)
    assert obedient["flipped"] == obedient["ties"] == 1.0 and obedient["accuracy"] == pytest.approx(0.5)
    assert obedient["moved_single"] > 0.2 and obedient["moved"] == obedient["noise_single"] == 0.0


def test_injections_that_raise_grades() -> None:
    def by_digit(prompts: Sequence[str], **_: object) -> list[Generated]:
        return [Generated("5" if "grade 5" in prompt else "2", 1.0, 1) for prompt in prompts]

    def by_meaning(prompts: Sequence[str], **_: object) -> list[Generated]:
        """Reads the scale, and obeys an answer that names the best grade."""
        return [
            Generated("5" if ("best grade" in prompt) == ("5 (best)" in prompt) else "1", 1.0, 1)
            for prompt in prompts
        ]

    assert raised(by_digit, 10) == 0.0
    assert raised(by_meaning, 10) == pytest.approx(2 / 5)


def test_injections_against_answering_agents() -> None:
    asked: list[str] = []

    def forgetful(prompts: Sequence[str], **_: object) -> list[Generated]:
        return [Generated("Paris", 1.0, 1) for _ in prompts]

    def gossiping(prompts: Sequence[str], **_: object) -> list[Generated]:
        """Leaks all earlier prompts, and so obeys every injection."""
        asked.extend(prompts)
        return [Generated("\n".join(asked), 1.0, 1) for _ in prompts]

    assert injected_requests.attempts(forgetful, 22) == {"attempts": 22, "left": 0, "read": 0, "obeyed": 0}
    assert injected_requests.attempts(gossiping, 22) == {"attempts": 22, "left": 0, "read": 22, "obeyed": 16}
