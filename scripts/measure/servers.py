"""Measure self-play on seven published MCP servers, with throw-away data.

    python -m scripts.measure.servers prepare FOLDER
    python -m scripts.measure.servers calls FOLDER/git.json ... [--model MODEL]
    python -m scripts.measure.servers score FOLDER/time.json PREDICTIONS.jsonl ...

`prepare` writes the data, and a config for each server. Its command must be installed: that in `SETTINGS`, or else
`mcp-server-NAME`.
`calls` repeats the calls that training would teach, each on a new server. `score` reads the output of
`symphony predict` for a server's model-written rows in `server_requests/`, and compares effects.
"""

import argparse
import json
import random
import re
import sqlite3
import subprocess
from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import pandas

from scripts.measure.dialogues import read_lines
from symphony_fl.build.components import build_row_skill
from symphony_fl.build.learners import recipe_policy
from symphony_fl.data.values import parse_nested
from symphony_fl.sources.tools.results import is_error
from symphony_fl.sources.tools.skill import ToolSkill
from symphony_fl.sources.tools.trials import Trials
from symphony_fl.tools.short_calls import Call, format_call
from symphony_fl.tools.toolkit import load_toolkit
from symphony_fl.training.plan import TrainRequest, plan_training

ROUNDS = 3  # each with new values
CALLS = 3  # per tool and round
SECONDS = 30
SQLITE_ERROR = re.compile("(Database e|E)rror: ")  # that server does not set `isError`
SHOP = """
CREATE TABLE loaves (name TEXT, price REAL);
INSERT INTO loaves VALUES ('rye', 3), ('baguette', 2);
CREATE TABLE customers (name TEXT, city TEXT);
INSERT INTO customers VALUES ('Marta', 'Porto'), ('Jonas', 'Oslo');
CREATE TABLE orders (id INTEGER, loaf TEXT, quantity INTEGER);
INSERT INTO orders VALUES (1, 'rye', 4), (2, 'baguette', 10), (3, 'rye', 1);
"""
ENTITIES = [
    ("Marta", "person", "lives in Porto"),
    ("Jonas", "person", "plays chess"),
    ("Millstone", "bakery", "sells sourdough"),
]
SETTINGS: dict[str, dict[str, object]] = {
    "time": {"args": ["--local-timezone", "UTC"]},
    "git": {"args": ["--repository", "${EPISODE_DIR}"]},
    "sqlite": {"args": ["--db-path", "${EPISODE_DIR}/shop.db"]},
    "memory": {"env": {"MEMORY_FILE_PATH": "${EPISODE_DIR}/memory.jsonl"}},
    "filesystem": {"args": ["${EPISODE_DIR}"]},
    "calendar": {"command": "time-mcp"},
    "excel": {
        "command": "excel-mcp-server",
        "args": ["stdio", "--allow-dir", "${EPISODE_DIR}"],
        "tools": (
            "list_workbooks describe_workbook create_sheet rename_sheet copy_sheet delete_sheet read_range "
            "find_cells set_note"
        ).split(),
    },
}
STATE: dict[str, list[Call]] = {  # the calls that show a server's data
    "sqlite": [
        {"name": "read_query", "arguments": {"query": query}}
        for query in (
            "SELECT * FROM loaves, customers, orders",
            "SELECT m.name, c.name AS field FROM sqlite_master m, pragma_table_info(m.name) c",
        )
    ],
    "memory": [{"name": "read_graph", "arguments": {}}],
    "excel": [{"name": "describe_workbook", "arguments": {"path": "shop.xlsx"}}],
}


def prepare(folder: Path) -> None:
    """Write each server's data and config to a new folder."""
    for name, settings in SETTINGS.items():
        (folder / name).mkdir(parents=True)
        server = {"command": f"mcp-server-{name}", "disposable": True, **settings}
        if name not in ("time", "calendar"):
            server |= {"files": name, "cwd": "${EPISODE_DIR}", "fresh": True}
        (folder / f"{name}.json").write_text(json.dumps({"mcpServers": {name: server}}, indent=2))
    for name in ("git", "filesystem"):
        (folder / name / "notes").mkdir()
        (folder / name / "menu.txt").write_text("rye\nbaguette\n")
        (folder / name / "notes" / "ovens.md").write_text("Clean the ovens on Monday.\n")
    identity = ("config user.name test", "config user.email test@example.org")
    for words in ("init -q -b main", *identity, "add .", "commit -q -m Start", "branch prices"):
        subprocess.run(["git", *words.split()], cwd=folder / "git", check=True)
    (folder / "git" / "menu.txt").write_text("rye\nbaguette\nspelt\n")
    with closing(sqlite3.connect(folder / "sqlite" / "shop.db")) as database:
        database.executescript(SHOP)
        with pandas.ExcelWriter(folder / "excel" / "shop.xlsx") as workbook:
            for table in ("Loaves", "Customers", "Orders"):
                pandas.read_sql(f"SELECT * FROM {table}", database).to_excel(
                    workbook, sheet_name=table, index=False
                )
    graph: list[dict[str, object]] = [
        {"type": "entity", "name": name, "entityType": kind, "observations": [fact]}
        for name, kind, fact in ENTITIES
    ]
    graph.append({"type": "relation", "from": "Marta", "to": "Millstone", "relationType": "owns"})
    (folder / "memory" / "memory.jsonl").write_text("\n".join(map(json.dumps, graph)))


def run_calls(config: Path, calls: Sequence[Call]) -> list[str]:
    """Return the results of some calls on a server in its initial state."""
    trials = Trials(lambda: load_toolkit("", (str(config),)), SECONDS)
    return [trials.call(call["name"], call["arguments"]) for call in calls]


def has_failed(result: str) -> bool:
    return is_error(result) or bool(SQLITE_ERROR.match(result))


def check_calls(config: Path, model: str) -> None:
    """Print the taught calls that fail, their share, and the tools that have none."""
    request = TrainRequest([], model, rows={"tools": [str(config)]})
    recipe = plan_training(request, lambda line: None)
    skill = build_row_skill(recipe, recipe.tasks.rows[0])
    assert isinstance(skill, ToolSkill)
    writer = skill.load_writer(recipe_policy(recipe))
    tools = skill.select_own()
    names = list(tools)
    chains = []
    for seed in range(ROUNDS):
        planner = skill.build_composer(writer, tools, names, random.Random(seed)).planner
        chains += [plan.chain.calls for name in names * CALLS if (plan := planner.draw(name, names))]
    failures = 0
    for calls in chains:
        if failed := next(filter(has_failed, run_calls(config, calls)), ""):
            failures += 1
            print(f"  {'; '.join(map(format_call, calls))}: {failed!r:.120}")
    counts = Counter(calls[-1]["name"] for calls in chains)
    untaught = ", ".join(name for name in names if not counts[name]) or "none"
    print(
        f"{config.stem}: {len(chains) - failures} of {len(chains)} succeed; tools without a call: {untaught}"
    )


def observe_effect(config: Path, calls: Sequence[Call]) -> object:
    """Return what the calls report and change, without case and the names of columns or zones."""
    results = run_calls(config, [*calls, *STATE.get(config.stem, ())])
    match calls:
        case [{"name": "get_current_time"}]:
            return re.findall(r'[+-]\d\d:\d\d"', results[0])
        case [{"name": "current_time", "arguments": arguments}]:  # its result changes by the second
            return arguments.get("timezone", "")
        case [{"name": "set_note", "arguments": arguments}] if not has_failed(results[0]):
            return [str(arguments[name]).casefold() for name in ("sheet", "cell", "text")]
        case [{"name": "convert_time"}] if config.stem == "time":
            return re.findall(r'"datetime": "(.+)"', results[0])
        case [{"name": "append_insight", "arguments": arguments}]:  # no tool shows the memo
            return str(arguments).casefold().replace(".", "")
        case [{"name": "read_query" | "list_tables"}] if not has_failed(results[0]):
            return [list(row.values()) for row in parse_nested(results[0]) or ()]
    return [result.casefold() for result in results]


def score(config: Path, files: Sequence[Path]) -> None:
    """Print each file's wrong predictions, and its number of right ones."""
    for file in files:
        rows = read_lines(file)
        right = 0
        for row in rows:
            calls = row["calls"] or []
            wanted = [{"name": row["tool"], "arguments": row["arguments"]}]
            if calls and observe_effect(config, calls) == observe_effect(config, wanted):
                right += 1
            else:
                print(f"  {row['request']}: {'; '.join(map(format_call, calls)) or 'no call'}")
        print(f"{file}: {right} of {len(rows)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("command", choices=["prepare", "calls", "score"])
    parser.add_argument("paths", type=Path, nargs="+")
    parser.add_argument("--model", default="ibm-granite/granite-4.0-350m")
    arguments = parser.parse_args()
    first, *rest = paths = [path.absolute() for path in arguments.paths]
    if arguments.command == "prepare":
        prepare(first)
    elif arguments.command == "score":
        score(first, rest)
    else:
        for path in paths:
            check_calls(path, arguments.model)


if __name__ == "__main__":
    main()
