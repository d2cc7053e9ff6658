"""Console sessions: a signed cookie, which signing out revokes.

The cookie is sent only with same-site requests (SameSite=Strict) and is hidden from scripts (HttpOnly). Forms
and sign-in links are also rejected if the browser reports another origin (Origin, Sec-Fetch-Site), because
another port of this machine counts as the same site, and to prevent login CSRF.
"""

from __future__ import annotations

from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Annotated, Any

from fastapi import Depends, FastAPI, Request, Response
from fastapi.responses import HTMLResponse, JSONResponse, RedirectResponse
from fastapi.templating import Jinja2Templates

from symphony_fl.gateways.access import AccessDenied, Caller
from symphony_fl.gateways.console.graph import graph_of
from symphony_fl.gateways.context import Gateway, within_rate
from symphony_fl.gateways.judging import asked_of
from symphony_fl.gateways.problems import Refused

COOKIE = "symphony"
SHOWN = 20  # requests per page
PAGES = (
    ("Ask", "/", "requester"),
    ("Score", "/score", "reward"),
    ("Compare", "/compare", "partner"),
    ("Network", "/network", ""),
    ("Impact", "/impact", ""),
)
"""Each page's title, path and required role."""

_templates = Jinja2Templates(Path(__file__).parent / "templates")


SAFE = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "
    "img-src data:; form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",
    "Cache-Control": "no-store",
}
"""Security headers of every page. Only this site's files can load or run, whatever a displayed text contains."""


class SignedOut(Exception):
    """The visitor has no valid token."""


class NotForYou(Exception):
    """The visitor lacks a role; the message names it."""

    def __init__(self, role: str, caller: Caller) -> None:
        super().__init__(
            f"This page needs the role {role}. Create a token with: symphony token --user NAME --role {role}"
        )
        self.caller = caller


def own_site(request: Request) -> None:
    """Reject (403) a cross-origin request that changes state or signs in."""
    if request.method == "GET" and "link" not in request.query_params:
        return
    origin = request.headers.get("origin")
    host = request.headers.get("host")
    site = request.headers.get("sec-fetch-site")  # older browsers send only the origin
    same_origin = (
        origin is None or origin.rpartition("/")[2] == host
        if site is None
        else site in ("none", "same-origin")
    )
    if not same_origin:
        raise Refused(
            HTTPStatus.FORBIDDEN,
            f"cross-site requests from {(origin or 'another site')[:80]} are not allowed",
        )


def visitor(request: Request, gateway: Gateway) -> Caller:
    """Authenticate the visitor by cookie.

    Raises `SignedOut` without a valid token, `NotForYou` without any role, and fails with 429 above the rate limit.
    """
    try:
        caller = gateway.access.check_session(request.cookies.get(COOKIE, ""))
    except AccessDenied:
        raise SignedOut from None
    within_rate(gateway, caller)
    if not caller.roles:
        raise NotForYou("requester", caller)
    return caller


Visitor = Annotated[Caller, Depends(visitor)]


def with_role(role: str, caller: Visitor) -> Caller:
    """Return the visitor, or raise `NotForYou` if it lacks the role."""
    if role not in caller.roles:
        raise NotForYou(role, caller)
    return caller


Requester = Annotated[Caller, Depends(partial(with_role, "requester"))]
RewardProvider = Annotated[Caller, Depends(partial(with_role, "reward"))]
Expert = Annotated[Caller, Depends(partial(with_role, "partner"))]


def page(
    request: Request, template: str, caller: Caller | None, status: int = 200, /, **shown: Any
) -> HTMLResponse:
    """Render a page or an htmx fragment with the variables `shown`, the caller's menu and the security headers."""
    menu = menu_of(caller) if caller else []
    numbers = {agent.did: agent.number for agent in request.app.state.parts.run.agents}
    common = {"menu": menu, "caller": caller, "numbers": numbers, "graph_of": graph_of, "asked_of": asked_of}
    return _templates.TemplateResponse(request, template, common | shown, status, headers=SAFE)


def menu_of(caller: Caller) -> list[tuple[str, str]]:
    """Return (title, path) of the pages that this visitor may see."""
    return [(title, path) for title, path, role in PAGES if not role or role in caller.roles]


def normalize_lines(text: str) -> str:
    """Undo the CRLF line breaks that browsers send for a text area."""
    return text.replace("\r\n", "\n")


def install(app: FastAPI) -> None:
    """Register the handlers for signed-out and unauthorized visitors."""

    @app.exception_handler(SignedOut)
    async def signed_out(request: Request, error: SignedOut) -> Response:
        """Redirect to the login page. An htmx request gets an error instead, so that the page keeps unsaved text."""
        if "hx-request" in request.headers:
            detail = "You are signed out. Sign in again in another tab, and then repeat this."
            return JSONResponse({"detail": detail}, HTTPStatus.UNAUTHORIZED)
        return RedirectResponse("/login", HTTPStatus.SEE_OTHER)

    @app.exception_handler(NotForYou)
    async def not_for_you(request: Request, error: NotForYou) -> Response:
        """Respond with a 403 page that gives the reason."""
        return page(request, "refused.html", error.caller, HTTPStatus.FORBIDDEN, why=str(error))
