"""What every route needs: the parts of the gateway, and who is calling."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Annotated

from fastapi import Depends, Request, Security
from fastapi.security import HTTPAuthorizationCredentials, HTTPBearer

from symphony_fl.gateways.access import Access, AccessDenied, Caller
from symphony_fl.gateways.desk import Desk
from symphony_fl.gateways.judging import Judging
from symphony_fl.gateways.problems import Refused
from symphony_fl.gateways.roles import LedgerRoles
from symphony_fl.gateways.store import RequestStore
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.society.beacons.rate_limit import RateLimit

RATE, BURST, MOST_CALLERS = 50.0, 200.0, 4096  # requests per second of one agent


@dataclass(frozen=True)
class Parts:
    """The gateway without its web server.

    private_key: of its agent, 32 raw bytes. clock: seconds, by which the rate of callers is counted.
    """

    access: Access
    desk: Desk
    judging: Judging
    store: RequestStore
    run: FinishedRun
    roles: LedgerRoles
    private_key: bytes = field(repr=False)
    limit: RateLimit = field(default_factory=lambda: RateLimit(RATE, BURST, MOST_CALLERS))
    clock: Callable[[], float] = time.monotonic


def _parts(request: Request) -> Parts:
    found = request.app.state.parts
    assert isinstance(found, Parts)
    return found


Gateway = Annotated[Parts, Depends(_parts)]
_bearer = HTTPBearer(auto_error=False, description="A token from POST /oauth/token or `symphony token`.")


def identified(
    gateway: Gateway, credentials: Annotated[HTTPAuthorizationCredentials | None, Security(_bearer)]
) -> Caller:
    """Who is calling, at a rate that is allowed.

    Raises
    ------
    Refused
        401 without a token that holds, 429 too often.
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
    """Raises Refused, 429, where an agent calls too often, by whatever way."""
    if not gateway.limit.take(caller.did, gateway.clock()):
        raise Refused(
            HTTPStatus.TOO_MANY_REQUESTS, f"rate limit exceeded: more than {RATE:g} requests per second", 1
        )


def _with_role(*roles: str) -> Callable[[Caller], Caller]:
    def check(caller: Annotated[Caller, Depends(identified)]) -> Caller:
        if caller.roles.isdisjoint(roles):
            raise Refused(HTTPStatus.FORBIDDEN, f"{caller.did}: needs the role {' or '.join(roles)}")
        return caller

    return check


Member = Annotated[Caller, Depends(_with_role("core", "compute", "requester", "reward", "partner"))]
Core = Annotated[Caller, Depends(_with_role("core"))]
Requester = Annotated[Caller, Depends(_with_role("requester"))]
RewardProvider = Annotated[Caller, Depends(_with_role("reward"))]
Expert = Annotated[Caller, Depends(_with_role("partner"))]
