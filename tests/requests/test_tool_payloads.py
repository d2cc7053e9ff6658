"""Questions and replies with tools between agents, and the unchanged form of those without."""

import json

import pytest

from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.refusals import Malformed
from symphony_fl.requests.aggregation import Completion
from symphony_fl.requests.payload import Question, Reply, read_question, read_reply
from symphony_fl.requests.request import Chat
from symphony_fl.requests.tool_use import ToolCall, ToolMessage, ToolUse

CALL = ToolCall("look", '{"place": "desk"}')
MESSAGES = ToolMessage("user", "Open."), ToolMessage("assistant", "", (CALL,), ("700",))
SIGNATURE = {
    "name": "look",
    "description": "",
    "parameters": {"properties": {"place": {}}, "required": ["place"]},
}
QUESTION = Question("vault", "Open.", chat=Chat(tools=ToolUse(MESSAGES, (SIGNATURE,), "required", "look")))
REPLY = Reply((Completion("", 3, calls=(CALL,)), Completion("x(", 2, invalid_call=True)), 0.5, 9)


def mutate(value):
    """Yield copies of a JSON value in which one part has another type."""
    yield from (None, 7, "?", [], [[]], {}, {"a": 1})
    if isinstance(value, dict):
        for key, item in value.items():
            yield from (value | {key: other} for other in mutate(item))
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from ([*value[:index], other, *value[index + 1 :]] for other in mutate(item))


def count_rejections(read, payloads):
    rejected = 0
    for payload in payloads:
        try:
            read(payload)
        except Malformed:
            rejected += 1
    return rejected


def test_tools_and_calls_read_back():
    assert read_question(QUESTION.to_bytes()) == QUESTION
    for reply in (REPLY, Reply((), problem="no")):
        assert read_reply(reply.to_bytes(QUESTION)) == reply


def test_without_tools_the_bytes_are_those_of_release_0_4():
    plain = Question("talk", "Hi", chat=Chat())
    options = (
        '{"history": [], "max_tokens": 0, "temperature": 0.0, "top_p": 1.0, "stop": [], "n": 1, "seed": 0, '
        '"stream": false, "constrain": true}'
    )
    assert plain.to_bytes() == pack([1, "talk", "Hi", [], "", options])
    assert Reply((Completion("a", 1),), 0.5, 9).to_bytes(plain) == pack([1, [["a", 1, False]], 0.5, 9, ""])


def test_tools_need_the_seventh_field_that_release_0_4_rejects():
    fields = unpack(QUESTION.to_bytes(), "question", 1)
    assert len(fields) == 7
    with pytest.raises(Malformed, match="seventh"):
        read_question(pack(fields[:6]))


def test_a_value_of_another_type_raises_only_malformed():
    *head, options, mark = unpack(QUESTION.to_bytes(), "question", 1)
    questions = [pack([*head, json.dumps(one), mark]) for one in mutate(json.loads(options))]
    assert count_rejections(read_question, questions) > len(questions) / 2
    *head, calls, problem = unpack(REPLY.to_bytes(QUESTION), "answer", 1)
    replies = [pack([*head, one, problem]) for one in mutate(calls)]
    assert count_rejections(read_reply, replies) > len(replies) / 2
