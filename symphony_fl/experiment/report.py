"""The report: one self-contained HTML file of tables and plots, with the sections of the paper's section 6."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from matplotlib.figure import Figure

from symphony_fl import __version__
from symphony_fl.config.learning import EpisodicOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError
from symphony_fl.environment import APP_FOLDER
from symphony_fl.experiment import REPORT_FILES, figures, heatmaps
from symphony_fl.experiment.columns import Rows
from symphony_fl.experiment.paradigms import BY_NAME, Planned, total_samples
from symphony_fl.experiment.rows import Row, run_row
from symphony_fl.experiment.tables import all_tables
from symphony_fl.launch.machine import PACKAGES, machine
from symphony_fl.reports.drawing import styled, to_svg
from symphony_fl.reports.pages import render as render_page
from symphony_fl.reports.tables import Table
from symphony_fl.storage.folders import write_atomically, write_json

BEGIN = "<!-- paper tables: begin -->"
END = "<!-- paper tables: end -->"
IN_README = ("paradigms", "broadcast", "generalisation", "stability", "delay", "time")
"""The tables that are copied into a README. The report has all."""


@dataclass(frozen=True)
class Plot:
    """A plot of the report and its caption."""

    draw: Callable[[Rows], Figure]
    caption: str


PLOTS = {
    "accuracy_samples": Plot(
        figures.accuracy_over_samples,
        "Held-out accuracy while training. A line further left learns from fewer samples.",
    ),
    "reward": Plot(
        figures.reward_over_samples,
        "Reward trajectories: mean reward of each round's rollouts. Agents are rewarded only on the skills "
        "they train, so compare values within a paradigm and only trends between paradigms.",
    ),
    "accuracy_bytes": Plot(
        figures.accuracy_over_bytes,
        "Accuracy against bytes sent (log scale). Dashed lines mark paradigms that send nothing.",
    ),
    "time": Plot(
        figures.accuracy_over_time,
        "Accuracy against simulated time on four heterogeneous devices with 10 Mbit/s links. Synchronous "
        "rounds wait for the slowest device. Dashed: asynchronous, timed by the run's own clock with "
        "instant transfers.",
    ),
    "staleness": Plot(
        figures.drift_and_staleness,
        "Parameter drift (left) and staleness (right). Flat lines indicate stable training.",
    ),
    "difficulty": Plot(
        figures.accuracy_by_difficulty,
        "Task difficulty scaling. Questions to the right of the grey line are longer than any seen in training.",
    ),
    "affinity": Plot(
        heatmaps.affinity_maps,
        "Agent-task affinity after training. Blue is above the mean over agents; a pale map means that "
        "agents perform alike.",
    ),
    "similarity": Plot(
        figures.similarity_over_samples,
        "Left: intra-agent smoothness; positive values mean that successive updates are aligned. Right: "
        "alignment between different agents' updates.",
    ),
    "matrices": Plot(
        heatmaps.similarity_matrices,
        "Inter-agent cosine similarity of LoRA updates (first seed). Blue: the same direction; white: unrelated.",
    ),
    "seeds": Plot(figures.accuracy_by_seed, "Variance across seeds: the closer the marks, the more stable."),
    "traces": Plot(
        figures.agent_traces,
        "Agent-level traces: each agent's accuracy (solid) and reward (dotted).",
    ),
}


@dataclass(frozen=True)
class Written:
    """A written report: its page, all its files, its tables, and a sentence on their provenance."""

    page: Path
    files: list[Path]
    tables: Mapping[str, Table]
    source: str


def write(
    folder: Path,
    asked: Mapping[str, str],
    planned: Sequence[Planned],
    folder_of: Callable[[Planned], Path],
) -> Written:
    """Write report.html, tables.md and rows.json to `folder` from the planned runs, which must all have completed.

    `asked` describes the invocation, including its `command` and `ways` (runtimes). `folder_of` locates each run.
    """
    rows = [run_row(item, folder_of(item)) for item in planned]
    tables = all_tables(rows)
    page, text, data = (folder / name for name in REPORT_FILES)
    recipes = {item.paradigm: item.recipe for item in planned}
    on = machine(APP_FOLDER) | {"Symphony-FL": __version__}
    page.write_text(render(rows, recipes, asked, on), encoding="utf-8")
    text.write_text("\n\n".join(table.markdown() for table in tables.values()) + "\n", encoding="utf-8")
    write_json(data, {"asked": dict(asked), "rows": rows})
    return Written(page, [page, text, data], tables, _describe_provenance(asked, on))


def _describe_provenance(asked: Mapping[str, str], on: Mapping[str, str]) -> str:
    """Return a sentence with the report's command, runtime, commit, date, CPU and library versions."""
    versions = ", ".join(f"{name} {on[name]}" for name in ("Python", *PACKAGES))
    return (
        f"Generated by `{asked['command']}` (run {asked['ways']}) at commit {on['commit']}, {on['date']}, "
        f"on {on['processor']} ({versions})."
    )


def render(
    rows: Sequence[Row], recipes: Mapping[str, Recipe], asked: Mapping[str, str], on: Mapping[str, str]
) -> str:
    """Render the report's tables and plots as one HTML page, deterministically.

    `recipes` is keyed by paradigm. `asked` describes the invocation, and `on` the machine and library versions.
    """
    grouped = Rows(rows)
    plots = {name: _render_plot(grouped, name, plot) for name, plot in PLOTS.items()}
    first = next(iter(recipes.values()))
    values = {
        "asked": asked,
        "machine": on,
        "tables": all_tables(rows),
        "plots": plots,
        "captions": {name: plot.caption for name, plot in PLOTS.items()},
        "paradigms": [BY_NAME[name] for name in grouped.paradigms],
        "recipes": recipes,
        "agents": _describe_agents(first),
        "samples": total_samples(first),
        "seeds": sorted({row["seed"] for row in rows}),
    }
    return render_page("template.html", values, Path(__file__).parent)


def check_marks(readme: Path) -> None:
    """Check that a --readme file has both markers, so that a mistake shows before hours of runs.

    Raises
    ------
    RecipeError
        The file is unreadable, lacks a marker, or has them in the wrong order.
    """
    try:
        text = readme.expanduser().read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError) as error:
        raise RecipeError(f"--readme {readme}: cannot be read ({error})") from None
    if text.count(BEGIN) != 1 or text.count(END) != 1 or text.index(BEGIN) > text.index(END):
        raise RecipeError(
            f"--readme {readme}: must contain the lines {BEGIN} and {END}, once each, in this order"
        )


def into_readme(readme: Path, tables: Mapping[str, Table], source: str) -> None:
    """Replace the text between a README's markers with the main tables and their provenance.

    Raises RecipeError like `check_marks`.
    """
    check_marks(readme)
    text = readme.expanduser().read_text(encoding="utf-8")
    before = text[: text.index(BEGIN) + len(BEGIN)]
    after = text[text.index(END) :]
    between = "\n\n".join((source, *(tables[key].markdown() for key in IN_README)))
    file = readme.expanduser().resolve()
    mode = file.stat().st_mode
    write_atomically(file, f"{before}\n\n{between}\n\n{after}".encode())
    file.chmod(mode)


def _render_plot(rows: Rows, name: str, plot: Plot) -> str:
    """Draw `plot` from `rows` in the report's style, and return it as inline SVG."""
    return to_svg(styled(lambda: plot.draw(rows)), name, plot.caption)


def _describe_agents(recipe: Recipe) -> dict[str, str]:
    """Describe the agents' configuration (section 6.1) from one recipe."""
    model = recipe.model
    adapter = recipe.adapter
    learner = recipe.learner
    tasks = recipe.tasks
    beyond = [*tasks.unseen, *tasks.harder]
    return {
        "Model": f"{model.name}, {model.dtype}, quantization {model.quantization}, on {model.device}",
        "Adapter": f"{adapter.kind}, rank {adapter.rank}, alpha {adapter.alpha:g}, on {', '.join(adapter.targets)}",
        "Memory": f"{recipe.memory.capacity} episodes"
        if isinstance(recipe.memory, EpisodicOptions)
        else "off in this comparison",
        "Tasks": ", ".join(tasks.skills),
        "Held out": (
            f"{tasks.held_out} tasks per skill, never trained on; generalization tests: {', '.join(beyond) or 'none'}"
        ),
        "Optimization": f"GRPO, {learner.samples} completions per task, AdamW {learner.learning_rate:g}, "
        f"temperature {learner.temperature:g}",
    }
