"""Score tool calls in people's dialogues, and fit the decision to call.

    python -m scripts.measure.dialogues score PREDICTIONS.jsonl [CONTROL.jsonl ...]
    python -m scripts.measure.dialogues plot 0.jsonl 62.jsonl ... > starter_size.png
    python -m scripts.measure.dialogues fit ROWS.jsonl --run RUN [--tools tools.json]

A row has `messages`, `today`, its `dialogue`, and a `kind`. If that is `complete`, the right answer is the call of
`tool` with `arguments`, or with the spellings in `also`; otherwise any call is wrong. `score` reads the output of
`symphony predict` for such rows, on a run whose tools are schemas. `plot` draws the scores of such files, each
named by its starter's number of dialogues. `fit` prints the constants of `tools/decision.py`.
"""

import argparse
import json
import re
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import torch
from matplotlib.figure import Figure

import symphony_fl as sf
from scripts.measure.paired import compute_margin
from symphony_fl.tools import decision, turn_writer

KINDS = ("complete", "incomplete", "other")
PENALTY = 0.1  # on the squared weights

Row = Mapping[str, Any]


def simplify(value: object) -> str:
    """Return a value without case, punctuation, a leading article or a currency."""
    words = " ".join(re.findall(r"\w+", str(value).lower()))
    return re.sub(r"^the | (dollars|bucks)$", "", words)


def is_right(row: Row, calls: Sequence[Row], schemas: Mapping[str, Row]) -> bool:
    """Return whether the first call is the row's, apart from stated defaults, or there rightly is none."""
    if row["kind"] != "complete" or not calls:
        return row["kind"] != "complete" and not calls
    if calls[0]["name"] != row["tool"]:
        return False
    defaults = {
        name: simplify(one.get("default")) for name, one in schemas[row["tool"]]["properties"].items()
    }
    given, wanted = (
        {
            name: simplify(value)
            for name, value in values.items()
            if simplify(value) not in ("", defaults.get(name))
        }
        for values in (calls[0]["arguments"], row["arguments"])
    )
    others = row.get("also") or {}
    return given.keys() == wanted.keys() and all(
        value in (wanted[name], simplify(others.get(name, wanted[name]))) for name, value in given.items()
    )


def read_lines(file: Path) -> list[Row]:
    return list(map(json.loads, file.read_text().splitlines()))


def read_functions(file: Path) -> list[Row]:
    """Return the definitions in a file of tools in OpenAI's form."""
    return [tool["function"] for tool in json.loads(file.read_bytes())]


def read_schemas(file: Path) -> dict[str, Row]:
    """Return the parameters of each tool in such a file, by its name."""
    return {function["name"]: function["parameters"] for function in read_functions(file)}


def mark_rows(rows: Sequence[Row], schemas: Mapping[str, Row]) -> tuple[np.ndarray, list[str]]:
    """Return 1 or 0 for each prediction, and its dialogue."""
    marks = np.array([is_right(row, row["calls"] or [], schemas) for row in rows], dtype=float)
    return marks, [row["dialogue"] for row in rows]


def plot(files: Sequence[Path], schemas: Mapping[str, Row]) -> None:
    """Write a PNG of each file's score and its 95% interval to the standard output."""
    results = [mark_rows(read_lines(file), schemas) for file in files]
    sizes = [int(file.stem) for file in files]
    figure = Figure(figsize=(6, 3), layout="constrained")
    axes = figure.subplots()
    margins = [compute_margin(*result) for result in results]
    axes.errorbar(sizes, [marks.mean() for marks, _ in results], margins, marker="o", capsize=3)
    axes.set_xscale("symlog", linthresh=sizes[1], linscale=0.5)
    axes.set_xticks(sizes, [f"{size:,}" for size in sizes])
    axes.set(xlabel="Dialogues that the starter has learned", ylabel="Right turns")
    figure.savefig(sys.stdout.buffer, format="png", dpi=110)


def score(files: Sequence[Path], schemas: Mapping[str, Row]) -> None:
    """Print each file's score with its 95% interval over dialogues, and its difference to the first file."""
    first = None
    for file in files:
        rows = read_lines(file)
        marks, clusters = mark_rows(rows, schemas)
        first = marks if first is None else first
        kinds = np.array([row["kind"] for row in rows])
        counts = ", ".join(f"{kind} {marks[kinds == kind].sum():.0f}/{sum(kinds == kind)}" for kind in KINDS)
        stated = np.mean([row["confidence"] or 0 for row in rows])
        decided = np.mean([bool(row["calls"]) == (row["kind"] == "complete") for row in rows])
        print(
            f"{file.stem}: {marks.mean():.3f} ± {compute_margin(marks, clusters):.3f}; {counts}; difference "
            f"{(marks - first).mean():+.3f} ± {compute_margin(marks - first, clusters):.3f}; "
            f"confidence {stated:.3f}, right decisions {decided:.3f}"
        )


def fit(file: Path, run: Path, schemas: Mapping[str, Row]) -> None:
    """Answer the rows with every complete call, print the wrong answers, and fit the logistic model."""
    rows = read_lines(file)
    model = sf.load(run)
    features = []
    for row in rows:
        with (
            mock.patch.object(decision, "BIAS", 100.0),
            mock.patch.object(turn_writer, "estimate_call", wraps=decision.estimate_call) as estimate,
        ):
            prediction = model({"messages": row["messages"], "today": row["today"]})
        (findings,) = estimate.call_args.args
        features.append([*findings, 1])
        mark = "right" if is_right(row, prediction.calls, schemas) else "wrong"
        print(
            json.dumps([mark, row["kind"], findings, row["messages"][-1]["content"], prediction.answer]),
            flush=True,
        )
    inputs = torch.tensor(features, dtype=torch.float64)
    targets = torch.tensor([row["kind"] == "complete" for row in rows], dtype=torch.float64)
    weights = torch.zeros(inputs.shape[1], dtype=torch.float64, requires_grad=True)
    optimizer = torch.optim.LBFGS([weights], max_iter=200, line_search_fn="strong_wolfe")

    def compute_loss() -> torch.Tensor:
        optimizer.zero_grad()
        loss = torch.nn.functional.binary_cross_entropy_with_logits(
            inputs @ weights, targets, reduction="sum"
        )
        loss = loss + PENALTY * weights[:-1].square().sum()
        loss.backward()
        return loss

    optimizer.step(compute_loss)
    *others, bias = (round(one, 2) for one in weights.tolist())
    print(f"WEIGHTS = {tuple(others)}\nBIAS = {bias}")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("command", choices=("score", "plot", "fit"))
    parser.add_argument("files", type=Path, nargs="+")
    parser.add_argument("--tools", type=Path, default="tools.json", help="the schemas, in OpenAI's form")
    parser.add_argument("--run", type=Path)
    options = parser.parse_args()
    schemas = read_schemas(options.tools)
    if options.command == "fit":
        fit(options.files[0], options.run, schemas)
    else:
        (score if options.command == "score" else plot)(options.files, schemas)


if __name__ == "__main__":
    main()
