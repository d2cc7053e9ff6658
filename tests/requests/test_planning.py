"""The planner behind a loopback endpoint: its plans, its questions, and the fallback to the whole request."""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from pretrained import encoder_or_skip

from symphony_fl import environment
from symphony_fl.learning.chat_endpoint import MAX_RESPONSE_BYTES
from symphony_fl.requests import planner_endpoint
from symphony_fl.requests.aggregation import Answer
from symphony_fl.requests.clarification import ClarifyingQuestion
from symphony_fl.requests.orchestrator import Orchestrator
from symphony_fl.requests.planner_endpoint import API_KEY_VARIABLE, EndpointModel
from symphony_fl.requests.readers import interpreter_of
from symphony_fl.requests.request import MAX_TEXT, Chat, Request, RequestError
from symphony_fl.requests.task_graph import Step, TaskGraph

TEXT = "Where was the author of Emma born?"
STEPS = ["Who wrote Emma?", "Where was #1 born?"]
WHOLE = TaskGraph((Step("nq", (TEXT,)),))


def complete(content: object) -> bytes:
    return json.dumps({"choices": [{"message": {"content": content}}]}).encode()


def plan(steps: list[str], question: str = "") -> bytes:
    return complete(
        json.dumps({"ambiguity": "specify" if question else "none", "question": question, "steps": steps})
    )


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.calls.append((self.path, self.headers["Authorization"], body))
        if self.server.reply is None:
            self.server.closing.wait()
            return
        self.send_response(self.server.status)
        self.send_header("Location", "/elsewhere")
        self.end_headers()
        self.wfile.write(self.server.reply)

    def log_message(self, *_: object) -> None:
        """Keep the test output clean."""


class Endpoint(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.calls, self.status, self.reply, self.closing = [], 200, plan(STEPS), threading.Event()
        self.address = f"http://127.0.0.1:{self.server_port}/v1/#big"

    def start_gateway(self, network: object = None, skills: tuple[str, ...] = ("nq",)) -> Orchestrator:
        return Orchestrator(interpreter_of(skills, "phrases", planner=self.address), network)


@pytest.fixture
def endpoint(monkeypatch: pytest.MonkeyPatch) -> Iterator[Endpoint]:
    monkeypatch.delenv(API_KEY_VARIABLE, raising=False)
    with Endpoint() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.closing.set()
        server.shutdown()


class Lookup:
    """A network that answers from a table."""

    def __init__(self, answers: dict[str, str]) -> None:
        self.answers = answers

    async def ask(self, question, seconds, answers, watch=None):
        known = self.answers.get(question.question)
        return [Answer(known, "agent", 1.0)] if known else []


def test_the_last_step_is_the_whole_request_after_the_answers(endpoint: Endpoint) -> None:
    last = f"Who wrote Emma? Austen\nWhere was Austen born? Steventon\n{TEXT}"
    answers = {"Who wrote Emma?": "Austen", "Where was Austen born?": "Steventon", last: "In Steventon"}
    orchestrator, request = endpoint.start_gateway(Lookup(answers)), Request(TEXT)
    response = asyncio.run(orchestrator.answer(request, orchestrator.understand(request)))
    assert (response.text, response.answered) == ("In Steventon", True)


def test_an_unanswered_step_falls_back_to_the_whole_request(endpoint: Endpoint) -> None:
    orchestrator, request, events = endpoint.start_gateway(Lookup({TEXT: "Hampshire"})), Request(TEXT), []
    graph = orchestrator.understand(request)
    response = asyncio.run(orchestrator.answer(request, graph, lambda *event: events.append(event)))
    assert (response.text, response.answered) == ("Hampshire", True)
    assert events[-1] == (2, response.outcomes[2])


def test_the_call_names_the_model_schema_and_key(endpoint: Endpoint, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(API_KEY_VARIABLE, "secret")
    orchestrator = endpoint.start_gateway()
    assert orchestrator.understand(Request(TEXT, "private notes")) == orchestrator.understand(Request(TEXT))
    ((path, authorization, body),) = endpoint.calls
    assert (path, authorization, body["model"]) == ("/v1/chat/completions", "Bearer secret", "big")
    assert body["messages"][-1] == {"role": "user", "content": TEXT}
    assert body["response_format"]["json_schema"]["schema"]["required"] == ["ambiguity", "question", "steps"]
    assert "private notes" not in json.dumps(body)


@pytest.mark.parametrize(
    ("status", "reply", "reason"),
    [
        (404, plan(STEPS), "HTTP 404"),
        (307, plan(STEPS), "HTTP 307"),
        (200, b"<html>", "not a chat completion"),
        (200, b"[" * 50_000, "not a chat completion"),
        (200, complete(None), "not a chat completion"),
        (200, b" " * (MAX_RESPONSE_BYTES + 1), "exceeds"),
        (200, complete('{"ambiguity": "none", "question": "", "steps": ["Who'), "schema"),
        (200, complete("\ud800"), "schema"),
        (200, plan(["Who?"] * 5), "schema"),
        (200, plan(["Who?", "x" * 201]), "schema"),
        (200, plan(["Who?", "\ud800"]), "schema"),
        (200, plan(["Who?", " "]), "blank"),
        (200, plan(["Who?", "\x1b[2J"]), "control characters"),
        (200, plan(["Who?", "Where is #2?"]), "does not precede"),
        (200, plan(["Who?", "Where is #0?"]), "does not precede"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_bad_reply_leaves_the_request_whole(
    endpoint: Endpoint, caplog: pytest.LogCaptureFixture, status: int, reply: bytes, reason: str
) -> None:
    orchestrator = endpoint.start_gateway()
    endpoint.status, endpoint.reply = status, reply
    assert orchestrator.understand(Request(TEXT)) == WHOLE
    assert reason in caplog.text and len(endpoint.calls) == 1
    endpoint.status, endpoint.reply = 200, plan(STEPS)
    assert len(orchestrator.understand(Request(TEXT)).steps) == 3


def test_a_silent_endpoint_leaves_the_request_whole(
    endpoint: Endpoint, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(planner_endpoint, "TIMEOUT", 0.2)
    endpoint.reply = None
    assert endpoint.start_gateway().understand(Request(TEXT)) == WHOLE
    assert "TimeoutError" in caplog.text


def test_a_single_step_or_a_long_request_stays_whole(endpoint: Endpoint) -> None:
    long = "x" * (MAX_TEXT // 2)
    assert endpoint.start_gateway().understand(Request(long)) == TaskGraph((Step("nq", (long,)),))
    endpoint.reply = plan(STEPS[:1])
    assert endpoint.start_gateway().understand(Request(TEXT)) == WHOLE


def test_a_reply_applies_after_a_restart_whatever_the_model_then_says(endpoint: Endpoint) -> None:
    endpoint.reply = plan([], "Which\nEmma?\x1b")
    orchestrator, request = endpoint.start_gateway(), Request(TEXT)
    question = orchestrator.understand(request)
    assert question == ClarifyingQuestion("specify", 0, "Which Emma??")
    assert orchestrator.asked_back(request, ["the novel"]) == [question]
    clarified = TaskGraph((Step("nq", (f"{TEXT}\nClarification: the novel",)),))
    for endpoint.reply in (plan([], "Another question?"), plan([]), b"down"):
        assert endpoint.start_gateway().understand(request, ["the novel"]) == clarified
    with pytest.raises(RequestError, match="no clarifying question to answer"):
        orchestrator.understand(request, ["the novel", "more"])
    with pytest.raises(RequestError, match=f"the limit is {MAX_TEXT}"):
        orchestrator.understand(request, ["x" * MAX_TEXT])


def test_no_question_is_asked_about_context_that_only_agents_see(endpoint: Endpoint) -> None:
    endpoint.reply = plan([], "Which Emma?")
    for request in (Request(TEXT, "Emma, a novel"), Request(TEXT, chat=Chat((("user", "I like Austen."),)))):
        assert endpoint.start_gateway().understand(request) == WHOLE


def test_subquestions_are_routed_separately(endpoint: Endpoint) -> None:
    encoder_or_skip()
    endpoint.reply = plan(["Who wrote Emma?", "Tom buys 3 books by #1 at $8 each. How much does he pay?"])
    orchestrator = Orchestrator(interpreter_of(["gsm8k", "nq"], "model", endpoint.address), None)
    assert [step.skill for step in orchestrator.understand(Request(TEXT)).steps] == ["nq", "gsm8k", "nq"]


def test_the_choice_of_a_skill_precedes_the_plan(endpoint: Endpoint) -> None:
    orchestrator = endpoint.start_gateway(skills=("gsm8k", "nq"))
    assert orchestrator.understand(Request(TEXT)).choices and not endpoint.calls
    assert [step.skill for step in orchestrator.understand(Request(TEXT), ["nq"]).steps] == ["nq"] * 3


def test_named_and_parsed_skills_bypass_the_planner(endpoint: Endpoint) -> None:
    orchestrator = endpoint.start_gateway(skills=("sort", "nq"))
    assert orchestrator.understand(Request(TEXT, skill="nq")) == WHOLE
    assert orchestrator.understand(Request("sort dbca")) == TaskGraph((Step("sort", ("dbca",)),))
    assert not endpoint.calls
    with pytest.raises(RequestError, match="needs a skill that takes free text"):
        endpoint.start_gateway(skills=("sort",))


@pytest.mark.parametrize(
    ("address", "key", "message"),
    [
        ("http://127.0.0.1/v1", "", "URL#MODEL"),
        ("http://127.0.0.1:port/v1#big", "", "URL#MODEL"),
        ("http://user:secret@127.0.0.1/v1#big", "", "must not hold credentials"),
        ("http://127.0.0.1/v1#big", "sec\nret", "printable ASCII"),
        ("http://planner.invalid/v1#big", "secret", "only over https"),
    ],
)
def test_a_bad_address_is_rejected_before_any_call(
    monkeypatch: pytest.MonkeyPatch, address: str, key: str, message: str
) -> None:
    monkeypatch.setenv(API_KEY_VARIABLE, key)
    with pytest.raises(RequestError, match=message) as raised:
        EndpointModel(address)
    assert "secret" not in str(raised.value)


def test_a_local_planner_names_its_missing_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(environment, "find_spec", lambda name: None)
    with pytest.raises(environment.MissingExtraError, match=r"pip install.*\[planner\]"):
        interpreter_of(["nq"], "phrases", planner="smollm2")
