"""Requests are routed among skills without being cut. All texts are model-written."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
from huggingface_hub import constants
from hypothesis import given
from hypothesis import strategies as st
from pretrained import encoder_or_skip

import symphony_fl as sf
from symphony_fl.build.checks import check_recipe
from symphony_fl.build.components import build_row_skill
from symphony_fl.learning.model.modules.hub import NotDownloaded
from symphony_fl.learning.skills import SKILLS
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.requests.clarification import ClarifyingQuestion
from symphony_fl.requests.orchestrator import Orchestrator, understand
from symphony_fl.requests.readers import interpreter_of
from symphony_fl.requests.request import Request, RequestError
from symphony_fl.requests.skill_cards import cards_of
from symphony_fl.requests.skill_classifier import SkillClassifier
from symphony_fl.requests.task_graph import Step, TaskGraph

BANKING = (
    "How do I change my PIN?",
    "Why was my transfer declined?",
    "I lost my card, please freeze it.",
    "There is a fee on my statement that I do not recognise.",
    "Can I top up my account with cash?",
    "When will my refund arrive?",
)
PEARS = (
    "A crate holds 12 pears. Mira sells 5 of them and then buys 8 more. How many pears are there in total?"
)


def whole(skill: str, text: str) -> TaskGraph:
    return TaskGraph((Step(skill, (text,)),))


@pytest.fixture(autouse=True)
def row_skills(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, description, examples in (
        ("banking", "help with a bank account", BANKING),
        ("savings", "help with a bank account", ()),
        ("travel", "", ()),
    ):
        skill = PromptAnswer(
            name, "", "train", "match", "", "", 8, description=description, example_requests=examples
        )
        monkeypatch.setitem(SKILLS, name, skill)


@pytest.fixture
def offline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(tmp_path))
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)


@pytest.mark.parametrize("skill", ["gsm8k", "nq", "hotpotqa", "text2sql"])
def test_any_text_reaches_a_sole_or_named_skill_unchanged(skill: str, offline: None) -> None:
    alone, among = interpreter_of([skill], "model"), interpreter_of(["sort", "travel", skill], "phrases")

    @given(st.text(min_size=1).filter(str.strip))
    def check(text: str) -> None:
        assert understand(alone, Request(text)) == whole(skill, text)
        assert understand(among, Request(text, skill=skill)) == whole(skill, text)

    check()


def test_an_unknown_skill_is_rejected_with_the_known_ones() -> None:
    orchestrator = Orchestrator(interpreter_of(["sort", "banking"], "phrases"), network=None)
    assert orchestrator.skills == ("sort", "banking")
    with pytest.raises(RequestError, match="skill = 'nq': must be one of sort, banking"):
        orchestrator.understand(Request("Who wrote Emma?", skill="nq"))


def test_a_named_parsed_skill_restricts_the_parser() -> None:
    interpreter = interpreter_of(["sort", "reverse", "banking"], "phrases")
    for text in ("dbca", "Please reverse the word dbca.", "sort or reverse dbca"):
        assert understand(interpreter, Request(text, skill="reverse")) == whole("reverse", "dbca")
    assert understand(interpreter, Request("reverse it", skill="reverse"), ["cab"]) == whole("reverse", "cab")
    with pytest.raises(RequestError, match="can only write a word backwards"):
        understand(interpreter, Request("sort dbca, then reverse it", skill="reverse"))


def test_embeddings_route_among_real_and_parsed_skills() -> None:
    encoder_or_skip()
    interpreter = interpreter_of(["banking", "gsm8k", "nq", "text2sql", "add", "subtract", "sort"], "model")
    for skill, text in (
        ("banking", "My new card never came in the post."),
        ("banking", "What is the sort code of my account?"),
        ("gsm8k", PEARS),
        ("gsm8k", "Mira has $40. She buys 3 mugs at $6 each. How much money does she have left?"),
        ("gsm8k", "A bus drives 30 km each hour for 4 hours. What distance does it cover?"),
        ("nq", "Who discovered penicillin?"),
        ("text2sql", "List the names of all ships, ordered by tonnage."),
    ):
        assert understand(interpreter, Request(text)) == whole(skill, text)
    assert understand(interpreter, Request("What is 56 plus 3?")) == whole("add", "56+3")
    # A question that was asked while the encoder was unavailable can still be answered.
    assert understand(interpreter, Request(PEARS), ["help with a bank account"]) == whole("banking", PEARS)


def test_without_the_encoder_the_requester_chooses(offline: None, caplog: pytest.LogCaptureFixture) -> None:
    orchestrator = Orchestrator(interpreter_of(["banking", "gsm8k"], "auto"), network=None)
    request = Request(PEARS)
    question = orchestrator.understand(request)
    assert question.choices == (
        "help with a bank account",
        "solve a word problem of grade-school mathematics",
    )
    assert "asked to choose a skill" in caplog.text
    for reply in (question.choices[1], "gsm8k"):
        assert orchestrator.understand(request, [reply]) == whole("gsm8k", PEARS)
        assert orchestrator.asked_back(request, [reply]) == [question]
    with pytest.raises(RequestError, match="must be one of help with"):
        orchestrator.understand(request, ["cooking"])
    with pytest.raises(RequestError, match="no clarifying question to answer"):
        orchestrator.understand(request, ["gsm8k", "again"])
    with pytest.raises(NotDownloaded):
        interpreter_of(["banking", "gsm8k"], "model")


def test_without_the_encoder_the_parser_cuts_nothing_unasked() -> None:
    interpreter, request = interpreter_of(["gsm8k", "add"], "phrases"), Request("What is 56 plus 3?")
    assert understand(interpreter, request).choices[1] == "add two numbers"
    assert understand(interpreter, request, ["add two numbers"]) == whole("add", "56+3")
    assert understand(interpreter, request, ["gsm8k"]) == whole("gsm8k", request.text)
    assert understand(interpreter, Request("add 56 and 3")) == whole("add", "56+3")


def test_a_skill_without_a_description_is_not_guessed(caplog: pytest.LogCaptureFixture) -> None:
    question = understand(
        interpreter_of(["banking", "travel"], "model"), Request("Can I travel with my card?")
    )
    assert isinstance(question, ClarifyingQuestion)
    assert "travel has no description" in caplog.text


def test_equal_descriptions_are_told_apart_by_name() -> None:
    question = understand(interpreter_of(["banking", "savings"], "phrases"), Request("Close it."))
    assert question.choices == ("banking", "savings")


def test_a_computed_skill_is_offered_only_texts_in_its_form() -> None:
    assert understand(interpreter_of(["multihop", "nq"], "phrases"), Request(PEARS)) == whole("nq", PEARS)
    assert understand(interpreter_of(["multihop"], "phrases"), Request(PEARS)).ambiguity == "generalise"


def test_the_classifier_keeps_a_class_with_few_examples() -> None:
    def embed(texts: list[str]) -> np.ndarray:
        return np.array([[float(text)] for text in texts])

    classifier = SkillClassifier({"low": ["-1"] * 50, "high": ["1"], "top": ["9", "9"]}, embed)
    assert [classifier.classify(text, ["low", "high"]) for text in ("-0.1", "0.1?")] == ["low", "high"]
    assert [classifier.classify(text, ["top", "low", "high"]) for text in ("-1", "1", "8")] == [
        "low",
        "high",
        "top",
    ]


def load_rows_recipe(folder: Path, options: str) -> sf.Recipe:
    (folder / "rows.csv").write_text("prompt,answer\n" + "".join(f"private {n},yes\n" for n in range(40)))
    (folder / "recipe.yaml").write_text(
        "model: {name: smollm2}\n"
        f"tasks: {{skills: [travel], split: all, rows: [{{name: travel, source: rows.csv, {options}}}]}}"
    )
    return check_recipe(sf.load_recipe(str(folder / "recipe.yaml")))


def test_only_the_recipes_texts_become_examples(tmp_path: Path) -> None:
    plain = load_rows_recipe(tmp_path, "metric: exact")
    assert cards_of(["travel"])[0].examples == ()
    recipe = load_rows_recipe(tmp_path, "description: book a trip, examples: [Fly me to Rome]")
    SKILLS["travel"] = build_row_skill(recipe, recipe.tasks.rows[0])
    (card,) = cards_of(["travel"])
    assert (card.summary, card.examples) == ("book a trip", ("Fly me to Rome",))
    assert recipe.identity == plain.identity


@pytest.mark.parametrize(
    "options", [f"description: {'x' * 201}", "examples: [' ']", f"examples: {['x'] * 129}"]
)
def test_routing_texts_are_bounded(tmp_path: Path, options: str) -> None:
    with pytest.raises(sf.RecipeError, match=f"tasks.rows.{options.partition(':')[0]} = "):
        load_rows_recipe(tmp_path, options)
