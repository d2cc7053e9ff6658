"""Questions and replies with tools between agents, and the unchanged form of those without."""

import json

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


def test_a_value_of_another_type_raises_only_malformed():
    *head, options = unpack(QUESTION.to_bytes(), "question", 1)
    questions = [pack([*head, json.dumps(one)]) for one in mutate(json.loads(options))]
    assert count_rejections(read_question, questions) > len(questions) / 2
    *head, calls, problem = unpack(REPLY.to_bytes(QUESTION), "answer", 1)
    replies = [pack([*head, one, problem]) for one in mutate(calls)]
    assert count_rejections(read_reply, replies) > len(replies) / 2
