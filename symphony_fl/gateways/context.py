"""Route dependencies: the gateway's components and the authenticated caller."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Annotated

from fastapi import Depends, Request, Security
from fastapi.security import HTTPAuthorizationCredentials, HTTPBearer

from symphony_fl.gateways.access import Access, AccessDenied, Caller
from symphony_fl.gateways.conversations import Conversations
from symphony_fl.gateways.desk import Desk
from symphony_fl.gateways.judging import Judging
from symphony_fl.gateways.problems import Refused
from symphony_fl.gateways.roles import LedgerRoles
from symphony_fl.gateways.store import RequestStore
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.society.beacons.rate_limit import RateLimit

RATE = 50.0  # requests per second of one agent
BURST = 200.0
MOST_CALLERS = 4096


@dataclass(frozen=True)
class Parts:
    """The gateway's components, independent of the web server.

    `private_key` is its agent's key, 32 raw bytes. `clock` returns seconds for rate limiting.
    Only a local run on tools has `conversations`.
    """

    access: Access
    desk: Desk
    judging: Judging
    store: RequestStore
    run: FinishedRun
    roles: LedgerRoles
    private_key: bytes = field(repr=False)
    conversations: Conversations | None = None
    limit: RateLimit = field(default_factory=lambda: RateLimit(RATE, BURST, MOST_CALLERS))
    clock: Callable[[], float] = time.monotonic


def _get_parts(request: Request) -> Parts:
    parts = request.app.state.parts
    assert isinstance(parts, Parts)
    return parts


Gateway = Annotated[Parts, Depends(_get_parts)]
_bearer = HTTPBearer(auto_error=False, description="A token from POST /oauth/token or `symphony token`.")


def identified(
    gateway: Gateway, credentials: Annotated[HTTPAuthorizationCredentials | None, Security(_bearer)]
) -> Caller:
    """Authenticate the caller and apply the rate limit.

    Raises
    ------
    Refused
        401 without a valid token, 429 above the rate limit.
    """
    if credentials is None:
        raise Refused(HTTPStatus.UNAUTHORIZED, "a bearer token is required; create one with `symphony token`")
    try:
        caller = gateway.access.check(credentials.credentials)
    except AccessDenied as error:
        raise Refused(HTTPStatus.UNAUTHORIZED, str(error)) from None
    within_rate(gateway, caller)
    return caller


def within_rate(gateway: Parts, caller: Caller) -> None:
    """Count a request against the caller's rate limit, which all routes share, and fail with 429 above it."""
    if not gateway.limit.take(caller.did, gateway.clock()):
        raise Refused(
            HTTPStatus.TOO_MANY_REQUESTS, f"rate limit exceeded: more than {RATE:g} requests per second", 1
        )


def _require_role(*roles: str) -> Callable[[Caller], Caller]:
    """Return a FastAPI dependency that authenticates the caller, and fails with 403 unless it has any of the roles."""

    def check(caller: Annotated[Caller, Depends(identified)]) -> Caller:
        if caller.roles.isdisjoint(roles):
            raise Refused(HTTPStatus.FORBIDDEN, f"{caller.did}: needs the role {' or '.join(roles)}")
        return caller

    return check


Member = Annotated[Caller, Depends(_require_role("core", "compute", "requester", "reward", "partner"))]
Core = Annotated[Caller, Depends(_require_role("core"))]
Requester = Annotated[Caller, Depends(_require_role("requester"))]
RewardProvider = Annotated[Caller, Depends(_require_role("reward"))]
Expert = Annotated[Caller, Depends(_require_role("partner"))]
