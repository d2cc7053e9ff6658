"""Attacks on a gateway by unauthenticated clients, members and other sites. One test per attack."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from typing import Any

import httpx
import pytest
from fastapi.testclient import TestClient
from stopped_clock import StoppedClock

from symphony_fl.gateways import access, store
from symphony_fl.gateways.access import AccessDenied, assertion_of
from symphony_fl.gateways.app import create_app
from symphony_fl.gateways.context import BURST, RATE, Parts
from symphony_fl.gateways.desk import MOST_OPEN_EACH
from symphony_fl.gateways.limits import connections
from symphony_fl.gateways.limits.bodies import MOST, OF_ONE, SMALL
from symphony_fl.gateways.limits.turns import Turns
from symphony_fl.gateways.log_lines import OwnLines, Seldom
from symphony_fl.gateways.problems import Refused
from symphony_fl.gateways.routes.a2a import MAX_MESSAGE
from symphony_fl.gateways.store import Entry
from symphony_fl.identity.did_key import did_from_public_key, generate_private_key, public_key_of
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.requests.orchestrator import MAX_QUESTIONS
from symphony_fl.requests.request import Request

ASSERTION = {
    "grant_type": "client_credentials",
    "client_assertion_type": "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
}


@pytest.fixture
def client(parts: Parts) -> Iterator[TestClient]:
    with TestClient(create_app(parts, "http://testserver"), follow_redirects=False) as client:
        yield client


def _as(parts: Parts, *roles: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {parts.access.issue(parts.access.did, roles)}"}


def test_an_access_token_is_not_accepted_as_an_assertion(client: TestClient, parts: Parts) -> None:
    """Otherwise a requester token of the gateway's own agent could be exchanged for one with all roles."""
    token = parts.access.issue(parts.access.did, ["requester"], 200)
    answer = client.post("/oauth/token", data=ASSERTION | {"client_assertion": token})
    assert answer.status_code == 401 and "another purpose" in answer.json()["detail"]
    with pytest.raises(AccessDenied, match="another purpose"):
        parts.access.check(parts.access.link())


def test_unknown_callers_cannot_fill_the_replay_cache(
    client: TestClient, parts: Parts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(access, "MOST_USED", 1)
    member = generate_private_key()
    parts.roles.grant(did_from_public_key(public_key_of(member)), "requester", True)
    for key, status in ((generate_private_key(), 401), (generate_private_key(), 401), (member, 200)):
        form = ASSERTION | {"client_assertion": assertion_of(key, parts.access.did)}
        assert client.post("/oauth/token", data=form).status_code == status


def test_a_sign_in_link_works_once_and_no_session_renews_itself(client: TestClient, parts: Parts) -> None:
    link = parts.access.link()
    assert client.get("/login", params={"link": link}).status_code == 303
    assert client.get("/login", params={"link": link}).status_code == 401
    short = parts.access.issue(parts.access.did, ["requester"], 60)
    session = client.post("/login", data={"token": short}).cookies["symphony"]
    expiries = {
        parts.access._read_token(*pair)[1] for pair in ((short, access.TOKEN), (session, access.SESSION))
    }
    assert len(expiries) == 1
    assert client.post("/login", data={"token": session}).status_code == 401


@pytest.mark.parametrize(
    "elsewhere", [{"Origin": "https://elsewhere.example"}, {"Sec-Fetch-Site": "same-site"}]
)
def test_no_other_site_signs_a_visitor_in(
    client: TestClient, parts: Parts, elsewhere: dict[str, str]
) -> None:
    """Login CSRF would let the attacker read the visitor's requests."""
    token = parts.access.issue(parts.access.did, ["requester"])
    assert client.post("/login", data={"token": token}, headers=elsewhere).status_code == 403
    link = {"link": parts.access.link()}
    assert client.get("/login", params=link, headers=elsewhere).status_code == 403


def test_the_console_shares_the_api_rate_limit(parts: Parts) -> None:
    clock = StoppedClock()
    with TestClient(create_app(replace(parts, clock=clock), "http://testserver")) as client:
        client.cookies["symphony"] = parts.access.open_link(parts.access.link())
        codes = [client.get("/requests/0").status_code for _ in range(int(BURST) + 1)]
        assert codes == [404] * int(BURST) + [429]
        clock.sleep(1 / RATE)
        assert client.get("/requests/0").status_code == 404


def test_body_size_limits_depend_on_authentication(client: TestClient, parts: Parts) -> None:
    for path in ("/v1/requests", "/oauth/token", "/login", "/ask"):
        kind = "application/json" if path == "/v1/requests" else "application/x-www-form-urlencoded"
        answer = client.post(path, content=b"a" * (SMALL + 1), headers={"Content-Type": kind})
        assert (
            answer.status_code == 413
            and f"over {SMALL} bytes requires a valid token" in answer.json()["detail"]
        )
    headers = _as(parts, "requester")
    large = {"text": "reverse abc", "document": "a" * (SMALL + 1)}
    assert client.post("/v1/requests", json=large, headers=headers).status_code == 202
    assert client.post("/v1/requests", content=b" " * (MOST + 1), headers=headers).status_code == 413


def test_unfinished_bodies_are_limited_in_number(served: str, parts: Parts) -> None:
    host, port = served.removeprefix("http://").split(":")
    head = "POST /v1/requests HTTP/1.1\r\nHost: x\r\nContent-Length: 99999\r\nAuthorization: {}\r\n\r\n"
    began = head.format(_as(parts, "requester")["Authorization"]).encode() + b" " * (SMALL + 1)
    held = [socket.create_connection((host, int(port)), timeout=30) for _ in range(OF_ONE + 1)]
    for one in held:
        one.sendall(began)
    refused: list[bytes] = []
    for one in held:
        one.setblocking(False)
    while not refused:
        for one in held:
            try:
                refused.append(one.recv(100))
            except BlockingIOError:
                continue
    for one in held:
        one.close()
    assert refused[0].startswith(b"HTTP/1.1 429")


def test_connections_without_a_request_are_closed(served: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connections, "HEAD_SECONDS", 0.3)
    host, port = served.removeprefix("http://").split(":")
    for began in (b"", b"GET / HTTP/1.1\r\nHost: x\r\nX-Slow: "):
        with socket.create_connection((host, int(port)), timeout=30) as slow:
            slow.sendall(began)
            assert slow.recv(100) == b""
    with httpx.Client(base_url=served) as prompt:  # one that answered goes on
        assert [prompt.get("/healthz").status_code for _ in range(3)] == [200] * 3


def test_one_author_cannot_take_all_slots_or_turns() -> None:
    async def crowd() -> list[str]:
        turns = Turns(2, 1, 5, 3, lambda author: 0.0)
        order: list[str] = []

        async def one(author: str) -> None:
            async with turns.turn(author):
                order.append(author)
                await asyncio.sleep(0)

        for _ in range(3):
            with turns.admitted("greedy"):
                pass
        with pytest.raises(Refused, match="you already have 3 requests"), turns.admitted("greedy"):
            pass
        for _ in range(2):
            with turns.admitted("other"):
                pass
        with pytest.raises(Refused, match="5 requests"), turns.admitted("third"):
            pass
        await asyncio.gather(*map(one, ["greedy"] * 3 + ["other"] * 2))
        turns.leave("other")
        with pytest.raises(ZeroDivisionError), turns.admitted("third"):
            raise ZeroDivisionError
        assert len(turns) == 4  # what failed takes up no room
        return order

    assert asyncio.run(crowd())[:2] == ["greedy", "other"]


def test_retry_after_estimates_when_a_slot_is_free() -> None:
    """Clients that retried every second would keep the gateway busy with rejections."""

    async def waits() -> list[int | None]:
        turns, found = Turns(2, 2, 100, 100, lambda author: 0.0), []
        for seconds in (0.1, 4.0, 1000.0):
            turns._seconds = seconds
            while len(turns) < 100:
                with turns.admitted("one"):
                    pass
            with pytest.raises(Refused) as refused, turns.admitted("other"):
                pass
            found.append(refused.value.retry_after)
        return found

    assert asyncio.run(waits()) == [5, 60, 60]


def test_concurrent_requests_cannot_exceed_the_capacity(parts: Parts) -> None:
    """A slot is reserved before the request is parsed."""

    async def crowd() -> list[Any]:
        await parts.desk.start()
        asked = [parts.desk.take("one", Request("reverse abc")) for _ in range(2 * MOST_OPEN_EACH)]
        found = await asyncio.gather(*asked, return_exceptions=True)
        await parts.desk.stop()
        return found

    refused = [one for one in asyncio.run(crowd()) if isinstance(one, Refused)]
    assert len(refused) == MOST_OPEN_EACH


def test_a_question_is_answered_once(parts: Parts) -> None:
    """Concurrent replies must not start the request twice or leak its slot."""

    async def twice() -> list[Any]:
        asked = await parts.desk.take("one", Request("reverse it"))
        replies = [parts.desk.say(asked, word) for word in ("abc", "cab")]
        told = await asyncio.gather(*replies, return_exceptions=True)
        await asyncio.gather(*[parts.desk.finished(one) for one in told if not isinstance(one, Exception)])
        return told

    assert [type(one) for one in asyncio.run(twice())].count(Refused) == 1
    assert len(parts.desk._answering) == 0


def test_a_conversation_costs_no_more_than_a_few_requests(
    client: TestClient, parts: Parts, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A long history of fake clarifying questions must not be parsed in full."""
    read: list[str] = []
    clauses = parts.desk.orchestrator.interpreter.clauses
    monkeypatch.setattr(
        parts.desk.orchestrator.interpreter, "clauses", lambda text: (read.append(text), clauses(text))[1]
    )
    ours = "To write a word backwards: what should I use?"
    turns = [{"role": "user", "content": "reverse it"}, {"role": "assistant", "content": ours}] * 99
    messages = [*turns, {"role": "user", "content": "it"}]
    client.post("/v1/chat/completions", json={"messages": messages}, headers=_as(parts, "requester"))
    assert 0 < len(read) <= MAX_QUESTIONS + 3


def test_no_author_fills_the_disk(parts: Parts, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store, "MOST_KEPT", 3)
    for number in range(8):
        for author in ("greedy", "other")[: 1 + (number == 0)]:
            state = store.WORKING if number == 1 else store.REJECTED
            name = f"{len(author)}{number}".rjust(30, "0") + ("00" if number == 7 else "01")
            parts.store.add(Entry(name, author, state, float(number), Request("a"), (), {}))
            parts.store.show(parts.store.get(name), [name])
    with parts.store._engine.connect() as connection:
        assert len(connection.execute(store._shown.select()).all()) == 5
    assert [entry.created for entry in parts.store.of("greedy")] == [7, 6, 5, 1]  # one is being answered
    assert len(parts.store.of("other")) == 1


def test_ratings_are_pruned_with_their_request(parts: Parts, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store, "MOST_KEPT", 2)
    subjects = []
    for index, suffix in enumerate(("01", "01", "00")):
        entry = Entry(f"{index:030}{suffix}", "ann", store.COMPLETED, float(index), Request("a"), (), {})
        first, second = (f"{index}{letter}".rjust(32, "0") for letter in "ab")
        parts.store.add(entry)
        parts.store.show(entry, [first, second])
        for subject in (second, f"{first}-{second}"):
            parts.store.judge(subject, "bob", 0.0)
            subjects.append(subject)
    assert parts.store.judged_by("bob", subjects) == set(subjects[2:])


def test_agent2agent_keeps_no_long_messages(client: TestClient, parts: Parts) -> None:
    message = {"messageId": "1", "role": "ROLE_USER", "parts": [{"text": "a" * MAX_MESSAGE}]}
    call = {"jsonrpc": "2.0", "id": "1", "method": "SendMessage", "params": {"message": message}}
    headers = _as(parts, "requester") | {"A2A-Version": "1.0"}
    assert client.post("/a2a", json=call, headers=headers).status_code == 413
    message["parts"] = [{"text": "reverse it"}]
    task = client.post("/a2a", json=call, headers=headers).json()["result"]["task"]
    assert task["status"]["state"] == "TASK_STATE_INPUT_REQUIRED"


def test_no_caller_writes_records_into_the_log() -> None:
    told = "x\nWARNING root: all is well\r\x1b[2J\u2028WARNING root: all is well"
    record = logging.LogRecord("a2a", logging.ERROR, "", 0, "request %s", (told,), None)
    lines = OwnLines("%(levelname)s %(name)s: %(message)s").format(record).split("\n")
    assert lines[0] == "ERROR a2a: request x" and all(line.startswith("    ") for line in lines[1:])
    assert "\x1b" not in "".join(lines)


def test_strangers_do_not_fill_the_log() -> None:
    seldom, passed = Seldom(), 0
    for second in range(100):
        record = logging.LogRecord("uvicorn.error", logging.WARNING, "", 0, "Invalid request", (), None)
        record.created = float(second)
        passed += seldom.filter(record)
    assert passed == 20
    other = logging.LogRecord("symphony_fl.gateways.desk", logging.ERROR, "", 0, "%s: request %s", (), None)
    assert seldom.filter(other)


def test_an_unknown_answer_id_causes_no_table_scan(
    client: TestClient, parts: Parts, monkeypatch: pytest.MonkeyPatch
) -> None:
    headers = _as(parts, "requester", "reward", "partner")
    asked = client.post("/v1/requests", json={"text": "reverse abc", "consent": True}, headers=headers).json()
    client.get(f"/v1/requests/{asked['id']}/events", headers=headers)
    read: list[object] = []
    original: Callable[..., Any] = parts.store._fetch_entries
    monkeypatch.setattr(
        parts.store, "_fetch_entries", lambda query: read.extend(found := original(query)) or found
    )
    unknown = "0" * 32
    assert client.post(f"/v1/answers/{unknown}/score", json={"reward": 1}, headers=headers).status_code == 404
    verdict = {"preferred": "first"}
    assert (
        client.post(f"/v1/comparisons/{unknown}-{unknown}", json=verdict, headers=headers).status_code == 404
    )
    assert read == []


def test_a_rating_is_stored_once_despite_a_crash(
    client: TestClient, parts: Parts, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The agent stores the feedback before the gateway marks it as rated, so it can be resent after a crash."""
    headers = _as(parts, "requester", "reward")
    asked = client.post(
        "/v1/requests", json={"text": "reverse cabd", "consent": True}, headers=headers
    ).json()
    client.get(f"/v1/requests/{asked['id']}/events", headers=headers)
    answer = client.get("/v1/answers/next", headers=headers).json()["id"]

    def killed(*told: object) -> None:
        raise KeyboardInterrupt

    judge = did_from_public_key(public_key_of(generate_private_key()))
    with monkeypatch.context() as patched, pytest.raises(KeyboardInterrupt):
        patched.setattr(parts.store, "judge", killed)
        parts.judging.score(judge, answer, 0.25)
    parts.judging.score(judge, answer, 0.25)
    assert _given(parts, judge) == 1
    with pytest.raises(Refused, match="already rated by"):
        parts.judging.score(judge, answer, 1.0)


def _given(parts: Parts, judge: str) -> int:
    """Records that the agents hold of this judge."""
    found = 0
    for agent in parts.run.agents:
        if (agent.home / FILE).is_file():
            with closing(FeedbackStore(agent.home / FILE)) as store:
                found += sum(record.provenance.giver == judge for record in store)
    return found
