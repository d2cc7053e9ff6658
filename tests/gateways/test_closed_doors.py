"""Every endpoint and console page rejects tokens without its role. Routes are discovered from the app."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from answering_run import answering_run
from fastapi.routing import APIRoute
from fastapi.testclient import TestClient

from symphony_fl.gateways.access import Access
from symphony_fl.gateways.app import CONSOLE, create_app, parts_of
from symphony_fl.gateways.context import Parts
from symphony_fl.identity.did_key import did_from_public_key, generate_private_key, public_key_of
from symphony_fl.society.ledger.records import ROLES

OPEN = {"/healthz", "/metrics", "/v1/network", "/oauth/token"}
SIGNING_IN = {"/login", "/logout", "/static/{name}"}
ALLOWED = {
    "task requesters": {"requester"},
    "chat completions": {"requester"},
    "Agent2Agent": {"requester"},
    "reward providers": {"reward"},
    "vertical partners": {"partner"},
    "core team": {"core"},
    "compute providers": set(ROLES),
}
"""Tag of an endpoint -> the roles that it is for. A new tag fails here until it has some."""
PAGES = {"score": {"reward"}, "compare": {"partner"}, "network": set(ROLES), "impact": set(ROLES)}
"""A page's path -> the same; all others are for requesters."""


@pytest.fixture(scope="module")
def parts(tmp_path_factory: pytest.TempPathFactory) -> Parts:
    folder: Path = tmp_path_factory.mktemp("runs") / "one"
    answering_run(folder, [{"reverse": 0.9}] * 2)
    return parts_of(folder)


@pytest.fixture(scope="module")
def client(parts: Parts) -> Iterator[TestClient]:
    with TestClient(create_app(parts, "http://testserver"), follow_redirects=False) as client:
        yield client


def _endpoints(app: Any) -> list[tuple[str, str, set[str]]]:
    """(method, path, roles that it is for) of all that need a token over HTTP."""
    found = [
        (method.upper(), path, ALLOWED[operation["tags"][0]])
        for path, operations in app.openapi()["paths"].items()
        for method, operation in operations.items()
        if path not in OPEN
    ]
    return [*found, ("POST", "/a2a", ALLOWED["Agent2Agent"])]


def _pages() -> list[APIRoute]:
    found = [route for router in CONSOLE for route in router.routes if isinstance(route, APIRoute)]
    return [page for page in found if page.path not in SIGNING_IN]


def _statuses(client: TestClient, method: str, path: str, **sent: Any) -> int:
    return client.request(method, re.sub(r"\{\w+\}", "0" * 32, path), **sent).status_code


def _bad_tokens(parts: Parts) -> dict[str, str]:
    did = parts.access.did
    other = Access(generate_private_key(), lambda did: ROLES, parts.store)
    good = parts.access.issue(did, ROLES)
    return {
        "missing": "",
        "expired": parts.access.issue(did, ROLES, -1),
        "of another network": other.issue(did, ROLES),
        "altered": good[:-6] + "AAAAAA",
        "unsigned": "eyJhbGciOiJub25lIn0." + good.split(".")[1] + ".",
        "for signing in": parts.access.link(),
    }


def test_every_endpoint_rejects_tokens_without_its_role(client: TestClient, parts: Parts) -> None:
    endpoints = _endpoints(client.app)
    assert len(endpoints) > 12
    for method, path, allowed in endpoints:
        for name, token in _bad_tokens(parts).items():
            headers = {"Authorization": f"Bearer {token}"} if token else {}
            assert _statuses(client, method, path, headers=headers) == 401, (method, path, name)
        for role in ROLES:
            headers = {"Authorization": f"Bearer {parts.access.issue(parts.access.did, [role])}"}
            refused = _statuses(client, method, path, headers=headers) == 403
            assert refused == (role not in allowed), (method, path, role)


def test_every_page_rejects_tokens_without_its_role(client: TestClient, parts: Parts) -> None:
    pages = _pages()
    assert len(pages) > 8
    for page in pages:
        (method,) = page.methods
        for name, token in _bad_tokens(parts).items():
            answer = client.request(method, page.path, headers={"Cookie": f"symphony={token}"})
            assert (answer.status_code, answer.headers["location"]) == (303, "/login"), (page.path, name)
        allowed = PAGES.get(page.path.removesuffix("/map").removeprefix("/"), {"requester"})
        for role in ("", *ROLES):
            cookie = {
                "Cookie": f"symphony={parts.access.open_session(parts.access.issue(parts.access.did, [role]))}"
            }
            refused = _statuses(client, method, page.path, headers=cookie) == 403
            assert refused == (role not in allowed), (method, page.path, role)


def test_no_route_exposes_the_requests_of_other_authors(client: TestClient, parts: Parts) -> None:
    """Somebody with all roles, but not the author's key, tries every endpoint and page with the ids of its request."""
    did, secret = did_from_public_key(public_key_of(generate_private_key())), "gacdj"
    for role in ROLES:
        parts.roles.grant(did, role, True)
    author = {"Authorization": f"Bearer {parts.access.issue(parts.access.did, ['requester'])}"}
    asked = client.post("/v1/requests", json={"text": f"reverse {secret}"}, headers=author).json()
    client.get(f"/v1/requests/{asked['id']}/events", headers=author)
    entry = parts.store.get(asked["id"])
    assert entry is not None and entry.state == "completed"
    answer = entry.outcome["steps"][0]["answers"][0]["id"]
    thief = parts.access.issue(did, ROLES)
    sent = {
        "headers": {
            "Authorization": f"Bearer {thief}",
            "Cookie": f"symphony={parts.access.open_session(thief)}",
        }
    }
    pages = [(method, page.path) for page in _pages() for method in page.methods]
    read = 0
    for method, path in [*((method, path) for method, path, _ in _endpoints(client.app)), *pages]:
        place = path.replace("{request_id}", asked["id"]).replace("{answer_id}", answer)
        place = place.replace("{pair_id}", f"{answer}-{answer}")
        body = {"answer": answer, "reward": 1, "preferred": "first", "pair": f"{answer}-{answer}"}
        kind = {"data": body} if (method, path) in pages else {"json": body}
        found = client.request(method, place, **sent, **(kind if method == "POST" else {}))
        assert secret not in found.text and secret[::-1] not in found.text, (method, path)
        read += found.status_code == 200
    assert read > 5  # the doors that are open to it
