"""Who is looking: a bearer token in a cookie.

The cookie is sent with requests from this site only (SameSite=Strict) and hidden from scripts (HttpOnly). Where a
browser says that a form or a sign-in link came from elsewhere (Origin, Sec-Fetch-Site), it is refused: another port of
this machine counts as the same site, and no one may be signed in as someone else.
"""

from __future__ import annotations

from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Annotated, Any

from fastapi import Depends, FastAPI, Request, Response
from fastapi.responses import HTMLResponse, RedirectResponse
from fastapi.templating import Jinja2Templates

from symphony_fl.gateways.access import AccessDenied, Caller
from symphony_fl.gateways.console.graph import graph_of
from symphony_fl.gateways.context import Gateway, within_rate
from symphony_fl.gateways.judging import asked_of
from symphony_fl.gateways.problems import Refused

COOKIE = "symphony"
PAGES = (
    ("Ask", "/", "requester"),
    ("Score", "/score", "reward"),
    ("Compare", "/compare", "partner"),
    ("Network", "/network", ""),
    ("Impact", "/impact", ""),
)
"""Title, path and the role that it needs."""

_templates = Jinja2Templates(Path(__file__).parent / "templates")


SAFE = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "
    "img-src data:; form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",
    "Cache-Control": "no-store",
}
"""Headers of every page: only this site's own files run or load, whatever a text contains."""


class SignedOut(Exception):
    """The visitor has no token, or one that no longer holds."""


class NotForYou(Exception):
    """The visitor lacks a role; the message names it."""

    def __init__(self, role: str, caller: Caller) -> None:
        super().__init__(
            f"This page needs the role {role}. Create a token with: symphony token --role {role}"
        )
        self.caller = caller


def own_site(request: Request) -> None:
    """Raises Refused where another site sent what changes something."""
    if request.method == "GET" and "link" not in request.query_params:
        return
    origin, host = request.headers.get("origin"), request.headers.get("host")
    site = request.headers.get("sec-fetch-site")  # older browsers send the origin alone
    own = (
        origin is None or origin.rpartition("/")[2] == host
        if site is None
        else site in ("none", "same-origin")
    )
    if not own:
        raise Refused(
            HTTPStatus.FORBIDDEN,
            f"cross-site requests from {(origin or 'another site')[:80]} are not allowed",
        )


def visitor(request: Request, gateway: Gateway) -> Caller:
    """Who is looking. Raises SignedOut, NotForYou without any role, and Refused too often."""
    try:
        caller = gateway.access.check(request.cookies.get(COOKIE, ""))
    except AccessDenied:
        raise SignedOut from None
    within_rate(gateway, caller)
    if not caller.roles:
        raise NotForYou("requester", caller)
    return caller


Visitor = Annotated[Caller, Depends(visitor)]


def with_role(role: str, caller: Visitor) -> Caller:
    """Who is looking, if it has the role."""
    if role not in caller.roles:
        raise NotForYou(role, caller)
    return caller


Requester = Annotated[Caller, Depends(partial(with_role, "requester"))]
RewardProvider = Annotated[Caller, Depends(partial(with_role, "reward"))]
Expert = Annotated[Caller, Depends(partial(with_role, "partner"))]


def page(
    request: Request, template: str, caller: Caller | None, status: int = 200, /, **shown: Any
) -> HTMLResponse:
    """A page, or the part of one that htmx asked for."""
    menu = menu_of(caller) if caller else []
    numbers = {agent.did: agent.number for agent in request.app.state.parts.run.agents}
    common = {"menu": menu, "caller": caller, "numbers": numbers, "graph_of": graph_of, "asked_of": asked_of}
    return _templates.TemplateResponse(request, template, common | shown, status, headers=SAFE)


def menu_of(caller: Caller) -> list[tuple[str, str]]:
    """(title, path) of the pages that this visitor may see."""
    return [(title, path) for title, path, role in PAGES if not role or role in caller.roles]


def install(app: FastAPI) -> None:
    """What becomes of visitors who may not see a page."""

    @app.exception_handler(SignedOut)
    async def signed_out(request: Request, error: SignedOut) -> Response:
        if "hx-request" in request.headers:  # htmx would put the page into the one that is open
            return Response(status_code=HTTPStatus.NO_CONTENT, headers={"HX-Redirect": "/login"})
        return RedirectResponse("/login", HTTPStatus.SEE_OTHER)

    @app.exception_handler(NotForYou)
    async def not_for_you(request: Request, error: NotForYou) -> Response:
        return page(request, "refused.html", error.caller, HTTPStatus.FORBIDDEN, why=str(error))
