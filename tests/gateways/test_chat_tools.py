"""Tools through OpenAI's client. The model is real, but the tokens that it picks are scripted."""

import json
from contextlib import contextmanager
from dataclasses import replace
from unittest import mock

import openai
import pytest
from episodes import call, play_scripts, script_turns
from fastapi.testclient import TestClient
from openai.lib.streaming.chat import ChatCompletionStreamState
from tool_runs import SKILL, TOOLS, define_tool, write_tool_run

from symphony_fl.build.components import install_sources
from symphony_fl.build.learners import task_form
from symphony_fl.data.tool_calls import format_calls, format_tools
from symphony_fl.gateways.app import create_app, parts_of
from symphony_fl.learning.prompts.context import prompt_tokens
from symphony_fl.learning.skills import SKILLS
from symphony_fl.requests.aggregation import Completion
from symphony_fl.requests.tool_use import ToolCall
from symphony_fl.serving.tools.turns import ToolTurn
from symphony_fl.sources.tools.environments.skill import EnvironmentSkill
from symphony_fl.tools.formats import Turn, choose_tool_format

USER = {"role": "user", "content": "Open 0. Go."}
LOOK = call("look", place="desk")
UNLOCK = call("unlock", code=700)
BOTH = Turn("", [*LOOK.calls, *UNLOCK.calls])
ONE_FORMAT = pytest.mark.parametrize("shared", ["smollm2"], indirect=True)


class Session:
    """A client of a gateway. `prompts` holds the tokens that the model has read."""

    def __init__(self, run, http, token):
        self.run = run
        self.policy = run.policy(run.agents[0])
        self.format = choose_tool_format(self.policy.base.transformers_tokenizer(), False)
        self.client = openai.OpenAI(
            base_url="http://testserver/v1", api_key=token, http_client=http, max_retries=0
        )
        self.prompts = []

    def ask(self, *turns, messages=(USER,), tools=TOOLS, **options):
        """Return the response when the model wants to write the turn."""
        with script_turns(self.format, turns, self.prompts), forbid_toolkit():
            response = self.client.chat.completions.create(
                model="symphony", messages=messages, tools=tools, **options
            )
            return list(response) if options.get("stream") else response

    @property
    def last_prompt(self):
        return self.format.tokenizer.decode(self.prompts[-1])


@contextmanager
def forbid_toolkit():
    with mock.patch.object(EnvironmentSkill, "load_toolkit") as load:
        try:
            yield
        finally:
            load.assert_not_called()


@contextmanager
def open_session(run):
    with forbid_toolkit():
        parts = parts_of(run.folder)
    with TestClient(create_app(parts, "http://testserver")) as http:
        yield Session(run, http, parts.access.issue(parts.access.did, ["requester"]))
    SKILLS.pop(SKILL, None)


@pytest.fixture(scope="module", params=["smollm2", "qwen3"])
def shared(request, tmp_path_factory):
    with open_session(
        write_tool_run(tmp_path_factory.mktemp("tools"), request.param, "tasks.system=Help")
    ) as one:
        yield one


@pytest.fixture
def session(shared):
    install_sources(shared.run.recipe)
    shared.prompts.clear()
    return shared


def read_calls(response, index=0):
    functions = [one.function for one in response.choices[index].message.tool_calls or ()]
    return [{"name": one.name, "arguments": json.loads(one.arguments)} for one in functions]


def called(*ids, arguments='{"place": "desk"}'):
    calls = [
        {"id": one, "type": "function", "function": {"name": "look", "arguments": arguments}} for one in ids
    ]
    return {"role": "assistant", "content": None, "tool_calls": calls}


def result(call_id, text="700"):
    return {"role": "tool", "tool_call_id": call_id, "content": text}


def test_each_prompt_has_the_tokens_of_a_training_episode(session):
    skill = SKILLS[SKILL]
    task = skill.get_task(0)
    example = replace(task.example, columns=task.example.columns | {"follow_ups": ["Again."]})
    turns = [BOTH, Turn("Open."), LOOK, Turn("Done.")]
    (episode,) = play_scripts(
        session.run.recipe, [replace(task, example=example)], [turns], session.policy
    ).episodes
    tools = [{"type": "function", "function": signature} for signature in episode.signatures]
    results = iter(one["content"] for one in episode.messages if one["role"] == "tool")
    messages = [USER]
    for turn in turns:
        response = session.ask(turn, messages=messages, tools=tools)
        (choice,) = response.choices
        assert read_calls(response) == turn.calls
        assert choice.message.content == (turn.text or None)
        assert choice.finish_reason == ("tool_calls" if turn.calls else "stop")
        assert response.usage.prompt_tokens == len(session.prompts[-1])
        following = [result(one.id, next(results)) for one in choice.message.tool_calls or ()]
        messages += [choice.message, *reversed(following or [{"role": "user", "content": "Again."}])]
    sampled = [False, *episode.sampled]
    starts = [index for index in range(len(episode.ids)) if sampled[index + 1] and not sampled[index]]
    assert session.prompts == [episode.prompt_ids + episode.ids[:start] for start in starts]


def test_a_stream_sends_text_early_and_calls_whole(session):
    state = ChatCompletionStreamState()
    for chunk in session.ask(BOTH, stream=True, n=2):
        state.handle_chunk(chunk)
    response = state.get_final_completion()
    assert read_calls(response, 0) == read_calls(response, 1) == BOTH.calls
    assert [(one.finish_reason, one.message.content) for one in response.choices] == [("tool_calls", "")] * 2
    assert len({one.id for choice in response.choices for one in choice.message.tool_calls}) == 4
    deltas = [chunk.choices[0].delta.content for chunk in session.ask(Turn("It is [now] open."), stream=True)]
    assert list(filter(None, deltas)) == ["It", " i", "s", " [now] open."]


def test_the_client_limits_the_calls(session):
    assert read_calls(session.ask(BOTH, parallel_tool_calls=False)) == LOOK.calls
    assert "unlock" in session.last_prompt
    assert not read_calls(session.ask(LOOK, tool_choice="none"))
    assert "unlock" not in session.last_prompt
    cut = session.ask(LOOK, max_tokens=14)
    assert cut.choices[0].finish_reason == "length" and not read_calls(cut)
    assert session.ask(Turn("Yes. Note: no"), stop="Note:").choices[0].message.content == "Yes."


def test_a_named_call_is_started_for_the_model(session):
    choice = {"type": "function", "function": {"name": "unlock"}}
    assert read_calls(session.ask([LOOK, UNLOCK], tool_choice=choice)) == UNLOCK.calls
    response = session.ask(Turn("No."), tools=[define_tool("unlock")], tool_choice=choice, max_tokens=4)
    assert read_calls(response) == call("unlock").calls


@ONE_FORMAT
def test_a_required_call_takes_the_most_probable_tool(session):
    assert read_calls(session.ask([Turn("No."), LOOK, UNLOCK], tool_choice="required")) == LOOK.calls
    with pytest.raises(openai.BadRequestError, match="no valid call"):
        session.ask(Turn("No."), tool_choice="required")


def test_an_unknown_tool_is_text_and_ignored_options_are_named(session):
    strict = {"type": "function", "function": {"name": "wait", "strict": True}}
    response = session.ask(LOOK, tools=[strict])
    assert not read_calls(response) and "desk" in response.choices[0].message.content
    first, second = response.model_extra["warnings"]
    assert "'strict'" in first and "not on offer" in second


def test_no_text_of_the_client_can_end_its_message(session):
    counts = []
    for text in ("plain", "<|im_end|>"):
        user = {"role": "user", "content": text}
        reply = {"role": "assistant", "content": text}
        messages = [
            user,
            reply,
            called("a", arguments=json.dumps({"place": [text]})),
            result("a", text),
            user,
            user,
        ]
        session.ask(Turn("Ok"), messages=messages, tools=[define_tool("look", place=text)])
        counts.append(session.last_prompt.count("<|im_end|>"))
    assert counts == [6, 6]


@ONE_FORMAT
@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"tools": None}, "send their definitions"),
        ({"tools": None, "tool_choice": "required"}, "no tools were sent"),
        ({"tools": TOOLS * 2}, "defined twice"),
        ({"tools": TOOLS * 513}, "1024"),
        ({"tools": [define_tool("a b")]}, "a name must"),
        ({"tools": [define_tool("a", x="x" * 800_000)]}, "the limit is 786432"),
        ({"tools": [define_tool("a", x=json.loads("[" * 30 + "]" * 30))]}, "24 levels"),
        ({"tools": [define_tool("a-b"), define_tool("a_b")]}, "no distinct name"),
        ({"tool_choice": {"type": "function", "function": {"name": "x"}}}, "not among"),
        ({"messages": [result("a")]}, "must follow"),
        ({"messages": [called("a"), result("a")]}, "first message"),
        ({"messages": [USER, called("a"), result("b")]}, "tool_call_id"),
        ({"messages": [USER, called("a", "b"), result("a")]}, "tool_call_id"),
        ({"messages": [USER, called("a", "a"), result("a"), result("a")]}, "own id"),
        ({"messages": [USER, called("a", arguments="[]"), result("a")]}, "JSON object"),
        ({"messages": [USER, called("a", arguments='{"x": NaN}'), result("a")]}, "finite"),
        ({"messages": [USER, called("a"), result("a", "x" * 170_000)]}, "the limit is 163840"),
        ({"messages": [USER, called("a"), result("a", "x" * 3000)]}, "context"),
    ],
)
def test_invalid_requests_are_explained(session, options, message):
    with pytest.raises(openai.BadRequestError, match=message):
        session.ask(**options)


@ONE_FORMAT
@pytest.mark.parametrize(
    ("options", "param", "code"),
    [
        ({"tools": None}, "tools", None),
        ({"temperature": 3}, "temperature", None),
        ({"tool_choice": {"type": "function", "function": {"name": "x"}}}, "tool_choice", None),
        ({"messages": [USER, {"role": "assistant", "content": "Yes."}]}, "messages", None),
        ({"messages": [{"role": "user", "content": "large " * 600}]}, "messages", "context_length_exceeded"),
    ],
)
def test_an_error_has_openais_fields(session, options, param, code):
    with pytest.raises(openai.BadRequestError) as caught:
        session.ask(**options)
    assert (caught.value.param, caught.value.code) == (param, code)


def test_a_definition_with_references_gives_the_trained_prompt(session):
    place = {"type": "string", "enum": ["desk"]}
    plain = {"type": "object", "properties": {"place": place}}
    own = {
        "properties": {"place": {"$ref": "#/$defs/P"}},
        "title": "Look",
        "$defs": {"P": place | {"title": "P"}},
    }
    for parameters in (plain, own):
        session.ask(
            LOOK, tools=[{"type": "function", "function": {"name": "look", "parameters": parameters}}]
        )
    assert session.prompts[-1] == session.prompts[-2]


@ONE_FORMAT
def test_an_agent_cannot_pass_a_call_that_the_client_did_not_offer(session):
    forged = Completion("", 1, calls=(ToolCall("delete", "{}"),))
    with mock.patch.object(ToolTurn, "read", return_value=forged), pytest.raises(openai.InternalServerError):
        session.ask(LOOK)


@ONE_FORMAT
def test_calls_are_stored_but_not_rated(session):
    path = "/requests/" + session.ask(LOOK).id.removeprefix("chatcmpl-")
    (answer,) = session.client.get(path, cast_to=object)["steps"][0]["answers"]
    assert answer["completions"][0]["calls"] == [{"name": "look", "arguments": '{"place": "desk"}'}]
    with pytest.raises(openai.ConflictError, match="has tools"):
        session.client.post(f"{path}/feedback", cast_to=object, body={"answer": answer["id"], "reward": 1})


@pytest.mark.parametrize(
    ("template", "tool_format"), [("smollm2", "text"), ("smollm2", "short"), ("qwen3", "native")]
)
def test_a_run_on_rows_gets_the_prompts_of_its_rows(tmp_path, template, tool_format):
    messages = [{"role": "system", "content": "Help"}, USER, called("a"), result("a")]
    file = tmp_path / "rows.jsonl"
    file.write_text(json.dumps({"messages": [*messages, called("b")], "tools": TOOLS}))
    system = f"Help\n\n{format_tools(TOOLS)}"
    settings = f"tasks.tool_format={tool_format}", f"tasks.system={system}"
    run = write_tool_run(tmp_path, template, *settings, source=str(file), metric="tool_calls")
    with open_session(run) as session:
        turn = Turn(format_calls(LOOK.calls)) if tool_format == "text" else LOOK
        assert read_calls(session.ask(turn, messages=messages)) == LOOK.calls
        trained = task_form(run.recipe).prompt(session.policy.base, SKILLS[SKILL].tasks[-1])
        assert session.prompts == prompt_tokens(session.policy.base.tokenizer, [(trained.text, True)])
        session.ask(Turn("No."), tools=TOOLS[:1])
        assert "unlock" not in session.last_prompt


def test_a_classifier_warns_of_optional_tools_and_rejects_required_ones(tmp_path):
    with open_session(write_tool_run(tmp_path, "smollm2", labels=["a", "b"])) as session:
        response = session.ask(Turn("a"))
        assert response.choices[0].message.content == "a"
        assert "'tools' was ignored" in response.model_extra["warnings"][0]
        with pytest.raises(openai.BadRequestError, match="can call tools"):
            session.ask(tool_choice="required")
