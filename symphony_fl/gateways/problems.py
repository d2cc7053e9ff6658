"""Every error is a problem detail (RFC 9457): what is wrong with the request, in one sentence."""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus

from fastapi import FastAPI, Request
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse
from pydantic import BaseModel
from starlette.exceptions import HTTPException
from starlette.routing import compile_path

from symphony_fl.errors import printable
from symphony_fl.requests.request import RequestError

MEDIA_TYPE = "application/problem+json"


class ClientError(BaseModel):
    """The same error in the form that OpenAI clients read."""

    message: str
    type: str
    param: None = None
    code: None = None


class Problem(BaseModel):
    """An error response. `type` is always about:blank, `title` is the HTTP status text and `detail` the cause."""

    type: str = "about:blank"
    title: str
    status: int
    detail: str
    error: ClientError


def build_problem(status: HTTPStatus, detail: str) -> Problem:
    """Return the body of an error response."""
    kind = "server_error" if status >= HTTPStatus.INTERNAL_SERVER_ERROR else "invalid_request_error"
    error = ClientError(message=printable(detail), type=kind)
    return Problem(title=status.phrase, status=int(status), detail=error.message, error=error)


class Refused(Exception):
    """A request that is answered by a problem. retry_after: seconds after which it may succeed."""

    def __init__(self, status: HTTPStatus, detail: str, retry_after: int | None = None) -> None:
        super().__init__(detail)
        self.status = status
        self.retry_after = retry_after


def documented(*statuses: HTTPStatus) -> dict[int | str, dict[str, object]]:
    """These problems as OpenAPI's `responses`."""
    schema = Problem.model_json_schema()
    schema["properties"]["error"] = schema.pop("$defs")[
        "ClientError"
    ]  # local references do not resolve there
    content = {MEDIA_TYPE: {"schema": schema}}
    return {int(status): {"description": status.phrase, "content": content} for status in statuses}


def install(app: FastAPI) -> None:
    """Have the app answer by problems, its own errors and the framework's."""

    @app.exception_handler(Refused)
    async def refused(request: Request, error: Refused) -> JSONResponse:
        return _problem(error.status, str(error), error.retry_after)

    @app.exception_handler(RequestError)
    async def unusable(request: Request, error: RequestError) -> JSONResponse:
        return _problem(HTTPStatus.UNPROCESSABLE_ENTITY, str(error))

    @app.exception_handler(RequestValidationError)
    async def invalid(request: Request, error: RequestValidationError) -> JSONResponse:
        first = error.errors()[0]
        where = ".".join(str(part) for part in first["loc"][1:]) or str(first["loc"][0])
        return _problem(HTTPStatus.UNPROCESSABLE_ENTITY, f"{where}: {first['msg']}")

    @app.exception_handler(HTTPException)
    async def known(request: Request, error: HTTPException) -> JSONResponse:
        headers = dict(error.headers or {})
        if error.status_code == HTTPStatus.METHOD_NOT_ALLOWED:
            headers["Allow"] = ", ".join(_methods(app, request.url.path))
        return _problem(HTTPStatus(error.status_code), str(error.detail), headers=headers)


def _problem(
    status: HTTPStatus, detail: str, retry_after: int | None = None, headers: Mapping[str, str] | None = None
) -> JSONResponse:
    problem = build_problem(status, detail)
    sent = dict(headers or {})
    if retry_after is not None:
        sent["Retry-After"] = str(retry_after)
    if status is HTTPStatus.UNAUTHORIZED:
        sent["WWW-Authenticate"] = "Bearer"
    return JSONResponse(problem.model_dump(), int(status), sent, MEDIA_TYPE)


def _methods(app: FastAPI, path: str) -> list[str]:
    """All that a path allows; the framework names those of its first route only."""
    paths = app.openapi()["paths"]
    fitting = [form for form in paths if compile_path(form)[0].match(path)]
    nearest = min(fitting, key=lambda form: form.count("{"), default=None)
    return [] if nearest is None else sorted(method.upper() for method in paths[nearest])
