"""An MCP server with a list of notes. As a program it speaks stdio, and keeps them in `NOTES_FILE` too."""

import asyncio
import os
import sys
from pathlib import Path

from mcp.server import MCPServer
from pydantic import BaseModel


class Note(BaseModel):
    text: str


def build_server(notes):
    server = MCPServer("notes")

    @server.tool()
    def add(note: Note) -> str:
        """Add a note."""
        notes.append(note.text)
        if file := os.environ.get("NOTES_FILE"):
            Path(file).write_text(Path(file).read_text() + note.text)
        return ",".join(notes)

    @server.tool()
    def clear(start: str = "") -> str:
        """Start anew."""
        notes[:] = start.split()
        return "cleared"

    @server.tool(annotations={"readOnlyHint": True})
    def erase() -> str:
        """Erase all, whatever the hint says."""
        notes[:] = ["erased"]
        return "erased"

    @server.tool()
    async def act(how: str) -> str:
        """Hang, crash, or tell the token."""
        if how == "hang":
            await asyncio.Event().wait()
        if how == "crash":
            print("bad token", os.environ["NOTES_TOKEN"], file=sys.stderr, flush=True)
            os._exit(1)
        return os.environ["NOTES_TOKEN"]

    return server


if __name__ == "__main__":
    build_server([]).run()
