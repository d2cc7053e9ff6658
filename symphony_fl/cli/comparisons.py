"""Commands that run several recipes with several seeds: `compare` and `frontier`."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from symphony_fl.cli.arguments import (
    InProcess,
    PageFile,
    ResultFile,
    StoreExperiment,
    StoreUri,
    check_replaceable,
    check_writable,
    complete_word,
    distinct,
    write_outputs,
    write_result,
)
from symphony_fl.cli.runs import _load_checked
from symphony_fl.cli.train import (
    Agents,
    AnswerColumn,
    Environment,
    MetricName,
    PartitionMethod,
    PromptColumn,
    PromptTemplate,
    Rewards,
    Rounds,
    TestData,
    Tools,
    add_flag,
    split_words,
)
from symphony_fl.storage.folders import EXPERIMENT

if TYPE_CHECKING:
    from symphony_fl.config.options import Recipe

DEFAULT_SEEDS = (0, 1, 2)
RATE = "learner.learning_rate"
Rates = Annotated[
    list[float] | None,
    typer.Option(
        "--rates",
        metavar="RATE...",
        help="Learning rates to try on validation rows first. Each recipe is compared at its best one.",
    ),
]


def compare(
    words: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[RECIPE|DATA|key=value]...",
            help="Recipes, or with --model a dataset; and overrides that apply to all runs.",
            show_default=False,
            autocompletion=complete_word,
        ),
    ] = None,
    seeds: Annotated[
        list[int] | None,
        typer.Option(
            "--seeds",
            metavar="SEED...",
            help="Seeds (default: 0, or all with --from-mlflow).",
            callback=distinct,
        ),
    ] = None,
    in_process: InProcess = False,
    json_file: ResultFile = None,
    from_mlflow: Annotated[
        bool, typer.Option("--from-mlflow", help="Compare tracked runs instead of starting new ones.")
    ] = False,
    uri: StoreUri = None,
    experiment: StoreExperiment = EXPERIMENT,
    out: PageFile = None,
    rates: Rates = None,
    model: Annotated[
        str,
        typer.Option(
            metavar="NAME", help="Compare gossip, FedAvg, agents alone and a pooled learner on DATA."
        ),
    ] = "",
    test: TestData = "",
    agents: Agents = None,
    partition: PartitionMethod = None,
    prompt: PromptColumn = "",
    answer: AnswerColumn = "",
    template: PromptTemplate = "",
    metric: MetricName = "",
    reward: Rewards = None,
    env: Environment = "",
    tools: Tools = None,
    rounds: Rounds = None,
) -> int:
    """Compare several recipes, or with --model the strategies on your data."""
    from symphony_fl.config.recipe import RecipeError, check_common

    words = list(words or ())
    add_flag(words, "--rounds", "rounds", rounds)
    add_flag(words, "--agents", "agents", agents)
    options = {
        "test": test,
        "prompt": prompt,
        "answer": answer,
        "template": template,
        "metric": metric,
        "rewards": reward,
        "env": env,
        "tools": tools,
    }
    if model:
        if from_mlflow or out or rates:
            raise RecipeError("--model: cannot be combined with --from-mlflow, --out or --rates")
        from symphony_fl.cli.data_comparison import compare_on_data
        from symphony_fl.cli.watched import runtime_of
        from symphony_fl.training.arguments import TrainRequest

        data, overrides = split_words(words)
        if uri:
            overrides.append(f"tracking.uri={uri}")
        if experiment != EXPERIMENT:
            overrides.append(f"tracking.experiment={experiment}")
        request = TrainRequest(data, model, None, partition, options, overrides)
        return compare_on_data(request, seeds or [0], runtime_of(in_process), json_file)
    if partition or any(options.values()) or any(map(_is_data_file, words)):
        raise RecipeError("compare: data and its options need --model NAME")
    names = [word for word in words if "=" not in word]
    settings = [word for word in words if "=" in word]
    if out and not from_mlflow:
        raise RecipeError(f"--out {out}: needs --from-mlflow")
    if rates and from_mlflow:
        raise RecipeError("--rates: starts new runs, so it cannot be combined with --from-mlflow")
    if from_mlflow:
        from symphony_fl.cli.compare import Store, export

        return export(Store(uri, experiment), out, json_file, names, settings, seeds or ())
    if not names:
        raise RecipeError("compare: name at least one recipe")

    def load(name: str, *overrides: str) -> Recipe:
        """Load and validate a recipe for this machine, with `overrides` and the command's common overrides."""
        return _load_checked(name, overrides, alone=True, in_process=in_process, common=settings)

    recipes = [load(name, f"seed={seed}") for seed in seeds or [0] for name in names]
    check_common(recipes, settings)
    called = [recipe.name for recipe in recipes[: len(names)]]
    if len(set(called)) < len(called):  # they would share a line of the table
        raise RecipeError(f"compare: recipe names must be distinct, got {', '.join(called)}")
    from symphony_fl.cli.watched import run_each, runtime_of
    from symphony_fl.reports.tables import comparison_table, ways

    if rates:
        _reject_fixed_rate(settings)
        loaders = {name: partial(load, name) for name in names}
        best = _tune_rates(loaders, rates, seeds or [0], partial(run_each, runtime=runtime_of(in_process)))
        recipes = [load(name, f"seed={seed}", best[name]) for seed in seeds or [0] for name in names]
    rows: list[dict[str, Any]] = []
    for _, row in run_each([(recipe.name, recipe) for recipe in recipes], runtime_of(in_process)):
        rows.append(row)
        write_result(json_file, {"runs": rows})  # save after each run, in case a later one fails
    print(comparison_table(rows) + f"\n\n  run {ways(rows)}")
    return 0 if all(row["status"] == "completed" for row in rows) else 1


def _is_data_file(word: str) -> bool:
    """Return whether an argument names a table or a database, which no recipe is."""
    return "=" not in word and Path(word).suffix.lower() in (
        ".csv",
        ".tsv",
        ".jsonl",
        ".parquet",
        ".xlsx",
        ".sqlite",
    )


def frontier(
    points: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[POINT]...",
            help='Recipes with overrides, such as "default exchange.selection.density=0.1" (default: a preset '
            "grid).",
            show_default=False,
        ),
    ] = None,
    seeds: Annotated[
        list[int], typer.Option("--seeds", metavar="SEED...", help="Seeds for each point.", callback=distinct)
    ] = list(DEFAULT_SEEDS),  # noqa: B006 typer copies it
    in_process: InProcess = False,
    json_file: Annotated[
        str | None,
        typer.Option(
            "--json",
            metavar="FILE",
            help="Results file, reused between calls (default: ~/.symphony-fl/frontier.json).",
        ),
    ] = None,
    rates: Rates = None,
) -> int:
    """Measure accuracy against bytes, skipping points already in the results file.

    Points with Byzantine agents are also run with those agents silent, to measure the cost of the attack.
    """
    from symphony_fl.storage.folders import made, symphony_folder, write_json
    from symphony_fl.storage.outputs import list_plot_files

    file = Path(json_file).expanduser() if json_file else symphony_folder() / "frontier.json"
    _read_frontier_rows(file)  # reject another file before anything is loaded
    named_outputs = [file.with_suffix(".md"), *list_plot_files(file)] if json_file else []
    check_replaceable(named_outputs, "--json")
    for point in points or ():
        name, *overrides = point.split() or [""]
        _load_checked(name, [*overrides, f"seed={seeds[0]}"], alone=True, in_process=in_process)
    from symphony_fl.cli.watched import run_each, runtime_of
    from symphony_fl.experiment import frontier as grid  # loads matplotlib
    from symphony_fl.experiment.attacked import loss_table, losses, with_twins
    from symphony_fl.reports.tables import ways
    from symphony_fl.tracking.destination import is_inherited, resolve_destination
    from symphony_fl.tracking.mlflow_store import log_summary

    check_writable(str(file.with_suffix(".md")))

    def run_missing(wanted: list[tuple[str, Recipe]]) -> list[tuple[str, Mapping[str, Any]]]:
        """Run the (point, recipe) pairs that have not completed, and append each result to the results file.

        Return (point, result) for every wanted pair. A point without a completed run has the status "failed".
        """
        for point, row in run_each(
            grid.still_to_run(wanted, _read_frontier_rows(file)), runtime_of(in_process)
        ):
            # Another command may have added rows meanwhile.
            made(file.parent)
            write_json(file, {"runs": [*_read_frontier_rows(file), {"point": point} | row]})
        results = {row["point"]: row for row in grid.finished(wanted, _read_frontier_rows(file))}
        return [(point, results.get(point, {"status": "failed"})) for point, _ in wanted]

    chosen = list(points or grid.POINTS)
    if rates:
        _reject_fixed_rate(" ".join(chosen).split())
        loaders = {point: partial(_load_point, point) for point in chosen}
        chosen = [
            f"{point} {rate}" for point, rate in _tune_rates(loaders, rates, seeds, run_missing).items()
        ]
    wanted = grid.wanted(with_twins(chosen), seeds)
    run_missing(wanted)
    rows = _read_frontier_rows(file)
    done = grid.finished(wanted, rows)
    metrics = grid.figures(done, wanted[0][0])
    table = f"{grid.frontier_table(metrics)}\n\nRun {ways(done)}."
    lost = losses(done)
    if lost:
        table += f"\n\nAccuracy that honest agents lose to Byzantine agents:\n\n{loss_table(lost)}"
    print(table)
    with write_outputs(named_outputs, "--json"):
        file.with_suffix(".md").write_text(table + "\n")
        picture = grid.plot_frontier(metrics, file.with_suffix(".png"))
    uri, experiment_name = resolve_destination()
    if not is_inherited(uri):  # the files hold the points' overrides
        log_summary(uri, "frontier", [picture, file.with_suffix(".md"), file], experiment_name)
    return 1 if grid.still_to_run(wanted, rows) else 0


def _read_frontier_rows(file: Path) -> list[dict[str, Any]]:
    """Return the runs in a `symphony frontier` results file; none without one. Raises RecipeError for other files."""
    from symphony_fl.config.recipe import RecipeError

    if not file.exists():
        return []
    try:
        rows = json.loads(file.read_text())["runs"]
        if all("point" in row for row in rows):
            return list(rows)
    except OSError, ValueError, KeyError, TypeError:
        pass
    raise RecipeError(
        f"--json {file}: exists but is not a `symphony frontier` results file; choose another path"
    )


def _tune_rates(
    load: Mapping[str, Callable[[str], Recipe]],
    rates: Sequence[float],
    seeds: Sequence[int],
    run_all: Callable[[list[tuple[str, Recipe]]], Iterable[tuple[str, Mapping[str, Any]]]],
) -> dict[str, str]:
    """Run each recipe at every rate on the tuning seed, print the trials, and return name -> best rate as an override.

    `load` maps each name to a function that loads its recipe with one more override. `run_all` runs (label, recipe)
    pairs and yields (label, result). Raises RecipeError for fewer than two or repeated rates, or if the comparison's
    `seeds` include the tuning seed.
    """
    from symphony_fl.config.recipe import RecipeError
    from symphony_fl.experiment.tuning import TUNING_SEED, build_tuning_recipe, choose_rate, format_trials

    if len(set(rates)) < max(2, len(rates)):
        raise RecipeError("--rates: name at least two rates, each once")
    if TUNING_SEED in seeds:
        raise RecipeError(f"--seeds {TUNING_SEED}: is the seed that --rates tunes on; choose another")
    labels = {f"{name} {RATE}={rate:g} (tuning)": (name, rate) for name in load for rate in rates}
    todo = [
        (label, build_tuning_recipe(load[name](f"{RATE}={rate:e}"))) for label, (name, rate) in labels.items()
    ]
    trials: dict[str, dict[float, Mapping[str, Any]]] = {name: {} for name in load}
    for label, result in run_all(todo):
        name, rate = labels[label]
        trials[name][rate] = result
    print(format_trials(trials), flush=True)
    return {name: f"{RATE}={choose_rate(name, results):g}" for name, results in trials.items()}


def _load_point(point: str, override: str) -> Recipe:
    """Load a frontier point, a recipe name followed by overrides, with one more override and seed 0."""
    from symphony_fl.experiment.frontier import point_recipe

    return point_recipe(f"{point} {override}", 0)


def _reject_fixed_rate(words: Iterable[str]) -> None:
    """Raise BadParameter if an override in `words` sets the learning rate, which --rates tunes."""
    if fixed := next((word for word in words if word.startswith(f"{RATE}=")), None):
        raise typer.BadParameter(f"cannot be combined with {fixed}", param_hint="--rates")
