"""Functions, classes and frameworks' tools as schemas with validated calls."""

import pytest

from symphony_fl.tools.short_calls import describe_tool, format_call, parse_calls
from symphony_fl.tools.tool import ToolkitError, build_signature, build_tool
from symphony_fl.tools.toolkit import load_toolkit

TYPED = '''
from __future__ import annotations
import datetime, enum
from typing import Literal
from pydantic import BaseModel, Field

class Speed(enum.Enum):
    FAST = "fast"

class Parcel(BaseModel):
    title: str
    grams: int

def set_speed(speed: Speed):
    """Choose."""
    return speed.value

def send(parcel: Parcel):
    """Send."""
    return parcel.grams + 1

def weekday(day: datetime.date):
    """Name it."""
    return day.isoweekday()

def price(stamps: int, /, copy: int = Field(3, gt=0), json: str = None):
    """Price."""
    return stamps * copy

def label(size: Literal["S", "L"], marks: list[Literal["glass", "cold"]], note: str | None = None):
    """Print.

    Args:
        size: Its size.
        marks: Its warnings.
        note: Any text.
    """
    return note

class Counter:
    count = 0

    def add(self):
        """Count."""
        self.count += 1
        return self.count

SCHEMA = {"name": "double", "parameters": {"properties": {"n": {"type": "integer"}}}}
PAIRS = [({"type": "function", "function": SCHEMA}, lambda n=1: 2 * n)]
'''
DECORATED = '''
from {package} import tool

@tool
def zone(code: int) -> int:
    """Return a zone.

    Args:
        code: Its number.
    """
    return code + 1

def rate():
    """Return the rate."""

TOOLS = [zone, rate]
'''


@pytest.fixture
def load(tmp_path):
    def run(code, member=""):
        file = tmp_path / "tools.py"
        if not file.exists():
            file.write_text(code)
        return load_toolkit("", (f"{file}{member}",)).bind_tools(object(), [])

    return run


def test_arguments_are_converted(load):
    tools = load(TYPED)
    assert tools["set_speed"].call({"speed": "fast"}) == "fast"
    assert tools["send"].call({"parcel": {"title": "a", "grams": "5"}}) == 6
    assert tools["weekday"].call({"day": "2024-02-29"}) == 4
    assert tools["price"].call({"stamps": "2", "json": None}) == 6
    assert tools["label"].call({"size": "S", "marks": [], "note": 12}) == "12"


@pytest.mark.parametrize(
    ("name", "arguments", "message"),
    [
        ("label", {"size": "XXL", "marks": "glass"}, "'size': .*'S' or 'L'; 'marks': .*list"),
        ("send", {"parcel": {"title": "a"}}, "'parcel.grams': Field required"),
        ("price", {"stamps": 1, "copy": 0}, "'copy': .*greater than 0"),
        ("price", {"stamps": 1, "color": 0}, "'color': Extra"),
    ],
)
def test_invalid_arguments_are_named(load, name, arguments, message):
    with pytest.raises(ValueError, match=message):
        load(TYPED)[name].call(arguments)


def test_the_short_format_shows_choices_and_fields(load):
    lines = {name: describe_tool(tool.signature) for name, tool in load(TYPED).items()}
    assert 'marks: list["glass" | "cold"]' in lines["label"]
    assert lines["send"] == "send(parcel: {'title': str, 'grams': int}): Send."
    assert lines["weekday"] == "weekday(day: str (date)): Name it."


def test_the_short_format_reads_json_constants_and_any_name():
    tool = {"name": "get-time", "parameters": {"properties": {"from": {}}}}
    call = {"name": "get-time", "arguments": {"from": [None, True, "null"]}}
    assert parse_calls(format_call(call), [tool]) == [call]
    assert parse_calls('get_time([null, true, "null"])', [tool]) == [call]


@pytest.mark.parametrize(
    ("hint", "section", "note"),
    [
        ("str", "", None),
        ("str", "Parameters\n----------\ntown : str\n    Its name.", "Its name."),
        ("str", ":param town: Its name.", "Its name."),
        ("Annotated[str, 'Its name.']", "", "Its name."),
    ],
)
def test_common_docstring_styles_are_read(load, hint, section, note):
    code = f'from typing import Annotated\ndef zone(town: {hint}):\n    """Find it.\n\n{section}\n"""'
    signature = load(code)["zone"].signature
    assert signature["description"] == "Find it."
    assert signature["parameters"]["properties"]["town"].get("description") == note


@pytest.mark.parametrize("package", ["langchain_core.tools", "smolagents"])
@pytest.mark.parametrize("member", ["", ":TOOLS"])
def test_a_frameworks_tools_are_offered_and_validated(load, package, member):
    tools = load(DECORATED.format(package=package), member)
    assert list(tools) == ["zone", "rate"]
    assert tools["zone"].call({"code": 1}) == 2
    with pytest.raises(ValueError, match="'code'"):
        tools["zone"].call({"code": "one"})
    with pytest.raises(ValueError, match="'town'"):
        tools["zone"].call({"code": 1, "town": "x"})


def test_an_unknown_frameworks_tool_is_not_left_out_silently(load):
    with pytest.raises(ToolkitError, match="'zone': SimpleNamespace is not supported"):
        load("import types\nzone = types.SimpleNamespace(name='zone', description='', run=print)")


def test_each_episode_has_its_own_instance_of_a_class(load):
    first = load(TYPED, ":Counter")["add"]
    second = load(TYPED, ":Counter")["add"]
    assert [first.call({}), first.call({}), second.call({})] == [1, 2, 1]


def test_a_schema_and_a_function_are_a_tool(load):
    tool = load(TYPED, ":PAIRS")["double"]
    assert (tool.call({"n": 4}), tool.call({"n": None})) == (8, 2)
    with pytest.raises(ValueError, match="not of type 'integer'"):
        tool.call({"n": "2"})


def test_references_are_expanded_within_bounds():
    node = {"properties": {"next": {"$ref": "#/$defs/node"}}}
    shown = build_signature("walk", "", node | {"$defs": {"node": node}})["parameters"]
    assert shown["properties"]["next"] == {"properties": {"next": {"type": "object"}}}
    doubling = {f"d{n}": {"anyOf": [{"$ref": f"#/$defs/d{n + 1}"}] * 2} for n in range(30)}
    with pytest.raises(ToolkitError, match="simplify it"):
        build_signature("walk", "", {"$ref": "#/$defs/d0", "$defs": doubling | {"d30": {}}})
    with pytest.raises(ToolkitError, match="which it must contain"):
        build_tool("walk", "", {"$ref": "other.json"}, print)
