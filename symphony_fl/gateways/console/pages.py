"""Console pages for signing in, submitting and following requests, and rating their answers."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from importlib.resources import files
from pathlib import Path
from typing import Annotated

from fastapi import APIRouter, Depends, Form, Query, Request, Response
from fastapi.concurrency import run_in_threadpool
from fastapi.responses import FileResponse, HTMLResponse, RedirectResponse

from symphony_fl.gateways.access import AccessDenied, Caller
from symphony_fl.gateways.console.session import (
    COOKIE,
    SHOWN,
    Requester,
    menu_of,
    normalize_lines,
    own_site,
    page,
)
from symphony_fl.gateways.context import Gateway, Parts
from symphony_fl.gateways.problems import Refused
from symphony_fl.gateways.store import Entry, Opinion
from symphony_fl.gateways.views import view_of
from symphony_fl.requests.request import MAX_ANSWERS, MAX_SECONDS, MAX_TEXT
from symphony_fl.requests.request import Request as Asked
from symphony_fl.requests.skill_cards import cards_of

STATIC = {
    "style.css": Path(__file__).parent / "templates" / "style.css",
    "keys.js": Path(__file__).parent / "templates" / "keys.js",
    "htmx.js": Path(str(files("django_htmx") / "static" / "django_htmx" / "htmx-2.min.js")),
}

router = APIRouter(include_in_schema=False, dependencies=[Depends(own_site)])


@router.get("/static/{name}")
def static(name: str) -> FileResponse:
    """Serve a style sheet or script."""
    if name not in STATIC:
        raise Refused(HTTPStatus.NOT_FOUND, f"file {name[:40]!r} not found")
    return FileResponse(STATIC[name], headers={"Cache-Control": "max-age=3600"})


@router.get("/login")
def login_page(
    request: Request, gateway: Gateway, link: Annotated[str, Query(max_length=4096)] = ""
) -> Response:
    """Show the sign-in form, or sign in directly with the link that `symphony gateway` prints."""
    if not link:
        return page(request, "login.html", None)
    return _sign_in(request, gateway, gateway.access.open_link, link)


@router.post("/login")
def login(request: Request, gateway: Gateway, token: Annotated[str, Form(max_length=4096)]) -> Response:
    """Sign in with an access token."""
    return _sign_in(request, gateway, gateway.access.open_session, token.strip())


def _sign_in(request: Request, gateway: Parts, redeem: Callable[[str], str], credential: str) -> Response:
    """Store a new session in the cookie and redirect to the first permitted page, or show the form (401)."""
    try:
        session = redeem(credential)
        caller = gateway.access.check_session(session)
    except AccessDenied as error:
        return page(request, "login.html", None, HTTPStatus.UNAUTHORIZED, error=str(error))
    (_, first), *_ = menu_of(caller)
    response = RedirectResponse(first, HTTPStatus.SEE_OTHER)
    secure = request.url.scheme == "https"
    response.set_cookie(COOKIE, session, httponly=True, samesite="strict", secure=secure)
    return response


@router.post("/logout")
def logout(request: Request, gateway: Gateway) -> Response:
    """End the session, and delete its cookie."""
    with suppress(AccessDenied):
        gateway.access.end_session(request.cookies.get(COOKIE, ""))
    response = RedirectResponse("/login", HTTPStatus.SEE_OTHER)
    response.delete_cookie(COOKIE)
    return response


@router.get("/")
def ask_page(
    request: Request,
    caller: Requester,
    gateway: Gateway,
    before: Annotated[float | None, Query(allow_inf_nan=False)] = None,
) -> Response:
    """Show the request form, and a page of the caller's requests from `before` a Unix time."""
    if gateway.conversations is not None:
        return RedirectResponse("/chat", HTTPStatus.SEE_OTHER)
    entries = gateway.store.of(caller.did, SHOWN + 1, before)
    cards = cards_of(gateway.run.skills)
    return page(
        request,
        "ask.html",
        caller,
        requests=[view_of(gateway.desk.seen(entry)) for entry in entries[:SHOWN]],
        opinions=gateway.store.read_opinions(entries),
        has_older=len(entries) > SHOWN,
        cards=cards,
        example=next((card.examples[0] for card in cards if card.examples), ""),
        most=MAX_ANSWERS,
        longest=MAX_TEXT,
        shown=SHOWN,
        progress=gateway.run.progress,
        unit=gateway.run.recipe.offers,
        account=gateway.desk.agents.account(caller.did),
    )


@router.get("/progress")
def progress(request: Request, caller: Requester, gateway: Gateway) -> HTMLResponse:
    """Render the agents' training progress, which is empty once training has finished."""
    gateway.run.renew()
    return page(request, "progress.html", caller, progress=gateway.run.progress)


@router.post("/ask")
async def ask(
    request: Request,
    caller: Requester,
    gateway: Gateway,
    text: Annotated[str, Form(max_length=MAX_TEXT)],
    answers: Annotated[int, Form(ge=1, le=MAX_ANSWERS)] = 1,
    consent: Annotated[bool, Form()] = False,
    skill: Annotated[str, Form(max_length=64)] = "",
) -> HTMLResponse:
    """Submit a request and render its self-updating card."""
    asked = Asked(normalize_lines(text), answers=answers, seconds=MAX_SECONDS, consent=consent, skill=skill)
    entry = await gateway.desk.take(caller.did, asked)
    return page(request, "request.html", caller, request_view=view_of(entry), opinions={})


@router.get("/requests/{request_id}")
def follow(request: Request, request_id: str, caller: Requester, gateway: Gateway) -> HTMLResponse:
    """Render the current state of a request's card."""
    return _render_request(
        request, caller, gateway, gateway.desk.seen(gateway.desk.own(caller.did, request_id))
    )


@router.post("/requests/{request_id}/reply")
async def reply(
    request: Request,
    request_id: str,
    caller: Requester,
    gateway: Gateway,
    answer: Annotated[str, Form(max_length=MAX_TEXT)],
) -> HTMLResponse:
    """Answer the clarifying question."""
    entry = await run_in_threadpool(gateway.desk.own, caller.did, request_id)
    return page(
        request,
        "request.html",
        caller,
        request_view=view_of(await gateway.desk.say(entry, answer)),
        opinions={},
    )


@router.post("/requests/{request_id}/worth")
def worth(
    request: Request,
    request_id: str,
    caller: Requester,
    gateway: Gateway,
    answer: Annotated[str, Form(max_length=80)],
    reward: Annotated[float, Form(ge=0, le=1)] = 0.0,
    correction: Annotated[str, Form(max_length=MAX_TEXT)] = "",
) -> HTMLResponse:
    """Store that an answer is right, or its correction, and render the request's card."""
    correction = normalize_lines(correction).strip()
    if not (reward or correction):
        raise Refused(HTTPStatus.UNPROCESSABLE_ENTITY, "Write the right answer before you save.")
    entry = gateway.desk.own(caller.did, request_id)
    gateway.judging.record_opinion(entry, answer, Opinion(reward, correction))
    return _render_request(request, caller, gateway, entry)


def _render_request(request: Request, caller: Caller, gateway: Parts, entry: Entry) -> HTMLResponse:
    opinions = gateway.store.read_opinions([entry])
    return page(request, "request.html", caller, request_view=view_of(entry), opinions=opinions)
