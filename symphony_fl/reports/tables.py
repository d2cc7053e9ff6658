"""Tables as text, Markdown or HTML; and two of them: the summary of a run and the comparison of several."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import compress
from pathlib import Path
from statistics import mean
from textwrap import indent
from typing import Any

from symphony_fl.errors import printable
from symphony_fl.metrics.baselines import describe_baselines
from symphony_fl.metrics.cohorts import describe_cohorts
from symphony_fl.metrics.privacy import describe_privacy
from symphony_fl.metrics.regressions import describe_regressions
from symphony_fl.metrics.statistics import estimate, worded
from symphony_fl.reports.fairness import describe_unequal_work, format_busiest
from symphony_fl.reports.pages import render
from symphony_fl.reports.pairing import (
    collect_by_seed,
    describe_intervals,
    format_accuracy_difference,
    format_loss,
)
from symphony_fl.storage.folders import sqlite_file, symphony_folder

COSTS = ("lowest agent", "kB sent", "kB received", "busiest kB", "s")
WIDEST = 40  # characters of a recipe's name in a heading


@dataclass(frozen=True)
class Table:
    """Rows of text cells under a head.

    Parameters
    ----------
    key : short name, unique in a page
    title : above the table; "" for none
    head, rows : cells
    note : explains the columns, below the table
    """

    key: str
    title: str
    head: tuple[str, ...]
    rows: tuple[tuple[str, ...], ...]
    note: str = ""

    def omit(self, *columns: str) -> Table:
        """Return the table without the columns that have these headings."""
        shown = [name not in columns for name in self.head]
        rows = tuple(tuple(compress(row, shown)) for row in self.rows)
        return replace(self, head=tuple(compress(self.head, shown)), rows=rows)

    def text(self) -> str:
        """Render for a terminal: aligned columns, indented by two spaces, without title and note."""
        from tabulate import tabulate

        rows = (self.head, *self.rows) if any(self.head) else self.rows
        lines = [
            [printable(cell, len(cell)) for cell in line] for line in rows
        ]  # a cell may hold a stranger's text
        return "\n" + indent(tabulate(lines, tablefmt="plain", disable_numparse=True), "  ")

    def markdown(self) -> str:
        """Render the title, table and note as GitHub Markdown."""
        lines = [self.head, ("---",) * len(self.head), *self.rows]
        table = ("| " + " | ".join(cell.replace("|", "\\|") for cell in line) + " |" for line in lines)
        parts = (f"**{self.title}**" if self.title else "", "\n".join(table), self.note)
        return "\n\n".join(filter(None, parts))

    def html(self) -> str:
        """Render as an HTML element; backticks become <code>."""
        return render("table.html", {"table": self})


_STOPS = {
    "plateau": "  (stopped on a validation plateau)",
    "time": "  (stopped at limits.minutes)",
    "divergence": "  (stopped, because training diverged)",
}
_PARTS = {
    "self-play": "{valid:.0%} of the proposals valid, {duplicate:.0%} of these duplicates; {distinct:,.0f} distinct "
    "tasks, mean difficulty {difficulty:.1f}  (last round)",
    "label check": "{accepted:.0%} of the proposals accepted  (last round)",
    "self-play gate": "self-play had {lowest_share:.0%} to 100% of its places, and {last_share:.0%} in the last round; "
    "the share halves when the validation score falls",
    "memory": "{episodes:,.0f} attempts at {tasks:,.0f} tasks per agent",
    "shared reward": "{mean:.2f}, mean over skills in the last round; weight {weight:g} ({use})",
    "exchange": (
        "{rule} over {topology}, {density:.1%} of the parameters as {codec}; {envelope_bytes:,.0f} bytes "
        "per envelope, {merged:.0f} merged  (last round)"
    ),
    "expertise": "{own:.3f} on an agent's own skills, {others:.3f} on other skills; diversity {diversity:.4f}",
}
"""The one-line summary format of each component of a run."""

_METRICS_ONLY = "metrics only; for models and completions, name the store in tracking.uri"


def summary_table(result: Mapping[str, Any]) -> str:
    """Format a run's result for a terminal."""
    return Table("summary", "", ("", ""), tuple(summary(result))).text()


def summary(result: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return a run's result.json as (label, value) lines: warnings, status, accuracy, traffic and locations."""
    return [
        *(("warning", line) for line in describe_regressions(result)),
        *(("warning", line) for line in result.get("member_warnings", ())),
        ("status", result["status"]),
        *_describe_accuracy(result),
        *describe_baselines(result),
        *_describe_held_out(result),
        *describe_cohorts(result),
        *describe_privacy(result),
        ("bytes sent", f"{result['bytes_sent_per_agent']:,.0f} per agent"),
        ("bytes received", f"{result['bytes_received_per_agent']:,.0f} per agent"),
        *((part, _PARTS[part].format(**metrics)) for part, metrics in result.get("parts", {}).items()),
        ("rejected", ", ".join(f"{name} {count}" for name, count in result["refused"].items()) or "none"),
        ("rounds", f"{result['rounds']}{_STOPS.get(result.get('stopped_by', ''), '')}"),
        *_describe_best(result),
        *_describe_autonomy(result),
        ("seconds", f"{result['seconds']:.0f}"),
        ("run", ways([result])),
        ("folder", result["folder"]),
        *([("plots", f"{result['folder']}/plots")] if Path(result["folder"], "plots").is_dir() else []),
        tracked_at(result),
        *([("tracked", _METRICS_ONLY)] if "mlflow_metrics_only" in result else []),
    ]


def _describe_accuracy(result: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return the summary lines on accuracy and held-out loss; none for a run without gold answers."""
    if not result.get("has_scores", True) and result["accuracy_after"] is None:
        cause = "all rows are protected" if result["rounds"] else "nothing was trained"
        return [("accuracy", f"not measured, since {cause}; use --test, or `symphony eval FILE`")]
    if not result.get("has_answers", True):
        return []
    is_member = "member" in result
    scope = (
        "this device's held-out rows" if is_member else f"all skills, mean of {_count_agents(result)} agents"
    )
    after = f"{_format_number(result['accuracy_after'], '.3f')}  ({scope})"
    fields = ", ".join(f"{name} {score:.3f}" for name, score in result.get("fields", {}).items())
    before = _format_number(result["accuracy_before"], ".3f")
    if remark := qualify_start(result):
        before += f"  ({remark})"
    return [
        ("accuracy before", before),
        ("accuracy after", after),
        *([("scored on", result["scope"])] if "scope" in result else []),
        *(
            [("held-out loss", f"{result['loss_after']:.3f} per answer token")]
            if "loss_after" in result
            else []
        ),
        *([("by field", fields)] if fields else []),
        *([] if is_member else [("lowest agent", _format_number(result["accuracy_min_agent"], ".3f"))]),
    ]


def _describe_best(result: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return the summary line that names the exported adapters, unless they are simply the last ones."""
    if agents := result.get("exported_rounds"):
        note = "it scored higher than the last one above, which `symphony export --last` gives"
        return [("exported", f"the initial adapter of agent {', '.join(agents)}  ({note})")]
    if not (rounds := result.get("best_rounds")):
        return []
    note = "training did not improve validation" if rounds == [0] else "evaluated above, and exported"
    return [("best adapter", f"round {', '.join(map(str, rounds))}  ({note})")]


def _describe_autonomy(result: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return the summary lines on how an autonomous run ended and whether its agents agree; none for other runs."""
    if "ended_by" not in result:
        return []
    identical = "identical on the finished agents"
    if "cohorts" in result:
        identical += " of each cohort"
    lines = [
        ("ended by", result["ended_by"]),
        (
            "shared state",
            identical if result["states_agree"] else "differs between agents",
        ),
        (
            "rounds trained",
            ", ".join(
                f"member {index}: {rounds['trained']}"
                for index, rounds in result.get("member_rounds", {}).items()
            ),
        ),
        ("missing agents", ", ".join(map(str, result["missing_agents"]))),
        (
            "dropped reports",
            ", ".join(f"agent {agent}: {n}" for agent, n in result["dropped_reports"].items()),
        ),
    ]
    return [line for line in lines if line[1]]


def _describe_held_out(result: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return the summary lines on held-out data that apply: its origin, reward, completion statistics and size."""
    lines = []
    if samples := result.get("sample_skills"):
        lines.append(("evaluated on", f"model-written samples, not the published data: {', '.join(samples)}"))
    for key, name in (("reward", "held-out reward"), ("earlier", "earlier task")):
        if f"{key}_after" in result:
            before, after = (_format_number(result[f"{key}_{time}"], ".3f") for time in ("before", "after"))
            lines.append((name, f"{before} before, {after} after"))
    if "kl" in result:
        lines.append(("KL divergence", f"{result['kl']:.3f} nats per sampled token  (last round)"))
    if "reward_after" in result and {"length", "distinct"} <= set(result.get("completions", ())):
        lines.append(
            ("completions", "{length:.1f} tokens, {distinct:.0%} distinct".format(**result["completions"]))
        )
    if counts := [sum(skills.values()) for skills in result.get("held_out", {}).values()]:
        span = " to ".join(f"{count:,}" for count in sorted({min(counts), max(counts)}))
        lines.append(("held-out rows", f"{span} per agent"))
    return lines


def tracked_at(result: Mapping[str, Any]) -> tuple[str, str]:
    """Return the tracking store's name, and the URL or command that shows the run.

    `result` is a run's result.json; its `mlflow_uri` names the store, also for TensorBoard and W&B.
    """
    uri = str(result["mlflow_uri"])
    link = result.get("mlflow_link", "")
    kind, _, folder = uri.partition(":")
    if kind == "tensorboard":
        return "TensorBoard", f"tensorboard --logdir {folder}"
    if kind == "wandb":
        return "W&B", f"wandb sync {folder}/wandb/offline-run-*"
    if uri.startswith("http"):
        return "MLflow", f"{uri.rstrip('/')}/{link}"
    where = "" if sqlite_file(uri) == symphony_folder() / "mlflow.db" else f" --uri {uri}"
    return "MLflow", f"symphony dashboard{where}, then http://127.0.0.1:5000/{link}"


def comparison_table(runs: Sequence[Mapping[str, Any]]) -> str:
    """Format `comparison` for a terminal."""
    table = comparison(runs)
    return "\n\n  ".join((table.text(), *filter(None, (table.note,))))


def comparison(runs: Sequence[Mapping[str, Any]]) -> Table:
    """Build a table with one row per recipe: means and intervals over its completed seeds.

    Accuracy differences are relative to the first recipe with a completed run.
    """
    names = list(dict.fromkeys(item["recipe"] for item in runs))
    done = {
        name: [run for run in runs if run["recipe"] == name and run["status"] == "completed"]
        for name in names
    }
    first = next((name for name in names if done[name]), None)
    several = sum(map(bool, done.values())) > 1
    short = first if first and len(first) <= WIDEST else "the first"
    head = ("recipe", "runs", "before", "after", *([f"vs. {short}"] if several else []))
    has_loss = any(run.get("loss_after") is not None for run in runs)
    if has_loss:
        head += ("held-out loss",)
    lines = []
    for name in names:
        cells = (name, _format_counts(run for run in runs if run["recipe"] == name))
        if not done[name]:
            lines.append((*cells, *["-"] * (len(head) + len(COSTS) - len(cells))))
            continue
        reference = [] if name == first or first is None else done[first]
        lines.append(
            (
                *cells,
                worded(estimate(_list_values(done[name], "accuracy_before")), ".3f"),
                worded(estimate(collect_by_seed(done[name], "accuracy_after").values()), ".3f"),
                *([format_accuracy_difference(done[name], reference)] if several else []),
                *([format_loss(done[name], reference)] if has_loss else []),
                _format_number(min(_list_values(done[name], "accuracy_min_agent"), default=None), ".3f"),
                f"{mean(item['bytes_sent_per_agent'] for item in done[name]) / 1000:,.1f}",
                f"{mean(item['bytes_received_per_agent'] for item in done[name]) / 1000:,.1f}",
                format_busiest(done[name]),
                f"{mean(item['seconds'] for item in done[name]):.0f}",
            )
        )
    note = " ".join([_build_note(done), *describe_unequal_work(done)])
    return Table("comparison", "", (*head, *COSTS), tuple(lines), note)


def _format_counts(runs: Iterable[Mapping[str, Any]]) -> str:
    """Format the number of completed runs and the status of the others: `3 (1 killed)`."""
    counts = Counter(str(run["status"]) for run in runs)
    done = counts.pop("completed", 0)
    others = ", ".join(f"{count} {status}" for status, count in sorted(counts.items()))
    return f"{done} ({others})" if others else str(done)


def _list_values(runs: Iterable[Mapping[str, Any]], metric: str) -> list[float]:
    """Return a metric's non-null values. A run without an initial evaluation has no accuracy before."""
    return [run[metric] for run in runs if run[metric] is not None]


def _build_note(done: Mapping[str, Sequence[Mapping[str, Any]]]) -> str:
    """Return the table's note, which explains the values and the ± interval."""
    groups = [runs for runs in done.values() if runs]
    return f"Accuracy on held-out tasks, mean over agents; {describe_intervals(groups)}" if groups else ""


def ways(results: Iterable[Mapping[str, Any]]) -> str:
    """Describe the runtime of the results, "through Flower" or "in-process", with counts if both occur.

    A result that names no runtime ran through Flower.
    """
    counts = Counter(str(result.get("runtime", "flower")) for result in results)
    words = {"flower": "through Flower", "in-process": "in-process", "peers": "with peers"}
    if len(counts) == 1:
        return words[next(iter(counts))]
    return ", ".join(f"{count} {words[name]}" for name, count in sorted(counts.items()))


def _count_agents(result: Mapping[str, Any]) -> int:
    """Count the evaluated agents, which is one in a centralized run."""
    return len(result.get("adapter_digests") or ()) or int(result["agents"])


def _format_number(value: float | None, form: str) -> str:
    """Format `value` with the format spec `form`, or return "-" for None."""
    return "-" if value is None else format(value, form)


def qualify_start(result: Mapping[str, Any]) -> str:
    """Return the remarks on the score before training; empty without any."""
    remarks = [_qualify_format(result)]
    if "sample_before" in result:
        remarks.insert(0, f"on a sample of {result['sample_before']:.0f} rows")
    return "; ".join(filter(None, remarks))


def _qualify_format(result: Mapping[str, Any]) -> str:
    """Return a remark where the score before training may only reflect the answers' format; otherwise empty."""
    if "likeliest_before" in result:
        return (
            f"{result['likeliest_before']:.2f} by the likeliest label, on {result['likeliest_rows']:.0f} rows"
        )
    if share := round(result.get("truncated_before", 0.0), 2):
        return f"{share:.0%} of the answers were cut off at the token limit"
    return ""
