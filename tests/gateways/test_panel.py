"""Agents judge what others answered, where no program can."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest
from answering_run import answering_run
from pretrained import smollm2_or_skip

from symphony_fl.benchmarks.simulated_judges import StubbornJudge
from symphony_fl.config.recipe import RecipeError
from symphony_fl.gateways.app import parts_of
from symphony_fl.gateways.context import Parts
from symphony_fl.gateways.store import COMPLETED, Entry
from symphony_fl.gateways.views import AnswerView, StepView
from symphony_fl.learning.feedback.contents import Preference
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.requests.request import Request
from symphony_fl.serving import panel
from symphony_fl.serving.panel import Panels


def test_a_panel_that_can_never_convene_is_rejected(parts: Parts) -> None:
    with pytest.raises(RecipeError, match="--panel: the run has 2 agents, but a panel needs at least 5"):
        Panels(parts.desk.agents)


def test_a_panel_where_programs_check_everything_is_rejected(tmp_path: Path) -> None:
    answering_run(tmp_path / "run", [{"reverse": 0.5}] * 5)
    with pytest.raises(RecipeError, match="--panel: every skill of this run has a verifier"):
        parts_of(tmp_path / "run", panel=True)


@pytest.mark.slow
def test_other_agents_compare_answers_and_the_answering_agents_get_the_feedback(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    smollm2_or_skip()
    skills = [{"nq": 0.1 * number} for number in range(5)]
    answering_run(tmp_path / "run", skills, ["model.name=smollm2", "tasks.held_out=5"])
    parts = parts_of(tmp_path / "run", panel=True)
    first, second, *judges = parts.run.agents
    asked = "What is the capital of France?"
    answers = [
        AnswerView(id=f"{n:032x}", text=text, agent=agent.did, adapter="", confidence=0.5, reward=None)
        for n, (text, agent) in enumerate([("Paris", first), ("I like green soup very much.", second)])
    ]
    step = StepView(skill="nq", question=asked, answers=answers, elected=answers[0].id)
    outcome = {"steps": [step.model_dump()], "answer": "Paris"}
    said: list[str] = []
    voice = parts.desk.agents.voice
    parts.desk.agents.voice = lambda did: (said.append(did), voice(did))[1]  # type: ignore[method-assign]

    def learnt(consent: bool) -> list[object]:
        request = Request(asked, consent=consent)
        parts.judging.have_compared(Entry("a" * 32, "", COMPLETED, 0.0, request, (), outcome))
        with closing(FeedbackStore(first.home / FILE)) as store:
            return [record.content for record in store]

    assert learnt(False) == [] and not said
    assert learnt(True) == [], "SmolLM2 names the first answer, whatever it is"
    assert set(said) == {judge.did for judge in judges}, "all were examined"
    monkeypatch.setattr(panel, "passes", lambda *examined: True)
    parts.judging._panels = Panels(parts.desk.agents)
    parts.desk.agents.voice = lambda did: StubbornJudge("Paris")  # type: ignore[method-assign]
    (found,) = learnt(True)
    assert isinstance(found, Preference) and (found.chosen, found.rejected) == tuple(a.text for a in answers)
