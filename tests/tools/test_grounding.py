"""Checks of a call's arguments against a conversation."""

import math
from datetime import date
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from symphony_fl.tools.call_author import CallAuthor
from symphony_fl.tools.evidence import Evidence
from symphony_fl.tools.grounding import CheckedCall
from symphony_fl.tools.messages import Message
from symphony_fl.tools.speculation import Draft

TODAY = date(2024, 5, 7)  # a Tuesday
TEXT = {"type": "string"}
NUMBER = {"type": "integer"}
DAY = {"type": "string", "format": "date"}
SIZE = {"type": "string", "enum": ["Small", "Large"]}


class Author:
    """Has written each value with the probability in `rates`, by default 0.3, and prefers the first option."""

    def __init__(self, rates):
        self.rates = rates

    def rate(self, name, value, *, with_name):
        return self.rates.get(name, 0.3)

    def choose(self, before, name, values):
        return values[0]


def check(messages, schemas, written, *, required=None, rates=None):
    messages = [Message("user", messages)] if isinstance(messages, str) else messages
    parameters = {"properties": schemas, "required": list(schemas) if required is None else required}
    tool = {"name": "act", "parameters": parameters}
    return CheckedCall(Evidence(messages, TODAY), Author(rates or {}), tool, written)


@pytest.mark.parametrize(
    ("text", "schema", "written", "kept"),
    [
        ("ship it to leeds", TEXT, "Leeds", "Leeds"),
        ("ship it to SD", TEXT, "San Diego", "San Diego"),
        ("ship it to Manchestr", TEXT, "Manchester", "Manchester"),
        ("東京へ送って", TEXT, "東京", "東京"),
        ("count the orders", TEXT, "SELECT COUNT(*) FROM orders", "SELECT COUNT(*) FROM orders"),
        ("a large one", SIZE, "large", "Large"),
        ("order a dozen", NUMBER, 12, 12),
        ("order 1,200", NUMBER, "1200", 1200),
        ("lot 77", TEXT, 77, "77"),
        ("order one thousand four hundred", NUMBER, 1000, 1400),
        ("refund nine hundred dollars", NUMBER, 90000, None),
        ("ship it on Friday", DAY, "2024-05-09", "2024-05-10"),
        ("ship it on Friday", DAY, "Friday", "2024-05-10"),
        ("it came last Friday", DAY, "2024-05-03", "2024-05-03"),
        ("at half past four in the afternoon", TEXT, "04:30", "16:30"),
        ("tomorrow at 3 pm", TEXT, "2024-05-07T13:00:00", "2024-05-08T15:00:00"),
        ("ship it", TEXT, "New York", None),
        ("ship it", TEXT, "", None),
        ("ship it", TEXT, None, None),
        ("ship it", SIZE, "Small", None),
        ("a medium one", SIZE, "medium", None),
        ("order some", NUMBER, 1, None),
        ("ship it", DAY, "soon", None),
        ("tag it red and blue", {"type": "array"}, ["red", "blue"], ["red", "blue"]),
        ("tag it", {"type": "array"}, ["red", "blue"], None),
        ("ship it", TEXT | {"default": "post"}, "courier", "post"),
    ],
)
def test_a_value_is_kept_corrected_or_missing(text, schema, written, kept):
    result = check(text, {"value": schema}, {"value": written})
    assert result.arguments.get("value") == kept
    assert result.missing == ["value"] * (kept is None)


def test_a_value_in_other_words_needs_the_models_certainty():
    result = check("pay in dollars", {"currency": TEXT}, {"currency": "USD"}, rates={"currency": 0.95})
    assert result.arguments == {"currency": "USD"} and result.is_inferred


@pytest.mark.parametrize(
    ("text", "rate", "is_kept"), [("Leeds", 0.6, True), ("Leeds", 0.3, False), ("York", 0.6, False)]
)
def test_a_stated_value_may_have_a_likely_addition(text, rate, is_kept):
    result = check(f"ship it to {text}", {"to": TEXT}, {"to": "Leeds, UK"}, rates={"to": rate})
    assert bool(result.arguments) == is_kept


def test_a_value_is_rated_if_its_characters_span_tokens():
    tokenizer = SimpleNamespace(decode=lambda ids: bytes(ids).decode(errors="replace"))
    conversation = SimpleNamespace(format=SimpleNamespace(tokenizer=tokenizer))
    ids = list('act(to="Köln", by="air")'.encode())
    logprobs = [math.log(0.5) if token in b'l"a' else 0.0 for token in ids]
    author = CallAuthor(None, conversation, Draft(ids, logprobs), "act", 0)
    assert author.rate("to", "Köln", with_name=False) == pytest.approx(0.5)


def test_today_is_no_default():
    assert check("ship it", {"on": DAY}, {"on": str(TODAY)}, rates={"on": 0.99}).missing == ["on"]
    assert not check("ship it today", {"on": DAY}, {"on": str(TODAY)}).missing


def test_each_mention_serves_one_parameter():
    schemas = {"start": DAY, "end": DAY}
    assert check("from May 9 to May 12", schemas, {"start": "2024-05-09"}).arguments == {
        "start": "2024-05-09",
        "end": "2024-05-12",
    }
    assert check("from 2024-05-09", schemas, {"start": "2024-05-09"}).missing == ["end"]
    computed = {"start": "2024-05-09", "end": "2024-05-11"}
    assert check("two nights from May 9", schemas, computed, rates={"end": 0.9}).arguments == computed
    twice = {"source": "Leeds", "target": "Leeds"}
    assert check("to Leeds", {"source": TEXT, "target": TEXT}, twice, rates={"target": 0.6}).missing == [
        "source"
    ]


def test_results_and_earlier_calls_state_values():
    search = {"name": "find", "arguments": {"owner": "Ann"}}
    messages = [Message("user", "close hers"), Message("assistant", "", [search], ['{"id": 4817}'])]
    written = {"id": 4817, "owner": "Ann"}
    assert check(messages, {"id": NUMBER, "owner": TEXT}, written).arguments == written


def test_unasked_and_unknown_arguments_are_left_out():
    schemas = {"force": {"type": "boolean"}, "dryRun": {"type": "boolean"}, "note": TEXT}
    result = check(
        "do a dry one", schemas, {"force": True, "dryRun": True, "note": None, "x": "dry"}, required=[]
    )
    assert result.arguments == {"dryRun": True} and result.is_inferred and not result.missing


SCALARS = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text(max_size=12)
MOMENTS = st.sampled_from(["9999-99-99", "25:61", "2024-05-07 7:00", " 7:00", "007", "9" * 5000, "²"])


@settings(derandomize=True, max_examples=150, deadline=None)
@given(
    st.text(max_size=30) | MOMENTS,
    st.sampled_from([TEXT, NUMBER, DAY, SIZE, {}]),
    st.recursive(SCALARS | MOMENTS, lambda inner: st.lists(inner, max_size=2), max_leaves=3),
)
def test_any_required_value_is_kept_or_missing(text, schema, value):
    result = check(f"{text} on Friday at 3 pm", {"value": schema}, {"value": value})
    assert [*result.arguments, *result.missing] == ["value"]
