"""The public API: run, resume and compare recipes, and read their results."""

from __future__ import annotations

import json
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from symphony_fl.build.checks import check_recipe, run_preflight
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, check_common
from symphony_fl.config.recipe import load_recipe as _load_recipe
from symphony_fl.launch.display import Lines
from symphony_fl.launch.feasible import check_feasible
from symphony_fl.launch.flower import new_run_folder
from symphony_fl.launch.run_directory import check_tracking, load_resumed_recipe, prepare_folder
from symphony_fl.launch.runtime import FLOWER, IN_PROCESS, runner
from symphony_fl.metrics.history import History

if TYPE_CHECKING:
    from matplotlib.figure import Figure
    from pandas import DataFrame

Progress = Callable[[str], None]
Overrides = Iterable[str] | Mapping[str, object]


@dataclass(frozen=True)
class Result:
    """The result of a run, read from its directory.

    Attributes
    ----------
    recipe : the resolved recipe
    folder : the run directory, with the recipe, log, history, plots and agent states
    figures : the fields of `symphony run --json`, such as accuracy_before, accuracy_after, bytes_sent_per_agent
    """

    recipe: Recipe
    folder: Path
    figures: Mapping[str, Any]

    @property
    def accuracy(self) -> float:
        """Mean held-out accuracy of the agents at the end, in [0, 1]; NaN for a private run without test rows."""
        accuracy = self.figures["accuracy_after"]
        return float("nan" if accuracy is None else accuracy)

    def history(self) -> DataFrame:
        """Return one row per agent and event.

        The columns are kind (train, evaluate, bytes, server), round, own, agent, adapter, and one per metric.
        """
        import pandas

        return pandas.DataFrame(
            {key: getattr(event, key) for key in ("kind", "round", "own", "agent", "adapter")} | event.metrics
            for event in History(self.folder / "history.jsonl")
        )

    def adapter(self, agent: int) -> dict[str, np.ndarray]:
        """Return an agent's final adapter, keyed by PEFT's parameter names.

        Raises
        ------
        FileNotFoundError
            The run saved no adapters (`tracking.agents=false`), or has no such agent.
        """
        from safetensors.numpy import load_file

        return dict(load_file(self.adapter_folder(agent) / "adapter_model.safetensors"))

    def adapter_folder(self, agent: int) -> Path:
        """Return the directory to pass to `peft.PeftModel.from_pretrained`."""
        return self.folder / "agents" / f"{agent:04d}" / "adapter"

    def plot(self) -> Figure:
        """Plot accuracy by round and by bytes sent."""
        from symphony_fl.reports.plots import overview

        return overview(History(self.folder / "history.jsonl"))


def load_recipe(name_or_path: str | Path, overrides: Overrides = ()) -> Recipe:
    """Load and validate a bundled recipe or a recipe file.

    Parameters
    ----------
    overrides : "key=value" strings, or a mapping of dotted keys to values

    Raises
    ------
    RecipeError
        A setting is invalid. The message names it and the allowed values.
    """
    return check_recipe(_load_recipe(str(name_or_path), _texts(overrides)))


def run(
    recipe: str | Path | Recipe = "default",
    overrides: Overrides = (),
    *,
    rounds: int | None = None,
    agents: int | None = None,
    seed: int | None = None,
    in_process: bool = False,
    folder: str | Path | None = None,
    progress: Progress | None = print,
) -> Result:
    """Run a recipe to completion, like `symphony run`.

    Parameters
    ----------
    recipe : a shipped recipe's name, a file, or a loaded recipe
    overrides : see `load_recipe`; not allowed with a loaded recipe
    rounds, agents, seed : shortcuts for the overrides of these names
    in_process : skip Flower's and Ray's processes, which starts faster and gives the same adapters
    folder : the run directory; by default a new one in the Symphony directory
    progress : called with each progress line; None disables the output. `print` also shows the status every 30 s.

    Raises
    ------
    RecipeError
        The recipe is invalid, or the directory already contains a run. Nothing was started.
    LaunchError
        The run did not complete; names the cause and the log.
    """
    short = {"rounds": rounds, "agents": agents, "seed": seed}
    shortcuts = {key: value for key, value in short.items() if value is not None}
    if isinstance(recipe, Recipe):
        if shortcuts or overrides:
            raise RecipeError("overrides: cannot be applied to a loaded recipe; pass them to load_recipe()")
        checked = check_recipe(recipe)
    else:
        checked = load_recipe(recipe, [*_texts(overrides), *_texts(shortcuts)])
    run_dir = new_run_folder(checked) if folder is None else Path(folder).expanduser().resolve()
    if (run_dir / "recipe.json").exists():
        raise RecipeError(f"folder = {str(run_dir)!r}: already contains a run; continue it with resume()")
    _check_launch(checked, in_process, progress)
    return _run(checked, run_dir, in_process, progress)


def resume(
    folder: str | Path,
    overrides: Overrides = (),
    *,
    rounds: int | None = None,
    in_process: bool = False,
    progress: Progress | None = print,
) -> Result:
    """Resume an interrupted run from its agents' saved states, or extend a finished one.

    Parameters
    ----------
    overrides : new values for `rounds`, `limits.*` or `tracking.plots`; see `load_recipe`
    rounds : the new total number of rounds
    in_process : skip Flower's and Ray's processes, which starts faster and gives the same adapters
    progress : called with each progress line; None disables the output

    Raises
    ------
    RecipeError
        The folder holds no run, or a setting cannot change. The run is unchanged.
    LaunchError
        The run did not complete.
    """
    run_dir = Path(folder).expanduser().resolve()
    if not (run_dir / "recipe.json").is_file():
        raise RecipeError(f"folder = {str(run_dir)!r}: is not a run directory (no recipe.json)")
    changes = _texts(overrides) + ([] if rounds is None else [f"rounds={rounds}"])
    recipe = check_recipe(load_resumed_recipe(run_dir, changes))
    _check_launch(recipe, in_process, progress, resumed=run_dir)
    prepare_folder(recipe, run_dir)  # rejects before Flower starts
    return _run(recipe, run_dir, in_process, progress)


def compare(
    recipes: Sequence[str | Path],
    overrides: Overrides = (),
    *,
    seeds: Sequence[int] = (0,),
    in_process: bool = False,
    progress: Progress | None = print,
) -> list[Result]:
    """Validate all recipes, run each with every seed, and return the results ordered by seed, then by recipe.

    `overrides` apply to all recipes. The other arguments are those of `run`.

    Raises
    ------
    RecipeError
        One of the recipes is invalid. Nothing was started.
    LaunchError
        A run did not complete. The later runs are not started.
    """
    texts = _texts(overrides)
    todo = [
        check_recipe(_load_recipe(str(name), [f"seed={seed}"], common=texts))
        for seed in seeds
        for name in recipes
    ]
    check_common(todo, texts)
    for recipe in todo:
        _check_launch(recipe, in_process, progress)
    return [_run(recipe, new_run_folder(recipe), in_process, progress) for recipe in todo]


def _check_launch(
    recipe: Recipe, in_process: bool, progress: Progress | None, resumed: Path | None = None
) -> None:
    """Raise unless the tracking store, this machine and the data can run the recipe; send warnings to `progress`.

    `resumed` is the directory of a run that is being resumed, whose data problems are only warnings.
    `in_process` means that it runs without Flower's and Ray's processes.
    """
    check_tracking(recipe, resumed)
    check_feasible(recipe, in_process)
    report = progress or _log_preflight
    for cohort in recipe.list_cohorts():
        run_preflight(cohort, report, local=True, resuming=resumed is not None)


def _run(recipe: Recipe, folder: Path, in_process: bool, progress: Progress | None) -> Result:
    """Run a checked recipe to completion in the run directory `folder`, under Flower or in-process."""
    runtime = IN_PROCESS if in_process else FLOWER
    if progress is print:  # the status comes from a thread, which a caller's function may not expect
        with Lines() as shown, runner(runtime, shown.step) as run_it:
            result = run_it(recipe, folder, shown.heading, steps=shown.step)
    else:
        with runner(runtime) as run_it:
            result = run_it(recipe, folder, progress or _silent)
    for line in result.get("warnings", ()):
        (progress or _log_preflight)(f"warning: {line}")
    return Result(recipe, folder, result)


def _log_preflight(line: str) -> None:
    """Log a line of the pre-run checks: at WARNING level for warnings and skipped rows, otherwise at INFO."""
    is_warning = line.startswith("warning") or ": Skipped " in line
    logging.getLogger(__name__).log(logging.WARNING if is_warning else logging.INFO, "%s", line)


def _silent(line: str) -> None:
    """Discard a progress line."""


def _texts(overrides: Overrides) -> list[str]:
    """Convert overrides to `key=value` strings, with values other than text in YAML's flow style."""
    if isinstance(overrides, str):
        return [overrides]
    if not isinstance(overrides, Mapping):
        return list(overrides)
    return [
        f"{key}={value if isinstance(value, str | Path) else json.dumps(value, default=_to_plain)}"
        for key, value in overrides.items()
    ]


def _to_plain(value: Any) -> Any:
    """Convert NumPy numbers and arrays to plain values, and anything else, such as paths, to text."""
    return value.tolist() if hasattr(value, "tolist") else str(value)
