"""The files of the jobs that have only tools and test requests."""

from __future__ import annotations

import csv
import json
import random
import sys
from pathlib import Path
from typing import Any

from scripts.assistant_server import find_id
from scripts.convert_assistant import SLOTS, TEST_ROWS, read_requests
from scripts.measure import ROOT
from scripts.scorecard.records import write_rows

HOME_PROMPT = (ROOT / "examples/home/system.txt").read_text(encoding="utf-8").strip()
APPS_PROMPT = (
    "Never guess an id. First call the find tool with the name, then the action with the id that it returns."
)
UNRELATED_ROWS = 40  # from each of two datasets
LISTED_NAMES = 300  # per app
ON_THE_APPS = "self-play on the apps instead"
CONTROLS = {
    ON_THE_APPS: ("rounds=0",),
    "GRPO": ("learner.prompts=4",),
    "trained writer": ("selfplay.weight=1",),
    "four members": ("agents=4",),
    "four members, cores": ("agents=4", "adapter.kind=cores"),
    "four members, one component": ("agents=4", "learner.one_component=true"),
    "four members, GRPO and the shared reward": ("agents=4", "learner.prompts=4"),
    "four members, GRPO and the local reward": ("agents=4", "learner.prompts=4", "reward=local"),
    "isolated": ("agents=4", "strategy=isolated"),
}
_CHAINS = {  # by app: the search, its parameter, and the action
    "music": ("find_artist", "name", "play"),
    "weather": ("find_place", "name", "get_forecast"),
    "books": ("find_book", "title", "rate"),
    "cinema": ("find_film", "title", "list_times"),
}


def prepare_home(data: Path, work: Path) -> dict[str, Any]:
    """Write people's requests for the example home, and unrelated ones from NQ-open and banking77."""
    rows = [
        {"request": row["request"], "calls": [{"name": row["tool"], "arguments": row["arguments"]}]}
        for name in ("requests", "more")
        for row in _read_lines(data / f"{name}.jsonl")
    ]
    questions = [row["question"] for row in _read_lines(min(data.with_name("nq-open").glob("*.jsonl")))]
    with open(data.with_name("banking77") / "test.csv", encoding="utf-8") as file:
        messages = [row["text"].strip() for row in csv.DictReader(file)]
    for texts in (questions, messages):
        rows += [{"request": text, "calls": []} for text in random.Random(0).sample(texts, UNRELATED_ROWS)]
    servers = json.loads((ROOT / "examples/home/mcp.json").read_bytes())["mcpServers"]
    servers["home"] |= {"command": sys.executable, "cwd": str(ROOT / "examples/home")}
    return _write_job(work, servers, rows)


def prepare_apps(data: Path, work: Path) -> dict[str, Any]:
    """Write the assistant's apps as servers, and its test requests. No catalogue lists a name of those."""
    servers = {}
    rows = []
    for app, (intent, _) in SLOTS.items():
        test = list(read_requests(data / intent / f"validate_{intent}.json", app))[:TEST_ROWS]
        tested = {find_id(row["name"]): row["name"] for row in test}
        names = dict.fromkeys(
            row["name"] for row in read_requests(data / intent / f"train_{intent}_full.json", app)
        )
        listed = [name for name in names if name.isprintable() and find_id(name) not in tested][:LISTED_NAMES]
        catalogue = work / f"{app}.json"
        catalogue.write_text(json.dumps({"names": [*listed, *tested.values()], "listed": listed}))
        search, _, action = _CHAINS[app]
        servers[app] = {
            "command": sys.executable,
            "args": ["-m", "scripts.assistant_server", app, str(catalogue)],
            "cwd": str(ROOT),
            "tools": [search, action, "join_waitlist"] if app == "cinema" else [search, action],
            "read_only": [f"list_{app}"],
            "disposable": True,
        }
        rows += [{"request": row["prompt"], "calls": _list_calls(app, row)} for row in test]
    return _write_job(work, servers, rows)


def _list_calls(app: str, row: dict[str, Any]) -> list[dict[str, Any]]:
    search, parameter, action = _CHAINS[app]
    record = find_id(row["name"])
    if app == "cinema" and record % 2:
        action = "join_waitlist"
    return [
        {"name": search, "arguments": {parameter: row["name"]}},
        {"name": action, "arguments": {"id": record, "stars": row["stars"]}},
    ]


def _read_lines(path: Path) -> list[dict[str, Any]]:
    return list(map(json.loads, path.read_text(encoding="utf-8").splitlines()))


def _write_job(work: Path, servers: dict[str, Any], rows: list[dict[str, Any]]) -> dict[str, Any]:
    tools = work / "mcp.json"
    tools.write_text(json.dumps({"mcpServers": servers}))
    return {"tools": tools, "test": write_rows(rows, work / "test.jsonl")}
