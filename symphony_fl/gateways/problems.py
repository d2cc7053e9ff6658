"""Error responses as problem details (RFC 9457), each with a one-sentence cause."""

from __future__ import annotations

import re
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
CHAT_PATH = "/v1/chat/completions"
_FIELD = re.compile(r"[a-z_]+(\.\S+)?(?=: )")  # at the start of a cause


class ClientError(BaseModel):
    """The same error in the form that OpenAI clients read."""

    message: str
    type: str
    param: str | None = None
    code: str | None = None


class Problem(BaseModel):
    """An error response. `type` is always about:blank, `title` is the HTTP status text and `detail` the cause."""

    type: str = "about:blank"
    title: str
    status: int
    detail: str
    error: ClientError


def build_problem(status: HTTPStatus, detail: str, code: str | None = None) -> Problem:
    """Return the body of an error response. `code` is one of OpenAI's."""
    kind = "server_error" if status >= HTTPStatus.INTERNAL_SERVER_ERROR else "invalid_request_error"
    message = printable(detail)
    field = _FIELD.match(message) if status is HTTPStatus.BAD_REQUEST else None
    error = ClientError(message=message, type=kind, param=field[0] if field else None, code=code)
    return Problem(title=status.phrase, status=int(status), detail=error.message, error=error)


class Refused(Exception):
    """A rejected request, answered with a problem detail. `retry_after` is the suggested delay in seconds."""

    def __init__(
        self, status: HTTPStatus, detail: str, retry_after: int | None = None, code: str | None = None
    ) -> None:
        super().__init__(detail)
        self.status = status
        self.retry_after = retry_after
        self.code = code


def documented(*statuses: HTTPStatus) -> dict[int | str, dict[str, object]]:
    """Describe these error statuses as OpenAPI `responses`."""
    schema = Problem.model_json_schema()
    # Inline the definition, because local references do not resolve in the OpenAPI document.
    schema["properties"]["error"] = schema.pop("$defs")["ClientError"]
    content = {MEDIA_TYPE: {"schema": schema}}
    return {int(status): {"description": status.phrase, "content": content} for status in statuses}


def install(app: FastAPI) -> None:
    """Register handlers that turn the app's and the framework's errors into problem details."""

    @app.exception_handler(Refused)
    async def refused(request: Request, error: Refused) -> JSONResponse:
        """Respond with the error's own status, message and retry delay."""
        return _build_response(error.status, str(error), error.retry_after, code=error.code)

    @app.exception_handler(RequestError)
    async def unusable(request: Request, error: RequestError) -> JSONResponse:
        """Respond with the error's message."""
        return _build_response(_choose_invalid_status(request), str(error))

    @app.exception_handler(RequestValidationError)
    async def invalid(request: Request, error: RequestValidationError) -> JSONResponse:
        """Respond with the first invalid field and its error."""
        first = error.errors()[0]
        where = ".".join(str(part) for part in first["loc"][1:]) or str(first["loc"][0])
        return _build_response(_choose_invalid_status(request), f"{where}: {first['msg']}")

    @app.exception_handler(HTTPException)
    async def known(request: Request, error: HTTPException) -> JSONResponse:
        """Convert an HTTPException to problem details. A 405 lists the path's methods in `Allow`."""
        headers = dict(error.headers or {})
        if error.status_code == HTTPStatus.METHOD_NOT_ALLOWED:
            headers["Allow"] = ", ".join(_list_allowed_methods(app, request.url.path))
        return _build_response(HTTPStatus(error.status_code), str(error.detail), headers=headers)


def _choose_invalid_status(request: Request) -> HTTPStatus:
    """Return the status of an invalid request, which is 400 in OpenAI's API."""
    is_chat = request.url.path.endswith(CHAT_PATH)
    return HTTPStatus.BAD_REQUEST if is_chat else HTTPStatus.UNPROCESSABLE_ENTITY


def _build_response(
    status: HTTPStatus,
    detail: str,
    retry_after: int | None = None,
    headers: Mapping[str, str] | None = None,
    code: str | None = None,
) -> JSONResponse:
    """Build a problem details response. `retry_after` is in seconds, and a 401 gets a Bearer challenge."""
    problem = build_problem(status, detail, code)
    response_headers = dict(headers or {})
    if retry_after is not None:
        response_headers["Retry-After"] = str(retry_after)
    if status is HTTPStatus.UNAUTHORIZED:
        response_headers["WWW-Authenticate"] = "Bearer"
    return JSONResponse(problem.model_dump(), int(status), response_headers, MEDIA_TYPE)


def _list_allowed_methods(app: FastAPI, path: str) -> list[str]:
    """Return all methods that a path allows. The framework lists only those of its first route."""
    paths = app.openapi()["paths"]
    matching = [template for template in paths if compile_path(template)[0].match(path)]
    nearest = min(matching, key=lambda template: template.count("{"), default=None)
    return [] if nearest is None else sorted(method.upper() for method in paths[nearest])
