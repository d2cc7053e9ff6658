"""Measure the CPU time of a warm request with tools, in any OpenAI-compatible server or in `symphony chat`.

    python -m scripts.measure.tool_speed server ROWS.jsonl --tools tools.json --key TOKEN -- symphony gateway
    python -m scripts.measure.tool_speed server ROWS.jsonl --tools tools.json --port 8080 -- llama-server ...
    python -m scripts.measure.tool_speed chat ROWS.jsonl -- symphony chat

The rows are those of `dialogues.py`. A server gets them one at a time. `chat` gets the last message of each as its next
line. The time is that of the command and its children, after two requests. Set the command's threads yourself. It runs
in a network namespace with only loopback, which needs root on Linux.
"""

import argparse
import json
import random
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import numpy as np
import openai
import psutil

from scripts.measure.commands import start_chat, start_server
from scripts.measure.dialogues import is_right, read_lines
from scripts.measure.paired import compute_margin
from tests.support.namespaces import require_namespace

WARM_UP = 2  # requests
MAX_TOKENS = 128

Row = Mapping[str, Any]
Ask = Callable[[Row], str]


@contextmanager
def open_server(options: argparse.Namespace) -> Iterator[tuple[psutil.Popen, Ask]]:
    """Yield the server, and a function that returns whether its answer to a row is right, with the answer."""
    tools = json.loads(options.tools.read_text())
    schemas = {tool["function"]["name"]: tool["function"]["parameters"] for tool in tools}
    client = openai.OpenAI(base_url=f"http://127.0.0.1:{options.port}/v1", api_key=options.key, max_retries=8)

    def ask(row: Row) -> str:
        messages = [{"role": "system", "content": f"Today is {row['today']}."}, *row["messages"]]
        (choice,) = client.chat.completions.create(
            model=options.model, messages=messages, tools=tools, temperature=0, max_tokens=MAX_TOKENS
        ).choices
        calls = []
        with suppress(json.JSONDecodeError):
            for call in choice.message.tool_calls or ():
                calls.append({"name": call.function.name, "arguments": json.loads(call.function.arguments)})
        return f"{'right' if is_right(row, calls, schemas) else 'wrong'} {calls or choice.message.content!r}"

    with start_server(options.command, options.port) as process:
        yield process, ask


@contextmanager
def open_chat(options: argparse.Namespace) -> Iterator[tuple[psutil.Popen, Ask]]:
    """Yield the command in a terminal, and a function that returns its answer to a row's last message."""
    with start_chat(options.command) as (process, ask):
        yield process, lambda row: repr(ask(row["messages"][-1]["content"]))


def count_seconds(process: psutil.Process) -> float:
    """Return the CPU time of a process and its children."""
    return sum(sum(one.cpu_times()[:4]) for one in (process, *process.children(recursive=True)))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    interfaces = {"server": open_server, "chat": open_chat}
    parser.add_argument("interface", choices=interfaces)
    parser.add_argument("rows", type=Path)
    parser.add_argument("command", nargs="+")
    parser.add_argument("--tools", type=Path, default="tools.json")
    parser.add_argument("--requests", type=int, default=40)
    parser.add_argument("--port", type=int, default=8470)
    parser.add_argument("--key", default="unused")
    parser.add_argument("--model", default="symphony")
    options = parser.parse_args()
    require_namespace()
    rows = random.Random(0).sample(read_lines(options.rows), WARM_UP + options.requests)
    start = time.monotonic()
    readings = []
    right = 0
    with interfaces[options.interface](options) as (process, ask):
        for index, row in enumerate(rows):
            answer = ask(row)
            readings.append((count_seconds(process), time.monotonic() - start))
            right += index >= WARM_UP and answer.startswith("right")
            print(f"{readings[-1][0]:.2f} {answer}", file=sys.stderr, flush=True)
    cpu, wall = np.diff(readings[WARM_UP - 1 :], axis=0).T
    margin = compute_margin(cpu)
    print(
        f"first answer after {readings[0][1]:.1f} s; a warm request takes {cpu.mean():.2f} ± {margin:.2f} CPU s "
        f"(median {np.median(cpu):.2f}) and {wall.mean():.2f} s"
        + (f"; {right} of {len(cpu)} right" if options.interface == "server" else "")
    )


if __name__ == "__main__":
    main()
