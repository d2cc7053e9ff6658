"""Calls are sampled from the JSON Schemas that tools use, and validated against them."""

import json
import random
import time
from datetime import date
from functools import partial

import jsonschema
import pytest
from hypothesis import given
from hypothesis import strategies as st

from symphony_fl.data.errors import DataError
from symphony_fl.learning.skills.datasets.row_sets import RowSource, read_stamp
from symphony_fl.sources.tools.plans import Planner
from symphony_fl.sources.tools.requests import read_requests
from symphony_fl.sources.tools.survey import Survey
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.sources.tools.values import build_text
from symphony_fl.tools import schemas
from symphony_fl.tools.evidence import Evidence
from symphony_fl.tools.grounding import CheckedCall
from symphony_fl.tools.messages import Message
from symphony_fl.tools.tool import ToolkitError, build_signature, build_tool, build_validator
from symphony_fl.tools.toolkit import load_toolkit

TODAY = date(2024, 5, 6)
WRITTEN = ["Amber", "north ridge", "SELECT * FROM loaves", "/srv/shop", "HEAD~1"]
PAIR = {"type": "array", "minItems": 2, "maxItems": 2}
INTEGER = {"type": "integer"}
SECTION = {
    "type": "object",
    "properties": {"seats": INTEGER, "parts": {"type": "array", "items": {"$ref": "#/$defs/Section"}}},
    "required": ["seats", "parts"],
}


def require(schema, **others):
    return {"type": "object", "properties": {"x": schema}, "required": ["x"]} | others


def open_tools(folder, parameters):
    (folder / "tools.json").write_text(json.dumps([{"name": "act", "parameters": parameters}]))
    return partial(load_toolkit, "", (str(folder / "tools.json"),))


def draw_calls(folder, parameters, count=60):
    trials = Trials(open_tools(folder, parameters), 30)
    written = {("act", name): WRITTEN for name in "xabc"}
    planner = Planner(trials, Survey(), written, {}, TODAY, 0.3, random.Random(0))
    return [planner.draw("act", ["act"]).chain.calls[0]["arguments"] for _ in range(count)]


def draw_values(folder, schema, **others):
    return [call["x"] for call in draw_calls(folder, require(schema, **others))]


@pytest.mark.parametrize(
    ("schema", "expected"),
    [
        (
            {"anyOf": [{"const": "light"}, {"const": "medium"}, {"const": "dark"}]},
            {"light", "medium", "dark"},
        ),
        ({"oneOf": [INTEGER | {"minimum": 1, "maximum": 2}, {"enum": ["filter"]}]}, {1, 2, "filter"}),
        ({"allOf": [INTEGER, {"minimum": 100, "maximum": 102}]}, {100, 101, 102}),
        ({"type": ["integer", "null"], "minimum": 1, "maximum": 2}, {1, 2, None}),
        (INTEGER | {"exclusiveMinimum": 0, "exclusiveMaximum": 3}, {1, 2}),
        (INTEGER | {"minimum": 0, "maximum": 2, "exclusiveMinimum": True}, {1, 2}),
        ({"type": "string"}, set(WRITTEN)),
        ({"type": "string", "maxLength": 5}, {"Amber"}),
        ({"type": "string", "pattern": r"^\p{L}+$"}, {"Amber"}),
    ],
)
def test_all_allowed_values_are_drawn(tmp_path, schema, expected):
    assert set(draw_values(tmp_path, schema)) == expected


@pytest.mark.parametrize(
    ("schema", "pattern"),
    [
        ({"format": "date"}, r"\d{4}-\d\d-\d\d"),
        ({"format": "date-time"}, r"\d{4}-\d\d-\d\dT\d\d:\d\d:00Z"),
        ({"format": "email"}, r"\w+@example\.\w+"),
        ({"format": "uri"}, r"https://\S+"),
        ({"format": "uuid"}, r"[\da-f-]{36}"),
        ({"pattern": "^B-[0-9]{4}$"}, r"B-\d{4}"),
        ({"pattern": "^(?<year>[0-9]{4})$"}, r"\d{4}"),
    ],
)
def test_texts_have_their_format_or_pattern(tmp_path, schema, pattern):
    values = draw_values(tmp_path, {"type": "string"} | schema)
    assert all(schemas.match_pattern(f"^{pattern}$", one) for one in values)
    assert len(set(values)) > 10


def test_names_of_properties_match_ecma_patterns():
    validator = schemas.compile_schema(
        {"patternProperties": {r"^\p{L}+$": INTEGER}, "additionalProperties": False}
    )
    assert validator.is_valid({"été": 1}) and validator.is_valid("no object")
    assert not validator.is_valid({"été": "text"}) and not validator.is_valid({"a1": 1})


@pytest.mark.parametrize("key", ["prefixItems", "items"])
def test_a_tuple_has_its_items(tmp_path, key):
    values = draw_values(tmp_path, PAIR | {key: [INTEGER, {"type": "boolean"}]})
    assert {tuple(map(type, one)) for one in values} == {(int, bool)}


def test_examples_of_any_type_are_drawn(tmp_path):
    assert {25000, 60000} < set(draw_values(tmp_path, INTEGER | {"examples": [25000, 60000]}))
    lots = {"type": "array", "items": {"type": "string"}, "examples": [["L204", "L377"]]}
    (tmp_path / "other").mkdir()
    assert ["L204", "L377"] in draw_values(tmp_path / "other", lots)


def test_a_recursive_type_ends(tmp_path):
    values = draw_values(tmp_path, {"$ref": "#/$defs/Section"}, **{"$defs": {"Section": SECTION}})
    assert {tuple(one["parts"]) for one in values} == {()}


def test_alternative_arguments_exclude_each_other(tmp_path):
    parameters = {
        "properties": {"a": INTEGER, "b": INTEGER},
        "oneOf": [{"required": ["a"]}, {"required": ["b"]}],
    }
    assert set(map(tuple, draw_calls(tmp_path, parameters))) == {("a",), ("b",)}


def nest(inner):
    members = st.dictionaries(st.sampled_from("abc"), inner, min_size=1)
    return st.one_of(
        inner.map(lambda one: {"type": "array", "items": one}),
        inner.map(lambda one: {"anyOf": [one, {"type": "null"}]}),
        inner.map(lambda one: {"allOf": [one, {"description": "Any."}]}),
        st.lists(inner, min_size=2, max_size=2).map(lambda items: PAIR | {"prefixItems": items}),
        st.lists(inner, min_size=2, max_size=3).map(lambda options: {"anyOf": options}),
        members.map(lambda own: {"type": "object", "properties": own, "required": list(own)[1:]}),
    )


LEAVES = st.one_of(
    st.builds(
        lambda kind, low, width: {"type": kind, "minimum": low, "maximum": low + width},
        st.sampled_from(["integer", "number"]),
        st.integers(-1000, 1000),
        st.integers(0, 10**6),
    ),
    st.sampled_from(
        [{"format": name} for name in ("date", "email", "uuid")] + [{"pattern": "^[A-Z]{2}-\\d+$"}, {}]
    ).map(lambda one: {"type": "string"} | one),
    st.sampled_from([{"type": "boolean"}, {"enum": ["a", 2]}, {"const": 7}, INTEGER | {"multipleOf": 25}]),
)


@given(st.recursive(LEAVES, nest, max_leaves=3))
def test_each_sampled_call_validates(tmp_path_factory, schema):
    parameters = require(schema)
    validator = jsonschema.Draft202012Validator(parameters, format_checker=jsonschema.FormatChecker())
    for call in draw_calls(tmp_path_factory.mktemp("tools"), parameters, 3):
        validator.validate(call)


@pytest.mark.parametrize(
    ("name", "valid", "invalid"),
    [
        ("email", "a@example.org", "Amber"),
        ("date", "2024-05-06", "soon"),
        ("date-time", "2024-05-06T10:00:00", "soon"),
        ("uri", "https://example.org", "Amber"),
    ],
)
def test_formats_are_checked(name, valid, invalid):
    validate = build_validator("act", require({"type": "string", "format": name}))
    assert validate({"x": valid}) == {"x": valid}
    with pytest.raises(ValueError, match=f"'x': '{invalid}' is not a '{name}'"):
        validate({"x": invalid})


def test_a_schema_cannot_exhaust_the_machine(monkeypatch):
    deep = INTEGER
    for _ in range(150):
        deep = require(deep)
    with pytest.raises(ToolkitError, match="nested over 24 levels"):
        build_tool("act", "", deep, print)
    chained = {f"d{n}": {"$ref": f"#/$defs/d{n + 1}"} for n in range(900)}
    with pytest.raises(ToolkitError, match="references exceed 24 levels"):
        build_signature("act", "", {"$ref": "#/$defs/d0", "$defs": chained | {"d900": {}}})
    assert build_text(random.Random(0), {"pattern": "((a{999}){999}){999}"}) is None
    monkeypatch.setattr(schemas, "PATTERN_SECONDS", 0.01)
    assert not schemas.match_pattern(r"^(a|aa)+\1$", "a" * 200 + "b")


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        ({"x": 7, "speed": "overnight"}, "'speed': 'overnight' is not one of"),
        ({"x": "last"}, "'x': 'last' is not of type 'integer'"),
        ({"speed": "slow"}, "'x' is a required property"),
    ],
)
def test_a_test_row_with_an_invalid_call_is_named(tmp_path, arguments, problem):
    parameters = require(INTEGER)
    parameters["properties"]["speed"] = {"enum": ["slow", "fast"]}
    rows = [{"request": "Ship it", "tool": "act", "arguments": one} for one in ({"x": 1}, arguments)]
    (file := tmp_path / "test.jsonl").write_text("\n".join(map(json.dumps, rows)))
    source = RowSource(str(file), "train", "", "", "", "", "tool_calls", deduplicate=False)
    with pytest.raises(DataError, match=f"test.jsonl, row 2: act: {problem}"):
        read_requests(source, read_stamp(str(file)), open_tools(tmp_path, parameters)(), is_checked=True)


class Unsure:
    def rate(self, name, value, *, with_name):
        return 0.0


def check_call(schema, request, arguments):
    evidence = Evidence([Message("user", request)], TODAY)
    return CheckedCall(evidence, Unsure(), build_signature("act", "", require(schema)), arguments)


def test_a_value_that_may_be_null_is_not_asked_for():
    check = check_call({"anyOf": [INTEGER, {"type": "null"}]}, "Remove the limit", {"x": 5})
    assert (check.arguments, check.missing) == ({"x": None}, [])


@pytest.mark.parametrize(
    ("zone", "expected"), [("", "2024-05-07T18:00:00+09:00"), (" UTC", "2024-05-07T18:00:00Z")]
)
def test_a_time_without_a_zone_is_local(monkeypatch, zone, expected):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "JST-9")
        time.tzset()
        schema = {"type": "string", "format": "date-time"}
        check = check_call(schema, f"Roast tomorrow at 6 pm{zone}", {"x": "2024-05-07T18:00:00Z"})
    time.tzset()
    assert check.arguments == {"x": expected}
