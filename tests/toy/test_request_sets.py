"""Labelled request sets, and the criterion for a correct interpretation."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from symphony_fl.requests.interpretation import Clause, not_offered
from symphony_fl.requests.skill_cards import Takes, cards_of
from symphony_fl.requests.task_graph import Part
from symphony_fl.toy.requests.benchmark import figures
from symphony_fl.toy.requests.benchmark.figures import FILES, measured
from symphony_fl.toy.requests.benchmark.rows import read_rows
from symphony_fl.toy.symbolic import SYMBOLIC

CARDS = {card.skill: card for card in cards_of([skill.name for skill in SYMBOLIC])}


class Told:
    """Understands each text as a test says."""

    name = "told"

    def __init__(self, read: dict[str, list[tuple[str, tuple[Part, ...]]]]) -> None:
        self._read = read

    def clauses(self, text: str) -> list[Clause]:
        """Of skills separated by "|"."""
        if not self._read[text]:
            raise not_offered(text)
        return [
            Clause(text, tuple(CARDS[name] for name in skills.split("|")), values)
            for skills, values in self._read[text]
        ]

    def values(self, takes: Takes, text: str) -> tuple[str, ...]:
        """Never asked."""
        raise NotImplementedError


def _rows(tmp_path: Path, *rows: dict[str, object]) -> Path:
    file = tmp_path / "set.jsonl"
    file.write_text("\n".join(map(json.dumps, rows)))
    return file


def test_criterion_of_a_correct_interpretation(tmp_path: Path) -> None:
    def row(text: str, kind: str, *steps: tuple[str, list[Part]]) -> dict[str, object]:
        return {"text": text, "kind": kind, "steps": [{"skill": skill, "on": on} for skill, on in steps]}

    two = (("sort", ["cab"]), ("max", ["74"]))
    file = _rows(
        tmp_path,
        row("right", "single", ("reverse", ["cab"])),
        row("wrong word", "single", ("reverse", ["cab"])),
        row("beyond the skill", "single", ("subtract", ["25", "17"])),
        row("asked for nothing", "single", ("sort", ["cab"])),
        row("other order", "compound", *two),
        row("chain", "compound", ("sort", ["cab"]), ("reverse", [0])),
        row("no chain", "compound", ("sort", ["cab"]), ("reverse", [0])),
        row("one of two", "ambiguous"),
        row("taken for clear", "ambiguous"),
        row("refused", "impossible"),
    )
    told = Told(
        {
            "right": [("reverse", ("cab",))],
            "wrong word": [("reverse", ("bad",))],
            "beyond the skill": [("subtract", ("17", "25"))],
            "asked for nothing": [("sort", ())],
            "other order": [("max", ("74",)), ("sort", ("cab",))],
            "chain": [("sort", ("cab",)), ("reverse", (0,))],
            "no chain": [("sort", ("cab",)), ("reverse", ("cab",))],
            "one of two": [("next|rotate", ("cab",))],
            "taken for clear": [("next", ("cab",))],
            "refused": [],
        }
    )
    found = measured(read_rows(file), told)
    assert found["right"] == {"single": 0.5, "compound": 2 / 3, "ambiguous": 0.5, "impossible": 1.0}
    assert found["asking back, F1"] == 0.5  # one of two found, one of two asked for nothing
    assert (found["requests"], found["beyond the skills"]) == (10, 1)


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("{", "line 2: JSONDecodeError"),
        ('{"text": "a", "kind": "single"}', "line 2: KeyError: 'steps'"),
        ('{"text": "a", "kind": "odd", "steps": []}', "kind = 'odd': must be one of single, compound"),
        ('{"text": "a", "kind": "single", "steps": []}', "a request of kind single cannot have 0 steps"),
        ('{"text": "a", "kind": "single", "steps": [{"skill": "fly", "on": []}]}', "skill = 'fly': must be"),
        ('{"text": "a", "kind": "single", "steps": [{"skill": "add", "on": ["1"]}]}', "add takes 2"),
        ('{"text": "a", "kind": "single", "steps": [{"skill": "max", "on": [0]}]}', "earlier steps"),
    ],
)
def test_a_malformed_line_is_named(tmp_path: Path, line: str, said: str) -> None:
    file = tmp_path / "set.jsonl"
    file.write_text('{"text": "hi", "kind": "impossible", "steps": []}\n' + line)
    with pytest.raises(ValueError, match=said):
        read_rows(file)


def test_the_sets_that_ship_can_be_read() -> None:
    for name in FILES:
        rows = read_rows(Path(figures.__file__).with_name(name))
        assert len(rows) >= 100 and {row.kind for row in rows} >= {"single", "compound"}
