"""An app of `convert_assistant.py` as an MCP server with a catalogue, and without a reward.

    python -m scripts.assistant_server APP CATALOGUE.json

The catalogue has the `names` that a search finds, of which the tool `list_APP` shows only the `listed` ones.
"""

import functools
import inspect
import json
import sys
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any

OUTCOMES = {
    "play": "Playing",
    "get_forecast": "Sunny",
    "rate": "Rated",
    "list_times": "8 pm",
    "join_waitlist": "On the list",
}


def find_id(name: str) -> int:
    """Return the id of a name, in any spelling that the apps accept. A film with an odd one is sold out."""
    return 10_000 + zlib.crc32(name.casefold().strip(" .?").removeprefix("the ").encode()) % 90_000


def build_tool(method: Callable[..., str], ids: set[int]) -> Callable[..., str]:
    """Return a tool with the signature of an app's method, for the records with these ids."""

    @functools.wraps(method)
    def run(**arguments: Any) -> str:
        if "id" in arguments:
            return OUTCOMES[method.__name__] if arguments["id"] in ids else "Unknown id"
        record = find_id(*arguments.values())
        if record not in ids:
            return "No match"
        if method.__name__ == "find_film":
            return f"id {record}, {'sold out' if record % 2 else 'seats left'}"
        return f"id {record}"

    return run


def main() -> None:
    """Serve the app named on the command line."""
    from mcp.server import MCPServer

    from scripts.convert_assistant import APPS

    app, file = sys.argv[1:]
    catalogue = json.loads(Path(file).read_bytes())
    ids = set(map(find_id, catalogue["names"]))
    server = MCPServer(app, log_level="CRITICAL")
    for name, method in inspect.getmembers(APPS[app](), inspect.ismethod):
        if name in OUTCOMES or name.startswith("find_"):
            server.add_tool(build_tool(method, ids), description=" ".join(str(method.__doc__).split()))
    server.add_tool(lambda: {"names": catalogue["listed"]}, name=f"list_{app}")
    server.run()


if __name__ == "__main__":
    main()
