"""The starter corpus is valid: calls fit their schemas, and every value comes from the conversation."""

import json
import re
from collections import Counter
from datetime import date
from pathlib import Path

import pytest
from jsonschema import Draft202012Validator, FormatChecker

import symphony_fl

CORPUS = Path(symphony_fl.__file__).parent / "sources/tools/starter/corpus"
TOOLSETS = sorted(folder.name for folder in CORPUS.iterdir())
WEEKDAYS = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"]
DAYS_AHEAD = {"today": 0, "tomorrow": 1, "yesterday": -1, "day after tomorrow": 2, "day before yesterday": -2}
PREDECESSORS = {"user": {"system", "assistant"}, "assistant": {"user", "tool"}, "tool": {"assistant", "tool"}}


def read_schemas(toolset):
    tools = json.loads((CORPUS / toolset / "tools.json").read_bytes())
    return {tool["function"]["name"]: tool["function"]["parameters"] for tool in tools}


def read_dialogues(toolset):
    return list(map(json.loads, (CORPUS / toolset / "dialogues.jsonl").read_bytes().splitlines()))


def join_words(text):
    return " ".join(re.findall(r"\w+", str(text).lower()))


def list_leaves(value, pointer=""):
    if not isinstance(value, dict | list):
        return [(pointer, value)]
    items = value.items() if isinstance(value, dict) else enumerate(value)
    return [leaf for key, inner in items for leaf in list_leaves(inner, f"{pointer}/{key}")]


def check_date(day, words, today):
    if words in DAYS_AHEAD:
        assert (day - today).days == DAYS_AHEAD[words]
    if (weekdays := set(WEEKDAYS) & set(words.split())) and not re.search("after|before", words):
        assert WEEKDAYS[day.weekday()] in weekdays
    if ordinal := re.search(r"\b(\d+)(st|nd|rd|th)\b", words):
        assert day.day == int(ordinal[1])


def check_call(call, schemas, context, today, is_complete=True):
    schema, arguments = schemas[call["name"]], call["arguments"]
    assert arguments.keys() <= schema.get("properties", {}).keys()
    assert (arguments.keys() >= set(schema.get("required", ()))) == is_complete
    formats = FormatChecker(["date", "email"])
    assert Draft202012Validator(schema | {"required": []}, format_checker=formats).is_valid(arguments)
    for pointer, value in list_leaves(arguments):
        source = call.get("words", {}).get(pointer, f"{value:g}" if isinstance(value, float) else str(value))
        assert source in context or f" {join_words(source)} " in f" {join_words(context)} ", pointer
        if re.match(r"\d{4}-\d\d-\d\d", str(value)):
            check_date(date.fromisoformat(value[:10]), join_words(source), today)


@pytest.mark.parametrize("toolset", TOOLSETS)
def test_dialogues_fit_their_tools(toolset):
    schemas, called = read_schemas(toolset), set()
    for schema in schemas.values():
        Draft202012Validator.check_schema(schema)
    for dialogue in read_dialogues(toolset):
        today = date.fromisoformat(dialogue["today"])
        context, previous, unanswered = "", "system", 0
        for message in dialogue["messages"]:
            assert previous in PREDECESSORS.get(message["role"], {"system"}), message
            assert (message["role"] == "tool") == (unanswered > 0), message
            calls = message.get("tool_calls", ())
            assert (message.get("act") == "call") == bool(calls) != bool(message.get("content")), message
            for call in calls:
                check_call(call, schemas, context, today)
                called.add(call["name"])
            if message.get("act") == "ask":
                check_call(message["pending"], schemas, context, today, is_complete=False)
            unanswered += len(calls) - (message["role"] == "tool")
            context += f"\n{message.get('content', '')}"
            previous = message["role"]
        assert previous == "assistant", dialogue
    assert called == schemas.keys()


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ({"item": "oats", "day": "2025-07-16"}, {"/day": "tomorrow"}),
        ({"item": "hay", "day": "2025-07-17"}, {"/day": "tomorrow"}),
        ({"item": "hay", "day": "2025-07-16"}, {}),
        ({"item": "hay"}, {}),
    ],
    ids=["unstated value", "wrong date", "date without its words", "missing value"],
)
def test_a_wrong_call_is_detected(arguments, words):
    schemas = {"order": {"properties": {"item": {}, "day": {}}, "required": ["item", "day"]}}
    setting = schemas, "Order hay for tomorrow", date(2025, 7, 15)
    right = {
        "name": "order",
        "arguments": {"item": "hay", "day": "2025-07-16"},
        "words": {"/day": "tomorrow"},
    }
    check_call(right, *setting)
    with pytest.raises(AssertionError):
        check_call(right | {"arguments": arguments, "words": words}, *setting)


def test_the_corpus_covers_every_kind_of_turn():
    messages = [one for name in TOOLSETS for dialogue in read_dialogues(name) for one in dialogue["messages"]]
    acts = Counter(message["act"] for message in messages if message["role"] == "assistant")
    assert len(TOOLSETS) >= 60 and acts.total() >= 4000
    assert acts.keys() == {"call", "ask", "clarify", "decline", "reply"} and min(acts.values()) >= 40
    assert sum(len(message.get("tool_calls", ())) > 1 for message in messages) >= 60
    assert sum(message.get("is_error", False) for message in messages) >= 60
