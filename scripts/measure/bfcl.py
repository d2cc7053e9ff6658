"""Score a run on the Berkeley Function Calling Leaderboard's requests with one tool (Patil et al., Apache 2.0).

    python -m scripts.measure.bfcl ask RUN BFCL_v4_live_simple.json [--no-constrain] > ARM.jsonl
    python -m scripts.measure.bfcl score ARM.jsonl [CONTROL.jsonl ...]

Each request has its own tool, so `ask` sends it to the gateway, in a network namespace that needs root on Linux. The
answers are in `possible_answer/` beside the file. As on the leaderboard, a text may differ in case, spaces and
punctuation. Unlike there, 2 equals 2.0.
"""

import argparse
import json
import re
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import openai

from scripts.measure.dialogues import read_lines
from scripts.measure.paired import compute_margin
from scripts.measure.tool_serving import serve_gateway
from tests.support.namespaces import require_namespace

MAX_TOKENS = 256
TYPES = {"dict": "object", "float": "number", "tuple": "array", "any": "string"}


def convert_types(schema: Any) -> Any:
    """Return a schema with the types of JSON Schema instead of Python's."""
    if not isinstance(schema, dict):
        return schema
    return {
        key: TYPES.get(value, value) if key == "type" and isinstance(value, str) else convert_types(value)
        for key, value in schema.items()
    }


def matches(given: Any, wanted: Any) -> bool:
    """Return whether a value is the wanted one. An object lists each key's values, with "" if it may be left out."""
    if isinstance(wanted, dict):
        return (
            isinstance(given, dict)
            and given.keys() <= wanted.keys()
            and all(
                any(
                    matches(given.get(key, ""), one)
                    for one in (values if isinstance(values, list) else [values])
                )
                for key, values in wanted.items()
            )
        )
    if isinstance(wanted, list):
        return (
            isinstance(given, list)
            and len(given) == len(wanted)
            and all(map(matches, given, wanted, strict=True))
        )
    if isinstance(given, str) and isinstance(wanted, str):
        given, wanted = (re.sub(r"[ ,./\-_*^]", "", one).lower().replace("'", '"') for one in (given, wanted))
    return bool(given == wanted and isinstance(given, bool) == isinstance(wanted, bool))


def ask_row(client: openai.OpenAI, row: Mapping[str, Any], wanted: Any, *, constrain: bool) -> dict[str, Any]:
    """Return a request's calls, its reply, and whether the one call is right."""
    (function,) = row["function"]
    function = convert_types(function) | {"name": function["name"].replace(".", "_")}
    message = (
        client.chat.completions.create(
            model="symphony",
            messages=row["question"][0],
            tools=[{"type": "function", "function": function}],
            temperature=0,
            max_tokens=MAX_TOKENS,
            extra_body={"constrain": constrain},
        )
        .choices[0]
        .message
    )
    calls = [json.loads(call.function.arguments) for call in message.tool_calls or ()]
    is_right = len(calls) == 1 and matches(calls[0], wanted)
    return {"id": row["id"], "right": is_right, "calls": calls, "reply": message.content}


def ask(run: Path, file: Path, rows: slice, *, constrain: bool) -> None:
    """Print a line for each request."""
    answers = read_lines(file.parent / "possible_answer" / file.name)
    require_namespace()
    with tempfile.TemporaryDirectory() as scratch, serve_gateway(run, Path(scratch)) as client:
        for row, answer in list(zip(read_lines(file), answers, strict=True))[rows]:
            (wanted,) = answer["ground_truth"][0].values()
            print(json.dumps(ask_row(client, row, wanted, constrain=constrain)), flush=True)


def score(files: Sequence[Path]) -> None:
    """Print each file's score with its 95% interval over tools, and its difference to the first file."""
    first = None
    for file in files:
        rows = read_lines(file)
        marks = np.array([row["right"] for row in rows], dtype=float)
        first = marks if first is None else first
        tools = [row["id"].split("-")[1] if "-" in row["id"] else row["id"] for row in rows]
        print(
            f"{file.stem}: {marks.mean():.3f} ± {compute_margin(marks, tools):.3f} of {len(rows)}, "
            f"{sum(not row['calls'] for row in rows)} without a call; "
            f"difference {(marks - first).mean():+.3f} ± {compute_margin(marks - first, tools):.3f}"
        )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("command", choices=("ask", "score"))
    parser.add_argument("paths", type=Path, nargs="+")
    parser.add_argument("--every", type=int, default=1, help="ask only every nth row")
    parser.add_argument("--constrain", action=argparse.BooleanOptionalAction, default=True)
    options = parser.parse_args()
    if options.command == "ask":
        run, file = options.paths
        ask(run, file, slice(None, None, options.every), constrain=options.constrain)
    else:
        score(options.paths)


if __name__ == "__main__":
    main()
