"""An MCP server without the SDK, so that it can use what the specification allows and the SDK's servers never do.

Its tools are listed in two pages, of which the second has an empty cursor.
"""

import json
import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

STOCK = {"loaves": 17}


def say(text):
    return {"content": [{"type": "text", "text": text}]}


RESULTS = {
    "get_branch": say(os.environ.get("BRANCH", "main")),
    "get_bare": {"content": [], "structuredContent": STOCK},
    "get_summary": say("Counted.") | {"structuredContent": STOCK},
    "get_copy": say(json.dumps(STOCK, indent=1)) | {"structuredContent": STOCK},
    "get_chart": {
        "content": [{"type": "image", "data": "AAAA", "mimeType": "image/png"}],
        "structuredContent": STOCK,
    },
    "get_fault": say("Kaputt") | {"isError": True},
}


def answer(request):
    arguments = request.get("params") or {}
    reply = {"jsonrpc": "2.0", "id": request["id"]}
    match request["method"]:
        case "initialize":
            about = {"name": "bakery", "version": "1"}
            result = {"protocolVersion": "2025-06-18", "capabilities": {"tools": {}}, "serverInfo": about}
        case "tools/list":
            first, *rest = ({"name": name, "inputSchema": {"type": "object"}} for name in RESULTS)
            result = {"tools": rest} if "cursor" in arguments else {"tools": [first], "nextCursor": ""}
        case "tools/call":
            result = RESULTS[arguments["name"]]
        case _:
            return reply | {"error": {"code": -32601, "message": "unknown"}}
    return reply | {"result": result}


class HttpBakery(ThreadingHTTPServer):
    """Answers the next calls with the statuses in `faults`. A 404 ends the session."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.faults = []
        self.session = 1
        self.executed = 0


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        server = self.server
        is_call = request["method"] == "tools/call"
        status = server.faults.pop(0) if is_call and server.faults else 200
        server.session += status == 404
        if self.headers.get("Mcp-Session-Id", str(server.session)) != str(server.session):
            status = 404
        server.executed += is_call and status == 200
        body = json.dumps(answer(request)).encode() if status == 200 and "id" in request else b""
        self.send_response(status if "id" in request else 202)
        self.send_header("Content-Type", "application/json" if body else "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Retry-After", "0")
        if request["method"] == "initialize":
            self.send_header("Mcp-Session-Id", str(server.session))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *arguments):
        """Keep the tests' output clean."""


if __name__ == "__main__":
    for request in map(json.loads, sys.stdin):
        if "id" in request:
            print(json.dumps(answer(request)), flush=True)
