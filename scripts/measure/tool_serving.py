"""Serve a run on `examples/data/shop.py` to standard clients, which execute its calls.

    python -m scripts.measure.tool_serving clients RUN [--requests 16]
    python -m scripts.measure.tool_serving exports RUN --converter convert_hf_to_gguf.py [--requests 50] [--rows FILE]

`clients` counts the requests that the `openai` client and LangChain's agent complete through the gateway; it needs the
package `langchain`. `exports` compares the gateway's first calls and prompt lengths with those of the export under
llama.cpp's server and Ollama. With `--rows`, it sends those rows' `messages` to a run on other tools.
All servers run in a network namespace with only loopback, which needs root on Linux.
"""

import argparse
import json
import random
import runpy
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import date
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import openai
import uvicorn
from transformers.utils.chat_template_utils import get_json_schema

from scripts.measure.dialogues import read_lines
from scripts.measure.serving import OLLAMA_ADDRESS, run_command, serve_ollama
from symphony_fl.gateways.app import create_app, parts_of
from symphony_fl.gateways.server import configured
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.serving.ollama_route import GGUF, GGUF_MODELFILE
from symphony_fl.serving.tools.owner_tools import OwnerTools
from symphony_fl.tools.conversation import add_date
from tests.support.namespaces import loopback_only, require_namespace

FIRST_SEED = 1_000_000  # beyond those of training
MAX_TURNS = 6
MAX_TOKENS = 96
AT_ONCE = 8
LLAMA_PORT = 8080
LLAMA_GGUF = "model-f32.gguf"  # conda-forge's llama.cpp has no instructions for 16-bit floats
TOOLS = ("cancel_order", "find_order", "track_order")

Shop = runpy.run_path(str(Path(__file__).parents[2] / "examples/data/shop.py"))["Shop"]


class Reply(NamedTuple):
    """A server's first call, if any, and the number of tokens in its prompt."""

    call: tuple[str, Any] | None
    prompt_tokens: int


def open_shop(index: int) -> tuple[Shop, list[Any]]:
    """Return a new shop, and the messages of its request."""
    shop = Shop()
    text = shop.reset(Shop.kinds[index % len(Shop.kinds)], FIRST_SEED + index)
    return shop, [{"role": "user", "content": text}]


def build_options(shop: Shop) -> dict[str, Any]:
    """Return the options of a request, with the standard fields of each tool."""
    tools = [get_json_schema(getattr(shop, name)) for name in TOOLS]
    for tool in tools:
        del tool["function"]["return"]
    return {"tools": tools, "temperature": 0, "max_tokens": MAX_TOKENS}


def solve_with_openai(client: openai.OpenAI, shop: Shop, messages: list[Any]) -> str:
    """Execute the model's calls until it replies. Return the reply, or nothing at the limit of turns."""
    for _ in range(MAX_TURNS):
        response = client.chat.completions.create(model="symphony", messages=messages, **build_options(shop))
        message = response.choices[0].message
        if not message.tool_calls:
            return str(message.content)
        messages.append(message)
        for call in message.tool_calls:
            try:
                result = getattr(shop, call.function.name)(**json.loads(call.function.arguments))
            except TypeError as error:
                result = str({"error": str(error)})
            messages.append({"role": "tool", "tool_call_id": call.id, "content": result})
    return ""


def solve_with_langchain(client: openai.OpenAI, shop: Shop, messages: list[Any]) -> str:
    """Do the same by LangChain's agent, with its own schemas and with streaming."""
    from langchain.agents import create_agent
    from langchain_core.tools import StructuredTool
    from langchain_openai import ChatOpenAI
    from langgraph.errors import GraphRecursionError

    settings: dict[str, Any] = {"base_url": str(client.base_url), "api_key": client.api_key}
    model = ChatOpenAI(model="symphony", streaming=True, max_completion_tokens=MAX_TOKENS, **settings)
    tools = [StructuredTool.from_function(getattr(shop, name), parse_docstring=True) for name in TOOLS]
    try:
        state = create_agent(model, tools).invoke({"messages": messages}, {"recursion_limit": 2 * MAX_TURNS})
    except GraphRecursionError:
        return ""
    return str(state["messages"][-1].content)


def score_request(solve: Callable[[Shop, list[Any]], str], index: int) -> bool:
    """Return whether a request ends with the wanted action alone, and a reply."""
    shop, messages = open_shop(index)
    reply = solve(shop, messages)
    print(f"  [{shop.get_reward():.0f}] {messages[0]['content']} -> {shop.actions} {reply!r}", flush=True)
    return bool(reply and shop.get_reward())


def list_requests(options: argparse.Namespace, today: date | None) -> list[dict[str, Any]]:
    """Return the fields of each request. A row's first message states `today`, as the gateway's prompt does."""
    count = options.requests or 50
    if options.rows is None:
        return [
            build_options(shop) | {"messages": messages} for shop, messages in map(open_shop, range(count))
        ]
    signatures = OwnerTools(FinishedRun(options.run).recipe).list_signatures()
    tools = [{"type": "function", "function": one} for one in signatures]
    conversations = [row["messages"] for row in random.Random(0).sample(read_lines(options.rows), count)]
    for messages in conversations:
        messages[0]["content"] = add_date(messages[0]["content"], today)
    return [
        {"messages": one, "tools": tools, "temperature": 0, "max_tokens": MAX_TOKENS} for one in conversations
    ]


def send_request(client: openai.OpenAI, model: str, request: dict[str, Any]) -> Reply:
    response = client.chat.completions.create(model=model, **request)
    calls = response.choices[0].message.tool_calls
    call = (calls[0].function.name, json.loads(calls[0].function.arguments)) if calls else None
    return Reply(call, response.usage.prompt_tokens)


@contextmanager
def serve_gateway(run: Path, scratch: Path) -> Iterator[openai.OpenAI]:
    parts = parts_of(run, f"sqlite:///{scratch / 'requests.db'}")
    parts.run.policy(parts.run.agents[0])  # any download must precede the namespace
    with loopback_only(), socket.create_server(("127.0.0.1", 0)) as listening:
        url = f"http://127.0.0.1:{listening.getsockname()[1]}"
        server = uvicorn.Server(configured(create_app(parts, url)))
        thread = threading.Thread(target=server.run, args=([listening],))
        thread.start()
        try:
            token = parts.access.issue(parts.access.did, ["requester"])
            yield openai.OpenAI(base_url=f"{url}/v1", api_key=token, max_retries=0)
        finally:
            server.should_exit = True
            thread.join()


@contextmanager
def serve_llama(program: str, model: Path, scratch: Path) -> Iterator[openai.OpenAI]:
    command = [program, "-m", str(model), "--jinja", "--temp", "0", "--reasoning", "off"]
    command += ["--port", str(LLAMA_PORT), "--threads", "1", "--ctx-size", "4096"]
    with (
        loopback_only(),
        (scratch / "llama.log").open("w") as log,
        subprocess.Popen(command, stdout=log, stderr=log) as server,
    ):
        client = openai.OpenAI(base_url=f"http://127.0.0.1:{LLAMA_PORT}/v1", api_key="unused")
        try:
            while server.poll() is None:
                with suppress(openai.APIError):
                    client.completions.create(model="trial", prompt="Hello", max_tokens=1)
                    break
                time.sleep(1)
            else:
                raise RuntimeError(f"llama-server has exited: {Path(log.name).read_text()[-1000:]}")
            yield client
        finally:
            server.terminate()


def measure_clients(options: argparse.Namespace, scratch: Path) -> None:
    count = options.requests or 16
    with serve_gateway(options.run, scratch) as client, ThreadPoolExecutor(AT_ONCE) as pool:
        for name, solve in (("openai", solve_with_openai), ("LangChain", solve_with_langchain)):
            solved = sum(pool.map(partial(score_request, partial(solve, client)), range(count)))
            print(f"{name}: completed {solved} of {count} requests", flush=True)


def compare_replies(
    name: str, client: openai.OpenAI, requests: list[dict[str, Any]], expected: list[Reply]
) -> None:
    """Print how many prompt lengths and first calls equal the gateway's."""
    pairs = [(ours, send_request(client, "trial", one)) for ours, one in zip(expected, requests, strict=True)]
    for index, (ours, theirs) in enumerate(pairs):
        if ours != theirs:
            print(f"  request {index}: gateway {ours}, {name} {theirs}")
    lengths = sum(ours.prompt_tokens == theirs.prompt_tokens for ours, theirs in pairs)
    calls = [ours.call == theirs.call for ours, theirs in pairs if ours.call]
    replies = [theirs.call is None for ours, theirs in pairs if not ours.call]
    print(
        f"{name}: equal to the gateway's are {lengths} of {len(pairs)} prompt lengths, "
        f"{sum(calls)} of {len(calls)} first calls, and {sum(replies)} of {len(replies)} decisions not to call",
        flush=True,
    )


def measure_exports(options: argparse.Namespace, scratch: Path) -> None:
    folder = scratch / "merged"
    run_command(options, "export", "--ollama", "--to", folder)
    for name, dtype in ((GGUF, "f16"), (LLAMA_GGUF, "f32")):
        command = [sys.executable, options.converter, folder, "--outfile", folder / name, "--outtype", dtype]
        subprocess.run(command, check=True)
    with serve_gateway(options.run, scratch) as client, ThreadPoolExecutor(AT_ONCE) as pool:
        expected = list(pool.map(partial(send_request, client, "symphony"), list_requests(options, None)))
    requests = list_requests(options, date.today())
    with (folder / GGUF_MODELFILE).open("a") as modelfile:
        modelfile.write("PARAMETER num_thread 1\n")
    with serve_ollama(options.ollama, folder / GGUF_MODELFILE, scratch):
        client = openai.OpenAI(base_url=f"http://{OLLAMA_ADDRESS}/v1", api_key="unused")
        compare_replies("Ollama", client, requests, expected)
    with serve_llama(options.llama_server, folder / LLAMA_GGUF, scratch) as client:
        compare_replies("llama.cpp", client, requests, expected)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    measurements = {"clients": measure_clients, "exports": measure_exports}
    parser.add_argument("measurement", choices=measurements)
    parser.add_argument("run", type=Path)
    parser.add_argument("--requests", type=int)
    parser.add_argument("--rows", type=Path)
    parser.add_argument("--converter", default="llama.cpp/convert_hf_to_gguf.py")
    parser.add_argument("--llama-server", default="llama-server")
    parser.add_argument("--ollama", default="ollama")
    options = parser.parse_args()
    require_namespace()
    with tempfile.TemporaryDirectory() as scratch:
        measurements[options.measurement](options, Path(scratch))


if __name__ == "__main__":
    main()
