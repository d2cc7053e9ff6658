"""Interpretation of requests."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from examples import examples
from symphony_fl.learning.skills import SKILLS
from symphony_fl.requests.aggregation import Answer
from symphony_fl.requests.clarification import ClarifyingQuestion, clarified, question_about
from symphony_fl.requests.execution import Solved
from symphony_fl.requests.interpretation import graph_of
from symphony_fl.requests.orchestrator import Response
from symphony_fl.requests.request import RequestError
from symphony_fl.requests.skill_cards import CARDS, cards_of
from symphony_fl.requests.task_graph import Step
from symphony_fl.society.matching import HashedNgrams
from symphony_fl.toy.requests.phrases.decomposition import Decomposer
from symphony_fl.toy.requests.phrases.reading import Reader
from symphony_fl.toy.requests.phrases.segmentation import shipped_segmenter
from symphony_fl.toy.requests.readers import PARSER
from symphony_fl.toy.requests.words import words_of

SYMBOLIC = ("reverse", "sort", "duplicate", "next", "swap", "rotate", "max", "min", "add", "subtract")
READER = Reader(cards_of(SYMBOLIC), HashedNgrams(8192))
DECOMPOSER = Decomposer(READER)


def _steps(text: str) -> list[tuple[str, tuple[str | int, ...]]]:
    clauses = DECOMPOSER.clauses(text)
    assert question_about(clauses) is None
    return [(step.skill, step.question) for step in graph_of(clauses).steps]


def test_every_card_is_of_a_skill_that_takes_its_form() -> None:
    for card in (*CARDS, *PARSER.cards):
        assert card.skill in SKILLS
        assert card.phrases or card.takes == "text" or card.meaning in shipped_segmenter().labels


def test_a_skill_without_training_is_asked_by_its_phrases() -> None:
    decomposer = Decomposer(Reader(cards_of(["reverse", "larger"]), HashedNgrams(8192)))
    asked = "Which is larger, 3 or 8?"
    assert graph_of(decomposer.clauses(asked)).steps == (Step("larger", ("3 or 8?",)),)
    assert graph_of(decomposer.clauses("Reverse dbca.")).steps == (Step("reverse", ("dbca",)),)
    with pytest.raises(RequestError, match="no agent in this network"):
        decomposer.clauses("sort dbca")


@pytest.mark.parametrize(
    ("text", "steps"),
    [
        ("Please reverse the word dbca.", [("reverse", ("dbca",))]),
        ('Could you reverse "sort" for me?', [("reverse", ("sort",))]),
        ("sort dbca, then reverse it", [("sort", ("dbca",)), ("reverse", (0,))]),
        ("Sort dbca and reverse it", [("sort", ("dbca",)), ("reverse", (0,))]),
        ("reverse dbca after sorting it", [("sort", ("dbca",)), ("reverse", (0,))]),
        ("once you have sorted dbca, write it backwards", [("sort", ("dbca",)), ("reverse", (0,))]),
        ("sort dbca before reversing it", [("sort", ("dbca",)), ("reverse", (0,))]),
        ("sort cab and reverse egg", [("sort", ("cab",)), ("reverse", ("egg",))]),
        ("What is the sum of 3 and 14?", [("add", ("14+3",))]),
        ("take three away from 42", [("subtract", ("42-3",))]),
        ("the largest of 7, 4 and 1", [("max", ("741",))]),
        ("the largest digit of 741, and add 2 to it", [("max", ("741",)), ("add", (0, "+2"))]),
        ("reverse dbca, but only after you have sorted it", [("sort", ("dbca",)), ("reverse", (0,))]),
        ("reverse dbca. Before that, sort it.", [("sort", ("dbca",)), ("reverse", (0,))]),
        ("before you reverse dbca, sort it", [("sort", ("dbca",)), ("reverse", (0,))]),
        ("sort the result of reversing dbca", [("reverse", ("dbca",)), ("sort", (0,))]),
        ("reverse it, then sort it. The word is cab.", [("reverse", ("cab",)), ("sort", (0,))]),
        ("1. reverse cab 2. sort the result", [("reverse", ("cab",)), ("sort", (0,))]),
        ("dbca -> sort -> reverse", [("sort", ("dbca",)), ("reverse", (0,))]),
        ("sort cab and also reverse the original word", [("sort", ("cab",)), ("reverse", ("cab",))]),
        ("sort cab, and do the same with egg", [("sort", ("cab",)), ("sort", ("egg",))]),
        ("reverse cab and dog", [("reverse", ("cab",)), ("reverse", ("dog",))]),
        ("rotate cab twice", [("rotate", ("cab",)), ("rotate", (0,))]),
        ("the largest digit of 741 and the smallest one", [("max", ("741",)), ("min", ("741",))]),
        (
            "find the highest digit of 741 and the lowest digit of the same number, then add them",
            [("max", ("741",)), ("min", ("741",)), ("add", (0, "+", 1))],
        ),
        (
            "take the smallest digit of 741 and subtract it from 20",
            [("min", ("741",)), ("subtract", ("20-", 0))],
        ),
        ("We had 9 chairs. 3 broke. Then we bought 2 more.", [("subtract", ("9-3",)), ("add", (0, "+2"))]),
        ("reverse cab as well as dog", [("reverse", ("cab",)), ("reverse", ("dog",))]),
        (
            "I have two words, cab and dog. Reverse the first one and sort the second one.",
            [("reverse", ("cab",)), ("sort", ("dog",))],
        ),
        ("rotate the reverse of cab one place to the left", [("reverse", ("cab",)), ("rotate", (0,))]),
        ("put the leters of dbca in alphabetcal order", [("sort", ("dbca",))]),
        ("reverse cab's letters", [("reverse", ("cab",))]),
        ("My name is Tom. Take the word dbca. Reverse it.", [("reverse", ("dbca",))]),
        ("1) reverse cab 2) 33+2", [("reverse", ("cab",)), ("add", ("33+2",))]),
    ],
)
def test_steps_of_requests(text: str, steps: list[tuple[str, tuple[str | int, ...]]]) -> None:
    assert _steps(text) == steps


@pytest.mark.parametrize(
    ("text", "ambiguity", "answer", "question"),
    [
        ("sort the letters", "specify", "the word tea", ("tea",)),
        ("reverse it", "specify", "sort", ("sort",)),
        ("reverse xyz", "generalise", "abc", ("abc",)),
        ("subtract 30 from 42", "generalise", "42 and 3", ("42-3",)),
    ],
)
def test_a_missing_argument_is_asked_for(
    text: str, ambiguity: str, answer: str, question: tuple[str, ...]
) -> None:
    clauses = DECOMPOSER.clauses(text)
    asked = question_about(clauses)
    assert asked is not None and asked.ambiguity == ambiguity and not asked.choices
    clear = clarified(clauses, asked, answer, DECOMPOSER)
    assert question_about(clear) is None and clear[0].question == question


def test_a_word_alone_is_asked_about() -> None:
    asked = question_about(DECOMPOSER.clauses("dbca"))
    assert asked is not None and "write a word backwards" in asked.choices


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("one hundred and twelve plus two", ["112", "plus", "2"]),
        ("three from two hundred", ["3", "from", "200"]),
        ("a hundred forty-two and three", ["142", "and", "3"]),
        ("nine-hundred five", ["905"]),
        ("twenty one", ["21"]),
    ],
)
def test_numbers_in_words(text: str, values: list[str]) -> None:
    assert [word.value for word in words_of(text)] == values


def test_typing_errors_are_corrected_to_words_of_the_examples() -> None:
    vocabulary = shipped_segmenter().vocabulary
    assert vocabulary.seen("alphabetcally").text == "alphabetically"
    assert vocabulary.seen("lettesr").text == "letters"
    assert vocabulary.seen("ghbdca").text == "ghbdca"


def test_a_choice_is_offered_between_skills_that_are_meant_equally() -> None:
    clauses = DECOMPOSER.clauses("rearrange dbca")
    asked = question_about(clauses)
    assert isinstance(asked, ClarifyingQuestion) and asked.ambiguity == "semantic" and len(asked.choices) > 1
    chosen = "put the letters of a word in alphabetical order"
    clear = clarified(clauses, asked, chosen, DECOMPOSER)
    assert clear[0].card.skill == "sort" and question_about(clear) is None
    with pytest.raises(RequestError, match="must be one of"):
        clarified(clauses, asked, "something else", DECOMPOSER)


@pytest.mark.parametrize("text", ["What's the weather like today?", "Make me a sandwich", "?!", "zz"])
def test_a_request_that_resembles_no_skill_is_rejected(text: str) -> None:
    with pytest.raises(RequestError, match="no agent in this network"):
        DECOMPOSER.clauses(text)


def test_unsupported_parts_are_named_in_the_answer() -> None:
    graph = graph_of(DECOMPOSER.clauses("reverse dog and translate it"))
    assert graph.steps == (Step("reverse", ("dog",)),)
    answer = Answer("god", "an agent", 1.0)
    response = Response(graph, (Solved(graph.steps[0], "dog", (answer,), answer, 1.0),), {})
    first, second = response.text.splitlines()
    assert first == "god" and second.startswith("Not done") and "translate it" in second


@pytest.mark.parametrize("more", ["and explain it", ", then email it to Bob", "and count its letters"])
def test_nothing_that_is_asked_for_is_dropped(more: str) -> None:
    graph = graph_of(DECOMPOSER.clauses(f"reverse cab {more}"))
    assert graph.steps == (Step("reverse", ("cab",)),) and len(graph.undone) == 1


def test_a_step_that_depends_on_an_unsupported_one_is_rejected() -> None:
    with pytest.raises(RequestError, match="translate dog into French"):
        DECOMPOSER.clauses("translate dog into French and reverse it")


@examples(150)
@given(st.text(max_size=120))
def test_any_text_is_parsed_clarified_or_rejected(text: str) -> None:
    try:
        clauses = DECOMPOSER.clauses(text)
        asked = question_about(clauses)
        if asked is None:
            graph_of(clauses)
    except RequestError:
        pass


@pytest.mark.parametrize(
    "text",
    ["3 minus 9", "3-4", "three minus four", "take 4 from 2", "subtract 4 from 3", "I had 3 and lost 9"],
)
def test_a_negative_difference_is_not_reversed(text):
    with pytest.raises(RequestError, match="negative result"):
        DECOMPOSER.clauses(text)


@pytest.mark.parametrize(
    "text", ["take 3 from 9", "3 less than 9", "the difference of 3 and 9", "I had 9 and lost 3"]
)
def test_the_words_order_a_difference(text):
    assert [one.question for one in DECOMPOSER.clauses(text)] == [("9-3",)]


def test_each_example_is_a_clear_request_for_its_skill():
    for card in cards_of(SYMBOLIC):
        for text in card.examples:
            clauses = DECOMPOSER.clauses(text)
            assert question_about(clauses) is None and [one.card for one in clauses] == [card], text
