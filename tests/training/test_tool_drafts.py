"""The programs around written requests: sampled calls, checks and the judge."""

import random
import re
from functools import partial

import library_tools
import pytest

from symphony_fl.sources.tools.chains import Chain, Link, Reference
from symphony_fl.sources.tools.checks import find_fault
from symphony_fl.sources.tools.decoys import draw_decoys, list_rivals, offer_tools, redirect_drafts
from symphony_fl.sources.tools.drafts import INCOMPLETE, UNSERVED, Draft, Drafter
from symphony_fl.sources.tools.judge import Judge
from symphony_fl.sources.tools.results import list_fields
from symphony_fl.sources.tools.states import select_required
from symphony_fl.sources.tools.survey import survey_tools
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.sources.tools.values import Detail, draw_value
from symphony_fl.sources.tools.variation import vary_words
from symphony_fl.tools.short_calls import parse_calls
from symphony_fl.tools.tool import build_signature, build_validator
from symphony_fl.tools.toolkit import load_toolkit

DOOR = Draft(
    "set_door",
    "set_door",
    "Set a door to shut",
    [Detail("place", "Attic"), Detail("state", "shut", ("open", "shut"))],
    forbidden=["Attic", "East Wing"],
)
CHAIRS = Draft("add_chairs", "add_chairs", "Add chairs", [Detail("count", 3)])
ORDERS = """
STATES = {"Lamp": "pending", "Desk": "in_transit", "Rug": "pending", "Sofa": "delivered"}
RECORDS = [{"id": 70 + n, "name": name, "status": state} for n, (name, state) in enumerate(STATES.items())]

def list_orders():
    "List the orders."
    return RECORDS

def cancel_order(order_id: int):
    "Cancel a pending order."
    return "Done"

def track_order(order_id: int):
    "Track an order that is pending or in transit."
    return "Near"

def finish_order(order_id: int):
    "Mark an order as delivered."
    return "Done"
"""
AS_TEXT = """
def find_order(name: str):
    "Find an order."
    return next((f"id {one['id']}, {one['status']}" for one in RECORDS if one["name"] == name), "No match")
"""
SHUT = 'set_door(place="Attic", state="shut")'


@pytest.fixture(scope="module")
def trials():
    return Trials(partial(load_toolkit, "", (f"{library_tools.__file__}:Library",)), 30)


@pytest.fixture(scope="module")
def survey(trials):
    return survey_tools(trials)


def test_the_survey_finds_values_and_chains(survey):
    assert sorted(survey.origins["find_book", "title"]) == sorted(library_tools.BOOKS)
    assert sorted(survey.origins["set_door", "place"]) == ["Attic", "East Wing"]
    assert survey.origins["add_chairs", "note"] == []
    assert survey.origins["lend", "book_id"] == Link("find_book", "id")
    assert survey.lookups == {"list_stock", "find_book"}
    assert {tool for tool, _ in survey.revealed} == {"set_door"}


def test_drafts_hide_ids_and_include_requests_without_a_call(trials, survey):
    drafter = Drafter(trials, survey.origins, list(trials.signatures), random.Random(0))
    draft = drafter.draw("lend")
    assert draft.chain.results == [f"id {draft.chain.calls[1]['arguments']['book_id']}", "Lent"]
    assert [one.name for one in draft.details] == ["title", "days"]
    for kind in (INCOMPLETE, UNSERVED):
        draft = drafter.draw(kind)
        assert (draft.kind, draft.chain.calls, bool(draft.reply)) == (kind, [], True)


def test_some_chains_end_at_a_failed_search(trials, survey):
    drafter = Drafter(trials, survey.origins, list(trials.signatures), random.Random(0))
    failed = [one for one in (drafter.draw("lend") for _ in range(100)) if one.reply]
    assert 5 < len(failed) < 30
    for draft in failed:
        title, days = draft.details
        assert title.value in ("Attic", "East Wing")
        assert days.name == "days"
        assert draft.chain.calls == [{"name": "find_book", "arguments": {"title": title.value}}]
        assert not draft.chain.has_succeeded
        assert not find_fault(draft.format_plainly(), draft, drafter.signatures)


@pytest.mark.parametrize("code", [ORDERS, ORDERS.replace("return RECORDS", "return list(STATES)") + AS_TEXT])
def test_a_chain_uses_only_records_in_the_state_that_its_tool_describes(tmp_path, code):
    (tmp_path / "orders.py").write_text(f"DISPOSABLE = True\n{code}")
    trials = Trials(partial(load_toolkit, "", (str(tmp_path / "orders.py"),)), 30)
    drafter = Drafter(trials, survey_tools(trials).origins, list(trials.signatures), random.Random(0))
    used = {}
    for tool in ("cancel_order", "track_order", "finish_order"):
        calls = [drafter.draw(tool).chain.calls[-1] for _ in range(30)]
        used[tool] = {one["arguments"]["order_id"] for one in calls if one["name"] == tool}
    assert used == {"cancel_order": {70, 72}, "track_order": {70, 71, 72}, "finish_order": {70, 71, 72, 73}}


@pytest.mark.parametrize(
    ("description", "required"),
    [
        ("Reopen a closed ticket.", {"closed"}),
        ("Reply to an open or on-hold ticket", {"open", "on hold"}),
        ("Open a ticket.", set()),
        ("Set a ticket's state to open or closed.", set()),
        ("Delete a ticket that is not open.", set()),
        ("Delete a ticket, unless it is open.", set()),
        ("Check if a ticket is closed.", set()),
    ],
)
def test_a_state_that_a_description_only_mentions_is_not_required(description, required):
    assert select_required(description, ["open", "closed", "on hold"]) == required


def test_sampled_values_fit_their_schema():
    properties = {
        "level": {"type": "integer", "minimum": -9, "maximum": -3},
        "share": {"type": ["null", "number"], "minimum": 0, "maximum": 1},
        "tags": {"type": "array", "minItems": 3, "items": {"enum": ["a", "b"]}},
        "owner": {"anyOf": [{"type": "null"}, {"properties": {"name": {}}, "required": ["name"]}]},
    }
    schema = {"type": "object", "properties": properties, "required": ["level"]}
    drawn = [draw_value(random.Random(seed), "", schema, str.upper) for seed in range(50)]
    assert list(map(build_validator("tool", schema), drawn)) == drawn
    assert {"name": "NAME"} in [one.get("owner") for one in drawn]


@pytest.mark.parametrize(
    ("result", "fields"),
    [
        ('{"id": 7, "name": "A"}\n{"id": 8}', [("id", 7, "A"), ("name", "A", "A"), ("id", 8, "")]),
        ("Created order_id: A-17.", [("order_id", "A-17", "")]),
        ("rooms: a, b\n[FILE] c.txt", [("rooms", "a", ""), ("rooms", "b", ""), ("", "c.txt", "")]),
    ],
)
def test_values_are_read_from_results(result, fields):
    assert list_fields(result) == fields


@pytest.mark.parametrize(
    ("draft", "text", "fault"),
    [
        (DOOR, "shut the attic door", ""),
        (DOOR, "shut the door", "missing_value"),
        (DOOR, "open or shut the attic", "extra_value"),
        (DOOR, "shut the attic and the east wing", "extra_value"),
        (DOOR, SHUT, "copied"),
        (CHAIRS, "increase the chairs by three", ""),
        (CHAIRS, "add 30 chairs", "missing_value"),
        (CHAIRS, "add 3 or 4 chairs", "extra_value"),
        (CHAIRS, "add 3 garden chairs", "extra_value"),  # it could be the note
        (CHAIRS, "add 3 more chairs", ""),
        (CHAIRS, "3 chairs", "ambiguous"),
        (CHAIRS, "remove 3 chairs", "ambiguous"),
        (CHAIRS, "increase the chairs to 3", "ambiguous"),
        (Draft(UNSERVED, "", "Feed the cat"), "open the door for the cat", "ambiguous"),
    ],
)
def test_a_request_must_ask_for_exactly_its_call(trials, draft, text, fault):
    assert find_fault(text, draft, trials.signatures) == fault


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


@pytest.mark.parametrize(
    ("name", "value", "text", "fault"),
    [
        ("zoom", 5, "lower the zoom to 5", ""),
        ("zoom", 5, "lower the zoom by 5", "ambiguous"),
        ("zoom", 5, "set it to 5", "ambiguous"),
        ("language", "French", "set it to French", ""),
    ],
)
def test_a_setting_may_be_implied(name, value, text, fault):
    tool = f"set_{name}"
    signature = {"name": tool, "description": "", "parameters": {"properties": {name: {}}}}
    assert (
        find_fault(text, Draft(tool, tool, f"Set {name}", [Detail(name, value)]), {tool: signature}) == fault
    )


def test_varied_requests_stay_faithful(trials):
    def vary(text, draft):
        return {
            vary_words(text, draft, trials.signatures, ["change_key"], random.Random(seed))
            for seed in range(200)
        }

    doors = vary("set the attic door to shut", DOOR)
    assert {"change the attic door to shut", "set attic to shut"} <= doors
    assert {"set my attic door to shut", "set the attic door to shut now"} <= doors
    assert not any(find_fault(text, DOOR, trials.signatures) for text in doors)
    chairs = vary("increase my chairs by 3", CHAIRS)
    assert all(
        re.search(r"my chairs (by )?3( please| now| for me| thanks| again)?$", text) for text in chairs
    )
    assert "raise my chairs 3" in chairs


def describe_tool(name):
    return {"name": name, "description": "", "parameters": {"properties": {"days": {}}}}


@pytest.mark.parametrize(
    ("tool", "text", "fault"),
    [
        ("shorten_trip", "shorten my trip by 3 days", ""),
        ("shorten_trip", "shorten my 3 day trip", "ambiguous"),
        ("extend_trip", "extend our long 3-day trip", "ambiguous"),
        ("add_trip", "add a 3 day trip", ""),
    ],
)
def test_the_size_of_an_object_is_not_the_amount_of_a_change(tool, text, fault):
    draft = Draft(tool, tool, tool.replace("_", " "), [Detail("days", 3)])
    assert find_fault(text, draft, {tool: describe_tool(tool)}) == fault


@pytest.mark.parametrize(
    ("tools", "text", "wanted", "unwanted"),
    [
        ("create_trip extend_trip", "create a 3 day trip", {"3 day trip", "make a 3 day trip"}, set()),
        ("create_trip cancel_trip", "create a 3 day trip", set(), {"3 day trip", "make a 3 day trip"}),
        ("start_trip", "start the trip for 3 days", set(), {"trip for 3 days", "make the trip for 3 days"}),
        (
            "set_delay",
            "set delay to 3",
            {"turn delay down to 3", "set delay up to 3", "lower delay to 3"},
            set(),
        ),
        ("set_delay", "raise delay to 3", set(), {"raise delay down to 3"}),
    ],
)
def test_a_varied_request_may_lose_its_verb_or_gain_a_direction(tools, text, wanted, unwanted):
    signatures = {name: describe_tool(name) for name in tools.split()}
    tool = next(iter(signatures))
    draft = Draft(tool, tool, tool.replace("_", " "), [Detail("days", 3)])
    varied = {vary_words(text, draft, signatures, signatures, random.Random(seed)) for seed in range(1000)}
    assert varied & (wanted | unwanted) == wanted


@pytest.mark.parametrize(
    ("tool", "level", "names"),
    [
        ("set_delay", 90, {"maximum", "max", "highest"}),
        ("set_delay", 1, {"minimum", "min", "lowest"}),
        ("set_delay", 9, set()),
        ("shift_delay", 90, set()),
    ],
)
def test_only_a_level_at_its_bound_is_named(tool, level, names):
    signatures = build_tools(tool, days={"type": "integer", "description": "1 to 90."})
    draft = Draft(tool, tool, tool.replace("_", " "), [Detail("days", level)])
    varied = [
        vary_words(f"{draft.action} to {level}", draft, signatures, signatures, random.Random(seed)).split()
        for seed in range(100)
    ]
    unnumbered = {word for words in varied if str(level) not in words for word in words}
    assert unnumbered & {"maximum", "max", "highest", "minimum", "min", "lowest"} == names


def test_a_decoy_borrows_the_parameters_of_the_most_similar_tool(trials):
    own = {name: trials.signatures[name] for name in ("add_chairs", "lend")}
    rng = random.Random(0)
    offered = {tool["name"]: tool for tool in offer_tools(own, draw_decoys(own, trials.signatures, rng), rng)}
    assert offered.keys() == {"add_chairs", "lend", "remove_chairs"}
    assert offered["remove_chairs"]["parameters"] == own["add_chairs"]["parameters"]


def build_tools(name, **properties):
    schema = {"type": "object", "properties": properties, "required": list(properties)}
    return {name: build_signature(name, "A tool.", schema)}


@pytest.mark.parametrize(
    ("twin", "properties", "name", "is_decoy"),
    [
        ("extend_loan", {"days": {"type": "integer"}}, "create_loan", True),
        ("switch_heater", {"state": {"enum": ["on", "off"]}}, "switch_pump", True),
        ("set_fee", {"euros": {"type": "integer"}}, "change_fee", True),
        ("set_fee", {"euros": {"type": "integer"}}, "update_fee", False),  # no request tells them apart
        ("switch_heater", {"state": {"enum": ["on", "off"]}}, "set_fee", False),
        ("set_fee", {"euros": {"type": "integer"}}, "get_fee", False),
        ("set_fee", {"euros": {"type": "integer"}}, "set_title", False),  # a title has no euros
        ("set_genre", {"genre": {"type": "string"}}, "set_title", False),
    ],
)
def test_a_decoy_needs_a_name_that_fits_its_twins_values(twin, properties, name, is_decoy):
    assert bool(draw_decoys(build_tools(twin, **properties), [name], random.Random(0))) == is_decoy


def test_a_decoy_that_changes_a_level_gets_a_direction():
    rng = random.Random(0)
    tools = build_tools("set_fee", euros={"type": "integer"})
    chain = Chain([{"name": "set_fee", "arguments": {"euros": 3}}], ["Done"])
    draft = Draft("set_fee", "set_fee", "Set the fee", [Detail("euros", 3)], chain)
    decoys = draw_decoys(tools, ["change_fee"], rng)
    (redirected,) = redirect_drafts([draft], decoys, rng)
    direction = redirected.chain.calls[0]["arguments"]["direction"]
    rivals = list_rivals(redirected, tools, decoys)
    assert find_fault(f"turn the fee {direction} by 3", redirected, rivals) == ""
    assert find_fault(f"turn the fee {direction} to 3", redirected, rivals) == "ambiguous"


def test_a_decoys_draft_has_the_twins_values_without_its_direction():
    rng = random.Random(0)
    tools = build_tools("change_fee", direction={"enum": ["up", "down"]}, euros={"type": "integer"})
    details = [Detail("direction", "up", ("up", "down")), Detail("euros", 3)]
    chain = Chain([{"name": "change_fee", "arguments": {"direction": "up", "euros": 3}}], ["Done"])
    draft = Draft("change_fee", "change_fee", "Move the fee", details, chain)
    (decoy,) = draw_decoys(tools, ["set_fee"], rng)
    (redirected,) = redirect_drafts([draft, CHAIRS], [decoy], rng)
    assert decoy.signature["parameters"]["required"] == ["euros"]
    assert redirected.chain.calls == [{"name": "set_fee", "arguments": {"euros": 3}}]
    assert (redirected.kind, redirected.details) == ("change_fee", [Detail("euros", 3)])
