"""Time `train`, `predict`, `chat`, `sf.load` and the gateway, on a usual input and a much larger one.

    python -m scripts.measure.interfaces DATA WORK [CASE...]

DATA is the scorecard's folder of datasets; Spider also needs `train.jsonl` and its databases. Each case trains one
round twice, first with empty caches, and then answers requests with that run. All times are on the clock, so pin the
command to an idle core. The models must be in the Hugging Face cache. It needs root on Linux, for a network namespace.
"""

import argparse
import json
import os
import random
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from tempfile import mkdtemp
from typing import Any, NamedTuple

import openai

from scripts.measure.commands import start_chat, start_server
from scripts.measure.dialogues import read_functions, read_lines
from scripts.scorecard.by_turn import prepare_catalogue, prepare_dialogues
from scripts.scorecard.jobs import GRANITE, MODEL
from scripts.scorecard.records import write_rows
from symphony_fl.data.tables import read_table
from tests.support.namespaces import loopback_only, require_namespace

REQUESTS = 20  # after the first
HELD_OUT = 16  # tasks, so that the two evaluations do not hide the rest of a short run
PORT = 8470
SYMPHONY = str(Path(sys.executable).with_name("symphony"))
LOAD = "import symphony_fl as sf\nmodel = sf.load()\nwhile True: print(model(input('> ')).answer)"

Ask = Callable[[str], object]


class Case(NamedTuple):
    """The arguments of `symphony train`, requests, and the further fields of a request to the gateway."""

    arguments: list[object]
    requests: list[str]
    fields: dict[str, Any]


def prepare_tools(prepare: Callable[[Path, Path], dict[str, Any]], data: Path, work: Path) -> Case:
    file = prepare(data / "dialogues", work)["tools"]
    requests = [row["messages"][0]["content"] for row in read_lines(data / "dialogues/report/rows.jsonl")]
    tools = [{"type": "function", "function": one} for one in read_functions(file)]
    return Case(["--tools", file, "--model", GRANITE], requests, {"tools": tools})


def prepare_labels(count: int, data: Path, work: Path) -> Case:
    rows, test = (list(read_table(str(data / f"banking77/{name}.csv"))) for name in ("train", "test"))
    labels = random.Random(0).sample(sorted({row["category"] for row in rows}), count)
    file = write_rows([row for row in rows if row["category"] in labels], work / "rows.jsonl")
    requests = [row["text"].strip() for row in test if row["category"] in labels]
    return Case([file, "--model", MODEL], requests, {})


def prepare_database(name: str, data: Path, work: Path) -> Case:
    rows = read_lines(data / "spider/train.jsonl")
    requests = [row["question"] for row in rows if Path(row["database"]).stem == name]
    return Case([data / f"spider/databases/{name}.sqlite", "--model", MODEL], requests, {})


CASES = {
    "12-tools": partial(prepare_tools, prepare_dialogues),
    "150-tools": partial(prepare_tools, prepare_catalogue),
    "8-labels": partial(prepare_labels, 8),
    "77-labels": partial(prepare_labels, 77),
    "small-database": partial(prepare_database, "apartment_rentals"),
    "large-database": partial(prepare_database, "sakila_1"),
}


def time_command(*words: object) -> float:
    """Return the seconds of a `symphony` command."""
    start = time.monotonic()
    with loopback_only():
        subprocess.run([SYMPHONY, *map(str, words)], stdin=subprocess.DEVNULL, stdout=sys.stderr, check=True)
    return time.monotonic() - start


def time_predict(requests: list[str], work: Path) -> tuple[float, float]:
    """Return the seconds for a file of one row, and for each further row."""
    seconds = []
    for count in (1, len(requests)):
        (file := work / f"{count}.json").write_text(json.dumps(requests[:count]), encoding="utf-8")
        seconds.append(time_command("predict", file, "--to", file.with_suffix(".jsonl")))
    return seconds[0], (seconds[1] - seconds[0]) / (len(requests) - 1)


def time_requests(interface: AbstractContextManager[Ask], requests: list[str]) -> tuple[float, float]:
    """Return the seconds from an interface's start to its first answer, and the mean of the further ones."""
    times = [time.monotonic()]
    with interface as ask:
        for request in requests:
            answer = ask(request)
            times.append(time.monotonic())
            print(f"{times[-1] - times[-2]:.2f} s: {answer!r}", file=sys.stderr, flush=True)
    return times[1] - times[0], (times[-1] - times[1]) / (len(requests) - 1)


@contextmanager
def open_terminal(*command: str) -> Iterator[Ask]:
    with start_chat(command) as (_, ask):
        yield ask


@contextmanager
def open_gateway(token: str, fields: dict[str, Any]) -> Iterator[Ask]:
    client = openai.OpenAI(base_url=f"http://127.0.0.1:{PORT}/v1", api_key=token, max_retries=0)

    def ask(request: str) -> object:
        messages = [{"role": "user", "content": request}]
        (choice,) = client.chat.completions.create(model="symphony", messages=messages, **fields).choices
        return choice.message.tool_calls or choice.message.content

    with start_server([SYMPHONY, "gateway", "--port", str(PORT)], PORT):
        yield ask


def measure_case(name: str, data: Path, work: Path) -> Iterator[tuple[float, float]]:
    """Yield the cold and the warm seconds of each interface."""
    os.environ |= {"SYMPHONY_HOME": str(work / "home"), "HF_HUB_OFFLINE": "1"}
    case = CASES[name](data, work)
    requests = random.Random(0).sample(sorted(set(case.requests)), 1 + REQUESTS)
    train = partial(time_command, "train", *case.arguments, "--rounds", 1, f"tasks.held_out={HELD_OUT}")
    yield train(), train()
    yield time_predict(requests, work)
    yield time_requests(open_terminal(SYMPHONY, "chat"), requests)
    yield time_requests(open_terminal(sys.executable, "-c", LOAD), requests)
    token = subprocess.check_output([SYMPHONY, "token"], text=True).strip()
    yield time_requests(open_gateway(token, case.fields), requests)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path)
    parser.add_argument("work", type=Path)
    parser.add_argument("cases", nargs="*", choices=CASES)
    options = parser.parse_args()
    require_namespace()
    print("| Input | `train` | `predict` | `chat` | `sf.load` | Gateway |\n|---|---|---|---|---|---|")
    for name in options.cases or CASES:
        work = Path(mkdtemp(prefix=f"{name}-", dir=options.work)).resolve()
        times = measure_case(name, options.data.resolve(), work)
        print(f"| {name} | {' | '.join(f'{cold:.0f}, {warm:.2f}' for cold, warm in times)} |", flush=True)


if __name__ == "__main__":
    main()
