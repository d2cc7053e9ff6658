"""An MCP server that keeps files in a folder, and sets `isError` only for a wrong folder or zone."""

import json
import sys
from pathlib import Path


def list_tools():
    def declare(tool, is_reader=False, **properties):
        schema = {"type": "object", "properties": properties, "required": list(properties)}
        return {"name": tool, "inputSchema": schema, "annotations": {"readOnlyHint": is_reader}}

    text = {"type": "string"}
    return [
        declare("count_files", True, root=text),
        declare(
            "get_hour", True, zone=text | {"description": "Such as 'Old/Town' or `New/Town`, never 'X/Y'."}
        ),
        declare("create_file", root=text, title=text),
        declare("remove_files", root=text, names={"type": "array", "items": text}),
        declare("run_order", order=text),
    ]


def call(name, arguments):
    if arguments.get("root", ".") != "." or not arguments.get("zone", "/Town").endswith("/Town"):
        raise OSError("unknown")
    match name:
        case "count_files":
            return str(len(list(Path().iterdir())))
        case "get_hour":
            return arguments["zone"]
        case "create_file":
            Path(f"{Path(arguments['title']).name}.new").touch(exist_ok=False)
        case "remove_files":
            for one in arguments["names"]:
                Path(Path(one).name).unlink()
        case "run_order" if arguments["order"] != "sweep":
            return "Das geht nicht"
        case "run_order":
            Path("swept").touch()
    return "Fertig"


def answer(method, params):
    if method == "initialize":
        about = {"name": "shelf", "version": "1"}
        return {
            "protocolVersion": params["protocolVersion"],
            "capabilities": {"tools": {}},
            "serverInfo": about,
        }
    if method == "tools/list":
        return {"tools": list_tools()}
    try:
        return {"content": [{"type": "text", "text": call(params["name"], params["arguments"])}]}
    except OSError as error:
        return {"content": [{"type": "text", "text": str(error)}], "isError": True}


if __name__ == "__main__":
    for request in map(json.loads, sys.stdin):
        if request["method"] in ("initialize", "tools/list", "tools/call"):
            reply = {"result": answer(request["method"], request.get("params"))}
        else:
            reply = {"error": {"code": -32601, "message": "unknown method"}}
        if "id" in request:
            print(json.dumps({"jsonrpc": "2.0", "id": request["id"]} | reply), flush=True)
