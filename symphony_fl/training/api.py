"""`symphony_fl.train`: the `symphony train` command as a function."""

from __future__ import annotations

import hashlib
import inspect
import io
import os
import secrets
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from symphony_fl.api import Overrides, Progress, Result, _silent, _texts, run
from symphony_fl.config.recipe import RecipeError
from symphony_fl.launch.flower import new_run_folder
from symphony_fl.learning.skills.reward_functions import save_definition, save_reward
from symphony_fl.learning.skills.reward_source import SourceError
from symphony_fl.storage.folders import closed_folder, symphony_folder, write_atomically
from symphony_fl.tools.permissions import Permissions
from symphony_fl.training.arguments import TrainRequest, asks_for_privacy
from symphony_fl.training.cohorts import split_models
from symphony_fl.training.plan import check_new_folder, plan_training, save_recipe
from symphony_fl.training.privacy import add_privacy_overrides

if TYPE_CHECKING:
    from datasets import Dataset

Reward = str | Callable[..., Any]


def train(
    data: str | Path | Dataset | Sequence[str | Path | Dataset] = (),
    model: str | Path = "",
    overrides: Overrides = (),
    *,
    models: str | Sequence[str | Path] = (),
    public: bool = False,
    test: str | Path | Dataset | None = None,
    agents: int | None = None,
    partition: str | None = None,
    prompt: str = "",
    answer: str = "",
    template: str = "",
    metric: str = "",
    documents: bool = False,
    unlabelled: str | Path | Dataset | None = None,
    questions: str | Path | Dataset | None = None,
    writer: str | Path = "",
    env: str | Callable[[], Any] = "",
    tools: Reward | Sequence[Reward] = (),
    reward: Reward | Sequence[Reward] = (),
    reward_weights: Sequence[float] = (),
    start: str | Path | Result = "",
    rounds: int | None = None,
    epochs: float | None = None,
    minutes: float | None = None,
    epsilon: float | None = None,
    privacy_unit: str = "",
    audit: bool = False,
    seed: int | None = None,
    in_process: bool = False,
    folder: str | Path | None = None,
    progress: Progress | None = print,
) -> Result:
    """Train LoRA adapters on a dataset with gossiping agents.

    Agents run in other processes, so datasets in memory and callable rewards are saved under `inputs` in the Symphony
    folder.

    Parameters
    ----------
    data : a table, SQLite file, folder, hub dataset, `datasets.Dataset` or `pandas.DataFrame`; or one per agent.
    model : a hub name or a folder; by default that of `start`.
    overrides : recipe changes, as for `load_recipe`. `tasks.rows.OPTION` sets an option of the data.
    models : several base models instead of `model`, which the agents take in turn.
    public : declare the rows public, so that agents with different models exchange solutions of them.
    test : data that is evaluated whole and never trained on. By default a tenth of `data` is held out, except
        with `epsilon`.
    agents : number of agents; by default 4, or one per item of `data`.
    partition : "iid" (default), "dirichlet[:ALPHA[:COLUMN]]", "column:NAME" or "none".
    prompt, answer, template, metric : options of `tasks.rows`; inferred by default.
    documents : read `data` as unlabelled text even if it holds a table; `prompt` names the text column.
    unlabelled : rows without answers, which the model's confident votes label.
    questions, writer : for a database, questions with their SQL or results, and the model that writes further ones.
    env, tools : an environment class by TRL's contract or "file.py:Class", and functions or "file.py" as tools. An
        environment may generate the tasks instead of `data`. With only tools, the model writes them. A tool runs
        only as `READ_ONLY` or `DISPOSABLE` in its module permits.
    reward, reward_weights : TRL or verl reward functions, as callables, "file.py:name", "module:name" or
        "model:NAME[:LABEL]", and their weights.
    start : a run or a PEFT folder to continue from, with its labels and template where they fit the data.
    epochs, minutes : passes over the rows, and a time limit. By default one pass, cut to 25 minutes if that leaves
        enough steps for the model.
    epsilon, privacy_unit : differential privacy of each agent's rows, or of all rows with one value in this column.
    audit : plant made-up rows, and report whether a peer's adapter reveals them.
    rounds, seed, in_process, folder, progress : as for `run`.

    Raises
    ------
    RecipeError
        The arguments or the data cannot be used.
    ModelError
        The model cannot be loaded.
    LaunchError
        The run did not complete.
    """
    report = progress or _silent
    directory = None if folder is None else Path(folder).expanduser().resolve()
    if directory is not None:
        check_new_folder(directory)
    rewards = [reward] if isinstance(reward, str) or callable(reward) else reward
    rows = {
        "test": "" if test is None else _save_data(test),
        "prompt": prompt,
        "answer": answer,
        "template": template,
        "metric": metric,
        "documents": documents,
        "public": public,
        "unlabelled": "" if unlabelled is None else _save_data(unlabelled),
        "questions": "" if questions is None else _save_data(questions),
        "writer": str(writer),
        "env": env if isinstance(env, str) else _save_code(env),
        "tools": list(map(_save_code, _list_tools(tools))),
        "rewards": [
            one if isinstance(one, str) else save_reward(one, _make_inputs_folder()) for one in rewards
        ],
        "reward_weights": list(map(float, reward_weights)),
    }
    shorthands = {key: value for key, value in (("rounds", rounds), ("seed", seed)) if value is not None}
    changes = add_privacy_overrides(
        [*_texts(overrides), *_texts(shorthands)], epsilon, privacy_unit, audit=audit
    )
    parts = data if isinstance(data, list | tuple) else [data]
    sources = [_save_data(part, is_protected=asks_for_privacy(changes)) for part in parts]
    first, others = split_models(str(model), models)
    request = TrainRequest(
        sources,
        first,
        agents,
        partition,
        rows,
        changes,
        epochs=epochs,
        minutes=minutes,
        start=str(start.folder if isinstance(start, Result) else start),
        other_models=others,
    )
    recipe = plan_training(request, report)
    directory = directory or new_run_folder(recipe)
    report(f"recipe saved to {save_recipe(recipe, directory)}")
    return run(recipe, in_process=in_process or not recipe.rounds, folder=directory, progress=progress)


def _make_inputs_folder() -> Path:
    """Create and return the private `inputs` folder, which holds in-memory datasets and rewards for the agents."""
    return closed_folder(closed_folder(symphony_folder()) / "inputs")


def _list_tools(tools: Any) -> list[Any]:
    """Return one tool or several as a list. A LangChain tool is iterable, but has a `name`."""
    is_single = isinstance(tools, str | Path) or callable(tools) or hasattr(tools, "name")
    return [tools] if is_single else list(tools)


def _save_code(code: Any) -> str:
    """Return the entry from which other processes load an environment or a tool. Raises RecipeError."""
    if isinstance(code, str | os.PathLike):
        return str(code)
    module = inspect.getmodule(code.func if isinstance(code, partial) else code)
    try:
        permissions = Permissions.read(vars(module) if module else {})
        return save_definition(code, _make_inputs_folder(), permissions.format_source())
    except (SourceError, ValueError) as error:
        name = getattr(code, "__name__", type(code).__name__)
        raise RecipeError(
            f"{name!r} cannot be passed to the agents' processes: {error}. Define it in a file and pass 'file.py:NAME'"
        ) from None


def _save_data(data: Any, *, is_protected: bool = False) -> str:
    """Return a path or hub name as text. Save an in-memory table as Parquet under `inputs`, and return its path.

    The folder is named by the content's hash, or at random if it `is_protected`, since recipes record the path.
    Raises `RecipeError` for any other type.
    """
    if isinstance(data, str | os.PathLike):
        return str(data)
    if not hasattr(data, "to_parquet"):
        fix = (
            "pass one split, or Dataset.from_list(rows)"
            if isinstance(data, Mapping)
            else "pass a path or a Dataset"
        )
        raise RecipeError(f"data of type {type(data).__name__} cannot be read; {fix}")
    buffer = io.BytesIO()
    data.to_parquet(buffer)
    name = secrets.token_hex(8) if is_protected else hashlib.sha256(buffer.getbuffer()).hexdigest()[:16]
    folder = closed_folder(_make_inputs_folder() / name)
    write_atomically(folder / "dataset.parquet", buffer.getvalue())
    return str(folder / "dataset.parquet")
