"""A run's own tools, which the console lists and executes. All conversations share their state, as in `chat`."""

from __future__ import annotations

import threading
from functools import partial

from symphony_fl.config.options import Recipe
from symphony_fl.requests.tool_use import ToolCall
from symphony_fl.tools.episode import CUT
from symphony_fl.tools.permissions import Access
from symphony_fl.tools.tool import ServerError, Signature, Tool
from symphony_fl.tools.toolkit import Toolkit, load_toolkit
from symphony_fl.tools.worker import TimeLimitError, run_calls

TOKEN_CHARACTERS = 4  # by which a result's limit is converted


def has_own_tools(recipe: Recipe) -> bool:
    """Return whether a run's only skill was trained on tools without rows."""
    return len(recipe.tasks.skills) == 1 and [rows.kind for rows in recipe.tasks.rows] == ["tools"]


class OwnerTools:
    """The tools of a run for which `has_own_tools` holds. Their first use may raise ToolkitError."""

    def __init__(self, recipe: Recipe) -> None:
        self._rows = recipe.tasks.rows[0]
        self.skill = self._rows.name
        self._lock = threading.RLock()
        self._toolkit: Toolkit | None = None
        self._tools: dict[str, Tool] = {}

    def list_signatures(self) -> tuple[Signature, ...]:
        """Return the tools in the order of training."""
        return tuple(tool.signature for tool in self._bind().values())

    def only_reads(self, call: ToolCall) -> bool:
        """Return whether the owner has declared that a call's tool only reads."""
        return self._get_access(call) is Access.READS

    def can_run(self, call: ToolCall) -> bool:
        """Return whether a call's tool has code that the owner allows."""
        return self._get_access(call) is not Access.NEVER

    def run(self, call: ToolCall) -> str:
        """Execute a call for which `can_run` holds, and return its result or error as the model sees it."""
        with self._lock:
            tool = self._bind()[call.name]
            execute = partial(tool.call, call.parse()["arguments"])
            try:
                result = execute() if tool.is_remote else run_calls([execute], self._rows.tool_seconds)[0]
            except (ValueError, ServerError) as error:
                result = error
        if isinstance(result, TimeLimitError):
            result = ValueError("no answer in time")
        text = str({"error": str(result)} if isinstance(result, Exception) else result)
        limit = TOKEN_CHARACTERS * self._rows.observation_tokens
        return text[:limit].encode(errors="replace").decode() + CUT * (len(text) > limit)

    def close(self) -> None:
        """Stop the tools' servers."""
        if self._toolkit is not None:
            self._toolkit.close()

    def _get_access(self, call: ToolCall) -> Access:
        tool = self._bind().get(call.name)
        return Access.NEVER if tool is None else tool.access

    def _bind(self) -> dict[str, Tool]:
        """Return the tools by name. A time-out or an edited file replaces their toolkit."""
        with self._lock:
            toolkit = load_toolkit("", tuple(self._rows.tools))
            if toolkit is not self._toolkit:
                self.close()
                toolkit.keep_objects()
                seconds = self._rows.tool_seconds
                sessions = [server.open_session({}, seconds, is_request=True) for server in toolkit.servers]
                self._tools = toolkit.bind_tools(toolkit.samples[""], sessions)
                self._toolkit = toolkit
            return self._tools
