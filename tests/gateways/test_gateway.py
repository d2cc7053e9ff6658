"""The gateway as its callers see it: real agents behind it, and the clients that the ecosystem already has."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import httpx
import pytest
from answered import answered
from fastapi.testclient import TestClient
from sqlalchemy.exc import OperationalError

from symphony_fl.gateways.access import assertion_of, signing_key
from symphony_fl.gateways.app import create_app, parts_of
from symphony_fl.gateways.context import Parts
from symphony_fl.gateways.judging import Judging
from symphony_fl.gateways.store import COMPLETED, WORKING, Entry, RequestStore
from symphony_fl.gateways.views import AnswerView, StepView
from symphony_fl.identity.did_key import did_from_public_key, generate_private_key, public_key_of
from symphony_fl.learning.feedback.contents import Reward
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.requests.request import Request
from symphony_fl.storage.private import EdgeError

ASSERTION = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"


@pytest.fixture
def client(parts: Parts) -> Iterator[TestClient]:
    with TestClient(create_app(parts, "http://testserver")) as client:
        yield client


def _as(parts: Parts, *roles: str, did: str = "") -> dict[str, str]:
    return {"Authorization": f"Bearer {parts.access.issue(did or parts.access.did, roles)}"}


def _member(parts: Parts, *roles: str) -> tuple[bytes, str]:
    """A new agent with these roles."""
    key = generate_private_key()
    did = did_from_public_key(public_key_of(key))
    for role in roles:
        parts.roles.grant(did, role, True)
    return key, did


def _answered(client: TestClient, headers: dict[str, str], **asked: object) -> dict[str, Any]:
    taken = client.post("/v1/requests", json=asked, headers=headers)
    assert taken.status_code == 202
    client.get(f"/v1/requests/{taken.json()['id']}/events", headers=headers)  # ends when the request does
    found: dict[str, Any] = client.get(f"/v1/requests/{taken.json()['id']}", headers=headers).json()
    return found


def test_a_request_is_clarified_answered_and_visible_only_to_its_author(
    client: TestClient, parts: Parts
) -> None:
    headers = _as(parts, "requester")
    unclear = client.post("/v1/requests", json={"text": "reverse it"}, headers=headers).json()
    assert unclear["state"] == "input-required" and unclear["question"]["ambiguity"] == "specify"
    place = f"/v1/requests/{unclear['id']}"
    assert client.post(f"{place}/reply", json={"answer": "abc"}, headers=headers).status_code == 202
    assert "event: completed" in client.get(f"{place}/events", headers=headers).text
    found = client.get(place, headers=headers).json()
    assert (
        found["steps"][0]["question"] == "abc" and found["answer"] == found["steps"][0]["answers"][0]["text"]
    )
    assert client.post(f"{place}/reply", json={"answer": "abc"}, headers=headers).status_code == 409
    _, other = _member(parts, "requester")
    assert client.get(place, headers=_as(parts, "requester", did=other)).status_code == 404
    assert client.get("/v1/requests", headers=_as(parts, "requester", did=other)).json() == []


def test_an_unsupported_request_is_rejected_with_the_reason(client: TestClient, parts: Parts) -> None:
    found = _answered(client, _as(parts, "requester"), text="book a table for two")
    assert found["state"] == "rejected" and "no agent in this network has a matching skill" in found["answer"]


def test_operators_see_how_long_models_have_worked(client: TestClient, parts: Parts) -> None:
    def worked() -> float:
        (line,) = re.findall(r"^symphony_model_seconds (.+)$", client.get("/metrics").text, re.MULTILINE)
        return float(line)

    before = worked()
    _answered(client, _as(parts, "requester"), text="reverse 'abc'")
    assert worked() > before


def test_a_token_requires_the_key_and_the_role(client: TestClient, parts: Parts) -> None:
    key, did = _member(parts, "requester")
    form = {"grant_type": "client_credentials", "client_assertion_type": ASSERTION}
    assertion = assertion_of(key, parts.access.did)
    issued = client.post("/oauth/token", data=form | {"client_assertion": assertion})
    assert issued.status_code == 200 and issued.json()["scope"] == "requester"
    headers = {"Authorization": f"Bearer {issued.json()['access_token']}"}
    assert client.get("/v1/requests", headers=headers).status_code == 200
    for refused in (
        assertion,  # replayed
        assertion_of(generate_private_key(), parts.access.did),  # a stranger's
        assertion_of(key, did),  # for another network
        assertion[:-4] + "AAAA",
        "a.b",
    ):
        answer = client.post("/oauth/token", data=form | {"client_assertion": refused})
        assert answer.status_code == 401 and answer.headers["content-type"] == "application/problem+json"
    parts.roles.grant(did, "requester", False)
    assert client.get("/v1/requests", headers=headers).status_code == 403


@pytest.mark.parametrize(
    "path", ["/v1/requests", "/v1/answers/next", "/v1/comparisons/next", "/v1/agents", "/v1/models"]
)
def test_routes_require_token_and_role(path: str, client: TestClient, parts: Parts, run: Path) -> None:
    assert client.get(path).status_code == 401
    assert client.get(path, headers={"Authorization": "Bearer abc"}).status_code == 401
    expired = parts.access.issue(parts.access.did, ["requester", "reward", "partner"], seconds=-1)
    assert client.get(path, headers={"Authorization": f"Bearer {expired}"}).status_code == 401
    assert client.get(path, headers=_as(parts)).status_code == 403


def test_ratings_become_feedback_for_the_answering_agent(client: TestClient, parts: Parts, run: Path) -> None:
    secret = _answered(client, _as(parts, "requester"), text="reverse cab")
    asked = _answered(client, _as(parts, "requester"), text="reverse abc", answers=2, consent=True)
    _, judge = _member(parts, "reward", "partner")
    headers = _as(parts, "reward", "partner", did=judge)
    shown = client.get("/v1/answers/next", headers=headers).json()
    assert shown["request"] == "reverse abc" and "did:key" not in str(shown)
    place = f"/v1/answers/{shown['id']}/score"
    assert (
        client.post(place, json={"reward": 0.5, "errors": ["too short"]}, headers=headers).status_code == 204
    )
    assert client.post(place, json={"reward": 1}, headers=headers).status_code == 409
    hidden = secret["steps"][0]["answers"][0]["id"]
    assert client.post(f"/v1/answers/{hidden}/score", json={"reward": 1}, headers=headers).status_code == 404
    (answer,) = [one for one in asked["steps"][0]["answers"] if one["id"] == shown["id"]]
    home = next(agent.home for agent in parts.run.agents if agent.did == answer["agent"])
    with closing(FeedbackStore(home / FILE)) as store:
        records = list(store)
    assert {one.content.kind for one in records if one.provenance.giver == judge} == {"reward", "annotation"}
    assert not any(one.provenance.consent for one in records), (
        "they agreed to judges and learning, not to exports"
    )


def test_an_offline_device_costs_the_others_no_reward(parts, tmp_path):
    offline, online = parts.run.agents
    answers = [
        AnswerView(id=str(n) * 32, text="cba", agent=agent.did, adapter="", confidence=0.5, reward=1.0)
        for n, agent in enumerate((offline, online))
    ]
    step = StepView(skill="reverse", question="abc", answers=answers, elected=answers[0].id)
    outcome = {"steps": [step.model_dump()], "answer": "cba"}
    entry = Entry("b" * 32, parts.access.did, COMPLETED, 0.0, Request("abc", consent=True), (), outcome)
    delivered = []

    def send(agent, award, records):
        if agent == offline.did:
            raise EdgeError("offline")
        delivered.append(agent)

    folders = {agent.did: tmp_path / str(agent.number) for agent in parts.run.agents}
    Judging(parts.store, parts.desk.orchestrator.network, folders, parts.access.did, send=send).take_up(entry)
    assert delivered == [online.did]


def test_judges_and_agents_get_the_document_that_an_answer_is_about(client: TestClient, parts: Parts) -> None:
    """Otherwise an agent would learn the same answer for every document."""
    agent = parts.run.agents[0]
    one = AnswerView(id="1" * 32, text="Orwell", agent=agent.did, adapter="", confidence=0.5, reward=None)
    step = StepView(skill="nq", question="Who wrote it?", answers=[one], elected=one.id)
    asked = Request(step.question, "1984, by George Orwell", ("Name the author.",), consent=True)
    outcome = {"steps": [step.model_dump()], "answer": "Orwell"}
    entry = Entry("a" * 32, parts.access.did, COMPLETED, 0.0, asked, (), outcome)
    parts.store.add(entry)
    parts.judging.take_up(entry)
    headers = _as(parts, "reward")
    shown = client.get("/v1/answers/next", headers=headers).json()
    assert asked.document in shown["question"] and shown["answer"] == "Orwell"
    client.post(f"/v1/answers/{one.id}/score", json={"reward": 1}, headers=headers)
    with closing(FeedbackStore(agent.home / FILE)) as store:
        (content,) = (record.content for record in store if record.provenance.domain == "nq")
    assert isinstance(content, Reward)
    assert asked.document in content.prompt and asked.constraints[0] in content.prompt


def test_a_judge_gets_to_the_oldest_answers(parts: Parts) -> None:
    """Scoring continues beyond the newest hundred requests."""
    for number in range(60):
        answered(parts, number, ("cba", "abc"))
    seen = []
    while found := parts.judging.next_answer("judge"):
        seen.append(found[2].id)
        parts.store.judge(seen[-1], "judge", 0.0)
    assert len(set(seen)) == len(seen) == 120


def test_an_answer_waits_for_the_database(
    client: TestClient, parts: Parts, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A failed write is retried, so the request does not stay "working" until a restart."""
    update, failures = (
        parts.store.update,
        iter([OperationalError("UPDATE", {}, Exception("disk is full"))] * 2),
    )

    def full(entry: Entry) -> None:
        for failure in failures:
            raise failure
        update(entry)

    monkeypatch.setattr(parts.store, "update", full)
    monkeypatch.setattr("symphony_fl.gateways.desk.RETRY", 0.01)
    found = _answered(client, _as(parts, "requester"), text="reverse abc")
    assert found["state"] == "completed" and next(failures, None) is None


def test_a_pair_behind_many_requests_without_one_is_compared(
    parts: Parts, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Pairs are searched beyond the newest hundred requests."""
    monkeypatch.setattr("symphony_fl.gateways.store.MOST_LISTED", 2)
    pair = answered(parts, 0, ("cba", "abc"))
    for number in range(1, 6):
        answered(parts, number, ("cba", "cba"))
    found = parts.judging.next_pair("judge")
    assert found is not None and found.entry.id == pair.id
    parts.store.judge(found.id, "judge", 0.0)
    assert parts.judging.next_pair("judge") is None


def test_accepted_requests_are_answered_after_a_kill(run: Path, database: str) -> None:
    before = parts_of(run, database)
    headers = _as(before, "requester")
    app = create_app(before, "http://testserver")
    lost = TestClient(app)  # without its life: the desk is not stopped, as after kill -9
    taken = lost.post("/v1/requests", json={"text": "reverse abc"}, headers=headers).json()
    entry = before.store.get(taken["id"])
    assert entry is not None
    before.store.update(type(entry)(**{**vars(entry), "state": WORKING, "outcome": {}}))
    after = parts_of(run, database)
    with TestClient(create_app(after, "http://testserver")) as client:
        client.get(f"/v1/requests/{taken['id']}/events", headers=headers)
        assert client.get(f"/v1/requests/{taken['id']}", headers=headers).json()["state"] == "completed"


def test_the_openai_client_asks_clarifies_and_streams(served: str, parts: Parts) -> None:
    openai = pytest.importorskip("openai")
    client = openai.OpenAI(
        base_url=f"{served}/v1", api_key=parts.access.issue(parts.access.did, ["requester"])
    )
    assert client.models.retrieve("symphony") == client.models.list().data[0]
    with pytest.raises(openai.NotFoundError):
        client.models.retrieve("gpt")
    messages = [{"role": "user", "content": "reverse it"}]
    asked = client.chat.completions.create(model="symphony", messages=messages).choices[0].message.content
    assert asked == "To write a word backwards: what should I use?"
    messages += [{"role": "assistant", "content": asked}, {"role": "user", "content": "abc"}]
    whole = client.chat.completions.create(model="symphony", messages=messages).choices[0].message.content
    parts_of_it = client.chat.completions.create(model="symphony", messages=messages, stream=True)
    assert whole and "".join(part.choices[0].delta.content or "" for part in parts_of_it) == whole
    long = [{"role": "system", "content": "You are a helpful assistant. " * 200}, *messages * 70]
    again = client.chat.completions.create(model="symphony", messages=long)
    assert again.choices[0].message.content == whole, "what stands before the request is no part of it"


@pytest.mark.filterwarnings("error:Passing a key")  # PyJWT 3 rejects a PEM key
def test_the_agent_card_is_signed_by_the_gateways_key(parts: Parts) -> None:
    from a2a.utils.signing import InvalidSignaturesError, create_signature_verifier
    from jwt import PyJWK

    from symphony_fl.gateways.routes.a2a import agent_card

    public_key = PyJWK(signing_key(parts.private_key).as_dict(private=False))
    verify = create_signature_verifier(lambda kid, _: {parts.access.did: public_key}[kid], ["EdDSA"])
    card = agent_card(parts, "http://127.0.0.1")
    verify(card)
    card.name = "another gateway"
    with pytest.raises(InvalidSignaturesError):
        verify(card)


def test_the_a2a_client_asks_and_clarifies(served: str, parts: Parts) -> None:
    from a2a.client import A2ACardResolver, ClientConfig, create_client
    from a2a.helpers.proto_helpers import new_text_message
    from a2a.types import Message, Role, SendMessageRequest, TaskState

    async def talk() -> list[Any]:
        headers = _as(parts, "requester")
        async with httpx.AsyncClient(headers=headers) as http:
            card = await A2ACardResolver(http, served).get_agent_card()
            assert len(card.signatures) == 1 and {skill.id for skill in card.skills} == {"reverse", "sort"}
            client = await create_client(card, client_config=ClientConfig(httpx_client=http))
            asked = Message()
            asked.CopyFrom(new_text_message("reverse it", role=Role.ROLE_USER))
            first = [event async for event in client.send_message(SendMessageRequest(message=asked))][-1]
            status = first.status_update
            assert status.status.state == TaskState.TASK_STATE_INPUT_REQUIRED
            said = new_text_message("abc", role=Role.ROLE_USER)
            said.task_id, said.context_id = status.task_id, status.context_id
            return [event async for event in client.send_message(SendMessageRequest(message=said))]

    artifact, done = asyncio.run(talk())[-2:]
    assert artifact.artifact_update.artifact.parts[0].text
    assert done.status_update.status.state == TaskState.TASK_STATE_COMPLETED


@pytest.mark.parametrize(
    ("url", "told"),
    [
        ("secret", "could not parse"),
        ("oracle+nosuch://u:secret@localhost", "can't load plugin"),
        ("sqlite:////proc/nowhere/x.db", "unable to open"),
        ("mysql+pymysql://u:secret@localhost", "pip install pymysql"),
    ],
)
def test_an_unusable_database_gives_a_one_line_error(url: str, told: str) -> None:
    with pytest.raises(EdgeError, match=f"(?i)^--database: .*{told}") as refused:
        RequestStore(url)
    assert "secret" not in str(refused.value) and "\n" not in str(refused.value)
