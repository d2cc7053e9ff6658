"""Console pages for a run on tools: a conversation, consent to its calls, and their corrections."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date
from http import HTTPStatus
from typing import Annotated

from fastapi import APIRouter, Depends, Form, Query, Request
from fastapi.concurrency import run_in_threadpool
from fastapi.responses import HTMLResponse

from symphony_fl.gateways.access import Caller
from symphony_fl.gateways.console.session import SHOWN, Requester, normalize_lines, own_site, page
from symphony_fl.gateways.context import Gateway
from symphony_fl.gateways.conversations import EXECUTING_ROLE, NOT_RUN, Conversations, list_messages
from symphony_fl.gateways.problems import Refused
from symphony_fl.gateways.store import Entry
from symphony_fl.gateways.views import view_of
from symphony_fl.learning.skills.base import SkillError
from symphony_fl.requests.request import MAX_TEXT
from symphony_fl.requests.tool_use import ToolMessage
from symphony_fl.serving.tools.call_form import list_fields, read_call

router = APIRouter(prefix="/chat", include_in_schema=False, dependencies=[Depends(own_site)])


def _get_conversations(caller: Requester, gateway: Gateway) -> Conversations:
    if gateway.conversations is None:
        raise Refused(HTTPStatus.NOT_FOUND, "conversations need a local run of `symphony train --tools`")
    try:
        gateway.conversations.tools.list_signatures()
    except SkillError as error:  # its message may name the owner's files
        reason = (
            str(error)
            if EXECUTING_ROLE in caller.roles
            else "the run's tools cannot be loaded; tell its owner"
        )
        raise Refused(HTTPStatus.SERVICE_UNAVAILABLE, reason) from None
    return gateway.conversations


def _get_turn(request_id: str, caller: Requester, gateway: Gateway) -> Entry:
    return gateway.desk.own(caller.did, request_id)


Talks = Annotated[Conversations, Depends(_get_conversations)]
Turn = Annotated[Entry, Depends(_get_turn)]


@router.get("")
def show_start(
    request: Request,
    caller: Requester,
    gateway: Gateway,
    talks: Talks,
    before: Annotated[float | None, Query(allow_inf_nan=False)] = None,
) -> HTMLResponse:
    """Show an empty conversation, and a page of the caller's earlier turns."""
    entries = gateway.store.of(caller.did, SHOWN + 1, before)
    shown = {
        "entries": entries[:SHOWN],
        "has_older": len(entries) > SHOWN,
        "tools": talks.tools.list_signatures(),
    }
    return page(request, "chat.html", caller, entry=None, longest=MAX_TEXT, **shown)


@router.get("/{request_id}")
def show_turn(request: Request, caller: Requester, talks: Talks, entry: Turn) -> HTMLResponse:
    """Show a conversation up to a turn."""
    return _render(request, "chat.html", caller, talks, entry)


@router.post("")
async def say(
    request: Request,
    caller: Requester,
    gateway: Gateway,
    talks: Talks,
    text: Annotated[str, Form(max_length=MAX_TEXT, pattern=r"\S")],
    after: Annotated[str, Form(max_length=32)] = "",
) -> HTMLResponse:
    """Send a message after a turn, or as the first."""
    earlier = await run_in_threadpool(gateway.desk.own, caller.did, after) if after else None
    entry = await talks.say(caller, earlier, normalize_lines(text).strip())
    return await run_in_threadpool(_render, request, "conversation.html", caller, talks, entry)


@router.post("/{request_id}/run")
async def run_calls(request: Request, caller: Requester, talks: Talks, entry: Turn) -> HTMLResponse:
    """Consent to a turn's calls."""
    later = await talks.approve(caller, entry)
    return await run_in_threadpool(_render, request, "conversation.html", caller, talks, later)


@router.get("/{request_id}/turns/{index}")
def show_form(
    request: Request, index: int, caller: Requester, talks: Talks, entry: Turn, tool: str | None = None
) -> HTMLResponse:
    """Render the form that corrects a turn, for `tool` or else for the turn's own."""
    history, turn = _split_turn(entry, index)
    calls = (talks.corrections.read(caller.did, history) or turn).calls
    tools = {one["name"]: one for one in talks.tools.list_signatures()}
    name = (calls[0].name if calls else "") if tool is None else tool
    fields = list_fields(tools[name], calls[0].parse()["arguments"] if calls else {}) if name in tools else []
    shown = {"tools": tools, "chosen": name, "fields": fields, "can_decline": history[-1].role == "user"}
    return page(request, "call_form.html", caller, entry=entry, index=index, **shown)


@router.post("/{request_id}/turns/{index}")
async def correct(request: Request, index: int, caller: Requester, talks: Talks, entry: Turn) -> HTMLResponse:
    """Store the right call of a turn as an example. An empty `tool` means that none is right."""
    form = {key: value for key, value in (await request.form()).items() if isinstance(value, str)}

    def save() -> HTMLResponse:
        history, _ = _split_turn(entry, index)
        tools = {one["name"]: one for one in talks.tools.list_signatures()}
        name = form.get("tool", "")
        if name not in tools and (name or history[-1].role != "user"):
            raise Refused(HTTPStatus.UNPROCESSABLE_ENTITY, "tool: choose one of the run's tools")
        call = read_call(tools[name], form) if name else None
        talks.corrections.save(caller.did, history, call, date.fromtimestamp(entry.created))
        return _render(request, "conversation.html", caller, talks, entry)

    return await run_in_threadpool(save)


@router.delete("/{request_id}/turns/{index}")
def withdraw(request: Request, index: int, caller: Requester, talks: Talks, entry: Turn) -> HTMLResponse:
    """Delete the caller's correction of a turn."""
    talks.corrections.discard(caller.did, _split_turn(entry, index)[0])
    return _render(request, "conversation.html", caller, talks, entry)


def _split_turn(entry: Entry, index: int) -> tuple[Sequence[ToolMessage], ToolMessage]:
    """Return the messages before one of the assistant's, and that one."""
    messages = list_messages(entry)
    if not (0 < index < len(messages) and messages[index].role == "assistant"):
        raise Refused(HTTPStatus.NOT_FOUND, f"request {entry.id} has no turn {index}")
    return messages[:index], messages[index]


def _render(
    request: Request, template: str, caller: Caller, talks: Conversations, entry: Entry
) -> HTMLResponse:
    messages = list_messages(entry)
    response = page(
        request,
        template,
        caller,
        entry=entry,
        turns=[
            (one, talks.corrections.read(caller.did, messages[:index])) for index, one in enumerate(messages)
        ],
        failure=view_of(entry).answer if entry.state != "completed" else "",
        can_execute=talks.can_execute(caller, entry),
        lacks_role=EXECUTING_ROLE not in caller.roles,
        not_run=NOT_RUN,
        longest=MAX_TEXT,
    )
    response.headers["HX-Replace-Url"] = f"/chat/{entry.id}"
    return response
