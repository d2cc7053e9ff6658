"""Routes for task requesters (section 5.2 (3)): submit, clarify, follow and rate requests."""

from __future__ import annotations

from collections.abc import AsyncIterator
from http import HTTPStatus
from typing import Annotated

from fastapi import APIRouter, Depends, Query
from fastapi.sse import EventSourceResponse, ServerSentEvent
from pydantic import BaseModel, ConfigDict, Field

from symphony_fl.gateways.context import Gateway, Requester
from symphony_fl.gateways.problems import documented
from symphony_fl.gateways.store import MOST_LISTED, Entry, Opinion
from symphony_fl.gateways.views import Asked, RequestView, Said, view_of
from symphony_fl.requests.request import MAX_TEXT

router = APIRouter(prefix="/v1/requests", tags=["task requesters"])


class Worth(BaseModel):
    """The requester's feedback on an answer."""

    model_config = ConfigDict(extra="forbid")

    answer: str = Field(max_length=80, description="ID of the answer.")
    reward: float = Field(ge=0, le=1)
    correction: str = Field("", max_length=MAX_TEXT, description="The correct answer, if known.")


class Page(BaseModel):
    """The maximum number of items to return, and where they start."""

    model_config = ConfigDict(extra="forbid")

    most: int = Field(20, ge=1, le=MOST_LISTED)
    before: float | None = Field(
        None, allow_inf_nan=False, description="The `created` of the last request seen."
    )


@router.post("", status_code=HTTPStatus.ACCEPTED, responses=documented(HTTPStatus.TOO_MANY_REQUESTS))
async def ask(asked: Asked, caller: Requester, gateway: Gateway) -> RequestView:
    """Submit a request to be answered in the background. If its state is `input-required`, send a reply."""
    return view_of(await gateway.desk.take(caller.did, asked.to_request()))


@router.get("", summary="List requests")
def mine(caller: Requester, gateway: Gateway, page: Annotated[Page, Query()]) -> list[RequestView]:
    """List the caller's requests, newest first."""
    return [view_of(entry) for entry in gateway.store.of(caller.did, page.most, page.before)]


def _get_own_request(request_id: str, caller: Requester, gateway: Gateway) -> Entry:
    """Return the caller's request with this id. Fail with 404 if it is unknown or another author's."""
    return gateway.desk.own(caller.did, request_id)


Own = Annotated[Entry, Depends(_get_own_request)]


@router.get("/{request_id}", summary="Get request", responses=documented(HTTPStatus.NOT_FOUND))
def one(entry: Own, gateway: Gateway) -> RequestView:
    """Get one of the caller's requests."""
    return view_of(gateway.desk.seen(entry))


@router.post(
    "/{request_id}/reply",
    status_code=HTTPStatus.ACCEPTED,
    responses=documented(HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT, HTTPStatus.TOO_MANY_REQUESTS),
)
async def reply(entry: Own, said: Said, gateway: Gateway) -> RequestView:
    """Answer the clarifying question."""
    return view_of(await gateway.desk.say(entry, said.answer))


@router.get(
    "/{request_id}/events", response_class=EventSourceResponse, responses=documented(HTTPStatus.NOT_FOUND)
)
async def follow(entry: Own, gateway: Gateway) -> AsyncIterator[ServerSentEvent]:
    """Stream the request's state: immediately, when agents are chosen or answer, and when it ends."""
    async for one in gateway.desk.followed(entry):
        yield ServerSentEvent(data=view_of(one).model_dump(), event=one.state)


@router.post(
    "/{request_id}/feedback",
    status_code=HTTPStatus.NO_CONTENT,
    responses=documented(HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT),
)
def feedback(entry: Own, worth: Worth, gateway: Gateway) -> None:
    """Rate an answer, or replace your rating. It trains both the agent that answered and the router."""
    gateway.judging.record_opinion(entry, worth.answer, Opinion(worth.reward, worth.correction.strip()))
