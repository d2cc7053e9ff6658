"""Conversations with a run's own tools. The console is their client: each turn is a request with the whole history.

Only a person with the role `core` has tools executed. A call that may write also needs their consent, and runs once.
"""

from __future__ import annotations

import hashlib
import time
from collections.abc import Sequence
from http import HTTPStatus

from fastapi.concurrency import run_in_threadpool

from symphony_fl.gateways.access import Caller
from symphony_fl.gateways.desk import Desk
from symphony_fl.gateways.problems import Refused
from symphony_fl.gateways.store import Entry
from symphony_fl.gateways.views import view_of
from symphony_fl.requests.request import MAX_SECONDS, MAX_TEXT, Chat, Request, RequestError
from symphony_fl.requests.tool_use import ToolMessage, ToolUse, ToolUseError
from symphony_fl.serving.tools.corrections import Corrections
from symphony_fl.serving.tools.owner_tools import OwnerTools

EXECUTING_ROLE = "core"
MAX_TURNS = 6  # that follow each other without the user
CONSENT_SECONDS = 24 * 3600  # after which a turn's calls can no longer run
NOT_RUN = str({"error": "The call was not executed."})


class Conversations:
    """Continues conversations. Its methods raise Refused or RequestError."""

    def __init__(self, desk: Desk, tools: OwnerTools, corrections: Corrections) -> None:
        self.tools = tools
        self.corrections = corrections
        self._desk = desk

    async def say(self, caller: Caller, earlier: Entry | None, text: str) -> Entry:
        """Return the last turn that follows a user's message. Calls that still await consent are declined."""
        if earlier is not None and list_messages(earlier)[-1].calls:
            await run_in_threadpool(self._claim, earlier)
        history = list_messages(earlier) if earlier else ()
        return await self._continue(caller, [*history, ToolMessage("user", text)])

    async def approve(self, caller: Caller, entry: Entry) -> Entry:
        """Execute a turn's calls, and return the last turn that follows."""
        if not await run_in_threadpool(self.can_execute, caller, entry):
            raise Refused(HTTPStatus.CONFLICT, "This turn has no call that you can run now.")
        return await self._continue(caller, await run_in_threadpool(self._execute, entry))

    def can_execute(self, caller: Caller, entry: Entry) -> bool:
        """Return whether a turn has calls that are still open, and that this person can have executed."""
        calls = list_messages(entry)[-1].calls
        return (
            bool(calls)
            and EXECUTING_ROLE in caller.roles
            and time.time() < entry.created + CONSENT_SECONDS
            and all(map(self.tools.can_run, calls))
            and not self._desk.store.is_spent(_identify_turn(entry))
        )

    async def _continue(self, caller: Caller, messages: Sequence[ToolMessage]) -> Entry:
        """Have the agents write turns until one is a reply, or has a call that needs consent."""
        entry = await self._write_turn(caller, messages)
        for _ in range(MAX_TURNS - 1):
            if not await run_in_threadpool(self._runs_unasked, caller, entry):
                break
            entry = await self._write_turn(caller, await run_in_threadpool(self._execute, entry))
        return entry

    def _runs_unasked(self, caller: Caller, entry: Entry) -> bool:
        return self.can_execute(caller, entry) and all(
            map(self.tools.only_reads, list_messages(entry)[-1].calls)
        )

    async def _write_turn(self, caller: Caller, messages: Sequence[ToolMessage]) -> Entry:
        try:
            use = ToolUse(tuple(messages), await run_in_threadpool(self.tools.list_signatures))
        except ToolUseError as error:
            raise RequestError(f"{error}; start a new conversation") from None
        text = next(one.text for one in reversed(messages) if one.role == "user").strip()[:MAX_TEXT]
        request = Request(text, seconds=MAX_SECONDS, skill=self.tools.skill, chat=Chat(tools=use))
        return await self._desk.finished(await self._desk.take(caller.did, request))

    def _execute(self, entry: Entry) -> list[ToolMessage]:
        """Return the conversation with the results of its last calls."""
        if not self._claim(entry):
            raise Refused(HTTPStatus.CONFLICT, "These calls have already run.")
        *history, turn = list_messages(entry)
        return [
            *history,
            ToolMessage(turn.role, turn.text, turn.calls, tuple(map(self.tools.run, turn.calls))),
        ]

    def _claim(self, entry: Entry) -> bool:
        """Close a turn's calls for good, and return whether they were open."""
        return self._desk.store.spend(_identify_turn(entry), entry.created + CONSENT_SECONDS)


def list_messages(entry: Entry) -> tuple[ToolMessage, ...]:
    """Return a request's conversation with its turn, whose calls have not run. Fail with 404 without tools."""
    if entry.request.chat is None or (use := entry.request.chat.tools) is None:
        raise Refused(HTTPStatus.NOT_FOUND, f"request {entry.id} is not a conversation with tools")
    turns = [
        ToolMessage("assistant", turn.text, turn.calls, (NOT_RUN,) * len(turn.calls))
        for step in view_of(entry).steps
        for answer in step.answers
        if answer.id == step.elected
        for turn in answer.completions[:1]
    ]
    return (*use.messages, *turns[:1])


def _identify_turn(entry: Entry) -> str:
    return hashlib.sha256(f"calls of {entry.id}".encode()).hexdigest()
