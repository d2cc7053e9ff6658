"""Guesses complete a call from the schema and the conversation."""

from datetime import date

import pytest
from chat_models import save_chat_model

from symphony_fl.learning.model.text_model import load_text_model
from symphony_fl.tools import guesses
from symphony_fl.tools.conversation import encode_call
from symphony_fl.tools.evidence import Evidence
from symphony_fl.tools.formats import choose_tool_format
from symphony_fl.tools.messages import Message

SCHEMAS = {
    "city": {"type": "string"},
    "day": {"type": "string", "format": "date"},
    "size": {"type": "string", "enum": ["small", "large"]},
    "note": {"type": "string"},
}
TOOL = {"name": "ship", "parameters": {"properties": SCHEMAS, "required": ["city", "day", "size"]}}
ARGUMENTS = {"city": "New York", "day": "2020-02-29", "size": "large"}
REQUEST = "Ship a big box to New York tomorrow, please."


@pytest.fixture(scope="module", params=["smollm2", "qwen3"])
def form(request, tmp_path_factory):
    model = save_chat_model(tmp_path_factory.mktemp("model"), request.param)
    return choose_tool_format(load_text_model(model, "").tokenizer, False)


def guess(form, written):
    guesser = guesses.Guesser(form, [TOOL], Evidence([Message("user", REQUEST)], date(2020, 2, 28)))
    ids = form.tokenizer.encode(written, add_special_tokens=False, split_special_tokens=False)
    return form.tokenizer.decode(guesser(ids))


@pytest.mark.parametrize(("start", "end"), [("Ne", "2020"), ("202", "large"), ("larg", None)])
def test_a_value_is_continued_up_to_the_next(form, monkeypatch, start, end):
    monkeypatch.setattr(guesses, "MAX_GUESS", 99)
    text = form.tokenizer.decode(encode_call(form, "ship", ARGUMENTS))
    written = text[: text.index(start) + len(start)]
    assert written + guess(form, written) == text[: end and text.index(end)]


def test_a_reply_continues_as_the_conversation_does(form):
    assert (rest := guess(form, "I will send a big box to")) and " New York tomorrow".startswith(rest)
    assert guess(form, "Hello") == ""


def test_a_parameter_without_a_name_is_not_guessed(form):
    tool = {"name": "ship", "parameters": {"properties": {"": {}, "city": {}}}}
    ids = encode_call(form, "ship", {"city": "York"})
    assert guesses.Guesser(form, [tool], Evidence([], None))(ids[:-2]) == ids[-2:]
