"""The programs around written dialogues: the survey, sampled calls, plans and the judge."""

import random
from collections import Counter
from datetime import date
from functools import partial

import library_tools
import pytest

from symphony_fl.sources.tools.chains import Link, Reference
from symphony_fl.sources.tools.judge import Judge
from symphony_fl.sources.tools.offers import OFFERED, list_offers
from symphony_fl.sources.tools.plans import Planner
from symphony_fl.sources.tools.results import list_fields
from symphony_fl.sources.tools.survey import survey_tools
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.tools.dates import find_dates, find_times
from symphony_fl.tools.retrieval import MAX_SHOWN
from symphony_fl.tools.short_calls import parse_calls
from symphony_fl.tools.tool import build_signature
from symphony_fl.tools.toolkit import load_toolkit

TODAY = date(2024, 5, 6)
GERMAN = """
DISPOSABLE = True
LAGER = {"Lampe": "A-70", "Tisch": "A-71", "Sofa": "A-72"}

def waren():
    "Alle Waren."
    return {"namen": list(LAGER)}

def suchen(wort: str):
    "Sucht eine Ware."
    return f"Artikel {LAGER[wort]}" if wort in LAGER else f"Leider gibt es {wort} nicht"

def bestellen(nummer: str, menge: int):
    "Bestellt eine Ware."
    return "Error rate: 0.2%" if nummer in LAGER.values() else "Das kennen wir nicht"
"""
UNEXECUTED = """
READ_ONLY = ["list_orders"]

def list_orders():
    "List the orders."
    return [{"key": f"K-{n}", "name": name, "total": 5} for n, name in enumerate(["Lamp", "Desk"])]

def cancel_order(order_key: str, total: int):
    "Cancel an order."
    raise SystemExit
"""
TRIP = """
from typing import Annotated
from pydantic import Field

def rent(city: str, start: Annotated[str, Field(json_schema_extra={"format": "date"})], end: str,
         at: Annotated[str, Field(pattern="^[0-2][0-9]:[0-5][0-9]$")], seats: int = 1):
    "Rent a van."
"""
SHUT = 'set_door(place="Attic", state="shut")'


@pytest.fixture(scope="module")
def trials():
    return Trials(partial(load_toolkit, "", (f"{library_tools.__file__}:Library",)), 30)


@pytest.fixture(scope="module")
def survey(trials):
    return survey_tools(trials)


def open_code(folder, code):
    (folder / "own.py").write_text(code)
    return Trials(partial(load_toolkit, "", (str(folder / "own.py"),)), 30)


def draw_plans(trials, survey, tool, written, count=100):
    planner = Planner(trials, survey, written, {}, TODAY, 0.5, random.Random(0))
    return [planner.draw(tool, list(trials.signatures)) for _ in range(count)]


def test_the_survey_finds_values_and_chains(survey):
    assert sorted(survey.values["find_book", "title"]) == sorted(library_tools.BOOKS)
    assert sorted(survey.values["set_door", "place"]) == ["Attic", "East Wing"]
    assert survey.closed == {("find_book", "title"), ("set_door", "place")}
    assert survey.links == {("lend", "book_id"): Link("find_book", "id")}
    assert survey.lookups == {"list_stock", "find_book"}
    assert {tool for tool, _ in survey.revealed} == {"set_door"}


def test_failures_and_ids_are_known_by_their_effect_in_any_language(tmp_path):
    trials = open_code(tmp_path, GERMAN)
    survey = survey_tools(trials)
    assert survey.links == {("bestellen", "nummer"): Link("suchen", "Artikel")}
    assert survey.misses == {"suchen": "Leider gibt es  nicht", "bestellen": "Das kennen wir nicht"}
    assert {plan.chain.results[-1] for plan in draw_plans(trials, survey, "bestellen", {})} == {
        "Error rate: 0.2%"
    }


def test_a_tool_that_accepts_any_text_has_no_miss(tmp_path):
    code = """
DISPOSABLE = True
def list_words():
    "List them."
    return {"words": ["note", "created"]}
def create_note(title: str):
    "Create one."
    return f"Created note {title}"
"""
    survey = survey_tools(open_code(tmp_path, code))
    assert (survey.misses, survey.closed) == ({}, set())


def test_a_tool_that_may_write_gets_the_id_that_its_parameter_names(tmp_path):
    trials = open_code(tmp_path, UNEXECUTED)
    survey = survey_tools(trials)
    assert survey.links == {("cancel_order", "order_key"): Link("list_orders", "key")}
    chained = [plan for plan in draw_plans(trials, survey, "cancel_order", {}) if plan.chain.references]
    pairs = {
        (plan.cues[0].facts[-1].value, plan.chain.calls[1]["arguments"]["order_key"]) for plan in chained
    }
    assert pairs == {("Lamp", "K-0"), ("Desk", "K-1")}


def test_a_chain_hides_its_id_and_sometimes_recovers_from_a_failed_search(trials, survey):
    plans = draw_plans(trials, survey, "lend", {("find_book", "title"): ["Ulysses"]})
    chains = [plan for plan in plans if plan.chain.references]
    assert len(chains) > 70 and not any(plan.known for plan in plans), "nobody is asked for the id"
    for plan in chains:
        assert plan.chain.results == [f"id {plan.chain.calls[1]['arguments']['book_id']}", "Lent"]
        assert [one.name for one in plan.cues[0].facts] == ["title", "days"]
    recoveries = [plan for plan in plans if plan.mistake]
    assert 3 < len(recoveries) < 25
    for plan in recoveries:
        assert (plan.cues[0].facts[0].value, plan.mistake.results) == ("Ulysses", ["No match"])
        assert plan.cues[1].facts[0].value == plan.chain.calls[0]["arguments"]["title"] != "Ulysses"


def test_a_call_that_fails_is_never_planned(tmp_path):
    trials = open_code(
        tmp_path, 'DISPOSABLE = True\ndef get_time(zone: str):\n    "Get it."\n    raise KeyError(zone)'
    )
    assert (
        draw_plans(trials, survey_tools(trials), "get_time", {("get_time", "zone"): ["falcon"]}, 3)
        == [None] * 3
    )


def test_each_value_is_stated_once_and_the_last_turn_completes_the_call(tmp_path):
    trials = open_code(tmp_path, TRIP)
    written = {("rent", "city"): ["Leeds"], ("rent", "end"): ["2020-01-01"]}
    plans = draw_plans(trials, survey_tools(trials), "rent", written)
    assert {len(plan.cues) for plan in plans} == {1, 2, 3}
    for plan in plans:
        (call,) = plan.chain.calls
        facts = [fact for cue in plan.cues for fact in cue.facts]
        assert Counter((one.name, one.value) for one in facts) == Counter(call["arguments"].items())
        assert all(not known.keys() >= {"city", "start", "end", "at"} for known in plan.known)
        words = {one.name: one.words for one in facts}
        assert str(find_dates(words["end"], TODAY)[0][0]) == call["arguments"]["end"]
        assert f"{find_times(words['at'])[0][0]:%H:%M}" == call["arguments"]["at"]
    assert sum(one["start"] < one["end"] for plan in plans for one in [plan.chain.calls[0]["arguments"]]) > 85


def test_offers_cover_all_tools_evenly_and_keep_similar_ones_together():
    nouns = "anchor barrel candle drum engine fence glove hammer island".split()
    names = [f"{verb}_{noun}" for noun in nouns for verb in ("paint", "weigh")]
    tools = {name: build_signature(name, "", {}) for name in names}
    offers = list_offers(tools, set, range(30), "seed")
    assert list_offers(tools, set, range(7, 9), "seed") == offers[7:9]
    assert set(map(len, offers)) == {OFFERED}
    assert all(offer == sorted(offer, key=names.index) for offer in offers)
    assert (
        list_offers(dict(list(tools.items())[:MAX_SHOWN]), set, range(2), "seed") == [names[:MAX_SHOWN]] * 2
    )
    assert Counter(name for offer in offers for name in offer) == dict.fromkeys(names, 10)
    assert sum(f"weigh{name[5:]}" in offer for offer in offers for name in offer if name[0] == "p") > 60


@pytest.mark.parametrize(
    ("result", "fields"),
    [
        (
            '{"id": 7, "name": "A"}\n{"n": 8}',
            [("id", 7, "A", True), ("name", "A", "A", False), ("n", 8, "", True)],
        ),
        ("Created sku A-17.", [("sku", "A-17", "", True), ("", "Created sku A-17.", "", False)]),
        (
            "rooms: a, b\n[FILE] c",
            [("rooms", "a", "", False), ("rooms", "b", "", False), ("", "c", "", False)],
        ),
    ],
)
def test_values_are_read_from_results(result, fields):
    assert list_fields(result) == fields


@pytest.mark.parametrize(
    ("wanted", "made", "is_right"),
    [
        (SHUT, ['set_door(state="shut", place="attic")'], True),
        (SHUT, ['set_door(place="loft", state="shut")'], True),
        (SHUT, ['set_door(place="Attic", state="SHUT")'], False),
        (SHUT, ['set_door(place="East Wing", state="shut")'], False),
        (SHUT, ["list_stock()", 'set_door(place="roof", state="shut")', SHUT], True),
        (SHUT, [SHUT, "add_chairs(count=1)"], False),
        (SHUT, [], False),
        ("add_chairs(count=3)", ['add_chairs(count=3.0, note="")'], True),
        ("add_chairs(count=3)", ["add_chairs(count=4)"], False),  # the same result, which reveals nothing
        ("add_chairs(count=3)", ["add_chairs(count=3)"] * 2, False),
        ("", [], True),
        ("", ["list_stock()"], False),
    ],
)
def test_the_judge_accepts_equal_calls_or_effects(trials, survey, wanted, made, is_right):
    parse = partial(parse_calls, tools=list(trials.signatures.values()))
    transcript = "".join(f"call: {text}\nresult: {trials.call(**parse(text)[0])}\n" for text in made)
    assert Judge(trials, lambda: survey).accepts(f"{transcript}reply: Fine.", parse(wanted) or []) is is_right


@pytest.mark.parametrize(("used", "is_right"), [(22, True), (11, False)])
def test_an_id_must_come_from_the_episode(trials, survey, used, is_right):
    wanted = parse_calls(
        'find_book(title="Emma")\nlend(book_id=11, days=2)', list(trials.signatures.values())
    )
    transcript = (
        f'call: find_book(title="Emma")\nresult: id 22\ncall: lend(book_id={used}, days=2)\nresult: Lent'
    )
    assert (
        Judge(trials, lambda: survey).accepts(transcript, wanted, [Reference(1, "book_id", 0, "id", "")])
        is is_right
    )


def test_a_message_is_a_failure_of_a_tool_that_otherwise_returns_data(tmp_path):
    code = """
READ_ONLY = ["*"]
def list_rooms():
    "List them."
    return {"rooms": ["hall", "the attic", "den"]}
def list_lamps(room: str):
    "List a room's lamps."
    return "Zu viele Worte" if " " in room else [f"{room} lamp"] if room in ("hall", "den") else []
"""
    survey = survey_tools(open_code(tmp_path, code))
    assert sorted(survey.values["list_lamps", "room"]) == ["den", "hall"]
