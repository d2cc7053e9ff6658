"""Skills that take free text get the whole request as one step."""

from __future__ import annotations

import pytest

from symphony_fl.learning.skills import SKILLS
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.requests.clarification import ClarifyingQuestion
from symphony_fl.requests.orchestrator import understand
from symphony_fl.requests.readers import interpreter_of
from symphony_fl.requests.request import Request
from symphony_fl.requests.task_graph import Step, TaskGraph


@pytest.fixture(autouse=True)
def row_skills(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("banking", "travel"):
        monkeypatch.setitem(SKILLS, name, PromptAnswer(name, "", "train", "match", "", "", 8))


@pytest.mark.parametrize(
    ("skills", "text"),
    [
        (["gsm8k"], "Mira has $40. She buys 3 mugs at $6 each. How much money does she have left?"),
        (
            ["gsm8k"],
            "A crate holds 12 pears. Mira sells 5 of them and then buys 8 more. How many pears are there in total?",
        ),
        (["gsm8k"], "A bus drives 30 km each hour for 4 hours. What distance does it cover?"),
        (["banking"], "My new card never came in the post."),
        (["banking"], "reverse {0}, then\n sort it"),
        (["banking", "sort"], "My new card never came in the post."),
        (["banking", "travel"], "Banking: where is my card?"),
    ],
)
def test_one_step_with_the_whole_text(skills: list[str], text: str) -> None:
    assert understand(interpreter_of(skills, "phrases"), Request(text)) == TaskGraph(
        (Step(skills[0], (text,)),)
    )


def test_other_skills_are_still_parsed() -> None:
    graph = understand(interpreter_of(["banking", "sort"], "phrases"), Request("sort dbca"))
    assert graph == TaskGraph((Step("sort", ("dbca",)),))


def test_the_requester_chooses_among_several_skills() -> None:
    interpreter, request = interpreter_of(["banking", "travel"], "auto"), Request("Where is it?")
    assert isinstance(understand(interpreter, request), ClarifyingQuestion)
    assert understand(interpreter, request, ["travel"]) == TaskGraph((Step("travel", (request.text,)),))
