"""People's corrected calls, each a file with one logged conversation, as `--examples` takes it."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Sequence
from dataclasses import asdict
from datetime import date
from pathlib import Path

from symphony_fl.requests.tool_use import ToolCall, ToolMessage
from symphony_fl.serving.requester import CORRECTIONS
from symphony_fl.storage.folders import closed_folder, write_atomically
from symphony_fl.tools.messages import DECLINE, TODAY, Message, format_messages


class Corrections:
    """The corrections in a requester's directory. A person has one for each conversation up to a turn."""

    def __init__(self, home: Path) -> None:
        self._folder = home / CORRECTIONS

    def save(self, author: str, history: Sequence[ToolMessage], call: ToolCall | None, day: date) -> None:
        """Store that the turn after `history` should have been a call, or none. Only that turn becomes a target."""
        rows = format_messages(
            Message(one.role, one.text, [call.parse() for call in one.calls], one.results) for one in history
        )
        rows = [row | {"weight": 0} if row["role"] == "assistant" else row for row in rows]
        turn = Message("assistant", "", [call.parse()], [""]) if call else Message("assistant", DECLINE)
        example = {TODAY: str(day), "messages": [*rows, format_messages([turn])[0]]}
        closed_folder(self._folder)
        write_atomically(
            self._locate(author, history), f"{json.dumps(example, ensure_ascii=False)}\n".encode()
        )

    def read(self, author: str, history: Sequence[ToolMessage]) -> ToolMessage | None:
        """Return a person's correction of the turn after `history`, with empty results, if there is one."""
        if not (file := self._locate(author, history)).is_file():
            return None
        turn = json.loads(file.read_bytes())["messages"][-1]
        functions = [one["function"] for one in turn.get("tool_calls", ())]
        calls = tuple(ToolCall(one["name"], json.dumps(one["arguments"])) for one in functions)
        return ToolMessage("assistant", turn["content"], calls, ("",) * len(calls))

    def discard(self, author: str, history: Sequence[ToolMessage]) -> None:
        """Delete a person's correction of the turn after `history`."""
        self._locate(author, history).unlink(missing_ok=True)

    def collect(self) -> Path | None:
        """Write all corrections to one file that never changes, and return it; None if there are none."""
        if not (lines := b"".join(file.read_bytes() for file in sorted(self._folder.glob("*.json")))):
            return None
        file = self._folder.with_name(f"examples-{hashlib.sha256(lines).hexdigest()[:12]}.jsonl")
        write_atomically(file, lines)
        return file

    def _locate(self, author: str, history: Sequence[ToolMessage]) -> Path:
        key = json.dumps([author, *map(asdict, history)])
        return self._folder / f"{hashlib.sha256(key.encode()).hexdigest()[:32]}.json"
