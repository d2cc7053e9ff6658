"""`symphony train`: a run from a dataset and a model name."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from symphony_fl.cli.arguments import InProcess, OnNetwork, ResultFile, check_folder
from symphony_fl.cli.devices import Announce, DeviceDirectory, Direct, PrivacyUnit
from symphony_fl.cli.runs import _check_place, _run_one

if TYPE_CHECKING:
    from symphony_fl.training.arguments import TrainRequest

TestData = Annotated[
    str, typer.Option(metavar="FILE", help="Test data. Default: a tenth of DATA, or with --epsilon none.")
]
Agents = Annotated[
    int | None,
    typer.Option(
        min=1, metavar="N", help="Number of agents. Default: 4, one per file, or 1 for tools alone."
    ),
]
PartitionMethod = Annotated[
    str | None,
    typer.Option(metavar="METHOD", help="iid (default), dirichlet:ALPHA, column:NAME or none."),
]
PromptColumn = Annotated[
    str,
    typer.Option(metavar="COLUMN", help="Prompt column, or text column with --documents. Default: inferred."),
]
AnswerColumn = Annotated[str, typer.Option(metavar="COLUMN", help="Answer column. Default: inferred.")]
PromptTemplate = Annotated[
    str, typer.Option(metavar="TEXT", help="Prompt template over columns, such as 'Summarize: {text}'.")
]
MetricName = Annotated[
    str,
    typer.Option(
        metavar="NAME",
        help="exact, match, numeric, f1, contains, math, python, json, tool_calls, set or reward. "
        "Default: inferred.",
    ),
]
Rewards = Annotated[
    list[str] | None,
    typer.Option(
        metavar="FILE:FUNCTION",
        help="TRL or verl reward as FILE.py:NAME or MODULE:NAME, or a classifier as model:NAME[:LABEL]. "
        "Repeat for several.",
    ),
]
Environment = Annotated[
    str,
    typer.Option(
        metavar="FILE:CLASS",
        help="Environment whose methods are tools, as in TRL. It may generate the tasks.",
    ),
]
Tools = Annotated[
    list[str] | None,
    typer.Option(
        metavar="FILE",
        help="Python tools, or JSON of MCP servers or schemas. Without DATA, the model writes the tasks. Repeatable.",
    ),
]
Rounds = Annotated[
    int | None,
    typer.Option(
        min=0, metavar="N", help="Rounds of training and exchange; with tools, 0 keeps the starter."
    ),
]


def split_words(words: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the sources and the `key=value` overrides among a command's arguments."""
    overrides = [word for word in words if re.match(r"[\w.]+=", word) and not os.path.exists(word)]
    return [word for word in words if word not in overrides], overrides


def add_flag(overrides: list[str], flag: str, key: str, value: float | None) -> None:
    """Append the override that a flag stands for, if it is given. Raises BadParameter if the key is given too."""
    if value is None:
        return
    if any(word.startswith(f"{key}=") for word in overrides):
        raise typer.BadParameter(f"sets {key}, which is also given; remove one", param_hint=flag)
    overrides.append(f"{key}={value}")


def train(
    words: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="DATA... [key=value]...",
            help="A dataset, a database (SQLite file, PostgreSQL URL or folder of tables) or a folder of documents, "
            "or one per agent; then changes such as rounds=10.",
        ),
    ] = None,
    model: Annotated[
        str,
        typer.Option(
            metavar="NAME", help="Hub name or folder of a causal language model. Optional with --from."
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
    split: Annotated[
        str, typer.Option(metavar="NAME", help="Split of a folder or hub dataset. Default: train.")
    ] = "",
    config: Annotated[
        str, typer.Option(metavar="NAME", help="Hub dataset configuration, or workbook sheet.")
    ] = "",
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Check the data and save the recipe only.")
    ] = False,
    network: OnNetwork = None,
    in_process: InProcess = False,
    run_dir: Annotated[
        str | None,
        typer.Option(
            metavar="DIR",
            help="Run folder. Default: a new one under ~/.symphony-fl/runs.",
            callback=check_folder,
        ),
    ] = None,
    json_file: ResultFile = None,
    documents: Annotated[
        bool, typer.Option("--documents", help="Read DATA as unlabelled text. Default: if it holds no table.")
    ] = False,
    epochs: Annotated[
        float | None,
        typer.Option(metavar="N", help="Passes over the rows. Default: 1, cut to about 25 minutes."),
    ] = None,
    minutes: Annotated[float | None, typer.Option(metavar="N", help="Time limit of the run.")] = None,
    unlabelled: Annotated[
        str,
        typer.Option(metavar="FILE", help="Rows without answers, which the model's confident votes label."),
    ] = "",
    questions: Annotated[
        str,
        typer.Option(
            "--examples",
            "--questions",
            metavar="FILE",
            help="Your own requests or logs for the tools, or questions about the database, to train on.",
        ),
    ] = "",
    preview: Annotated[
        str,
        typer.Option(
            metavar="FILE.jsonl",
            help="Only write dialogues for the tools, to read, edit and give as --examples.",
        ),
    ] = "",
    writer: Annotated[
        str,
        typer.Option(
            metavar="MODEL",
            help="Writer of questions or requests: self (default for tools), a chat model or URL#MODEL.",
        ),
    ] = "",
    rounds: Rounds = None,
    learning_rate: Annotated[
        float | None,
        typer.Option("--learning-rate", metavar="RATE", help="Default: by the data and the model's size."),
    ] = None,
    rank: Annotated[int | None, typer.Option(min=1, metavar="N", help="LoRA rank. Default: 8.")] = None,
    max_new_tokens: Annotated[
        int | None, typer.Option(min=1, metavar="N", help="Token limit of a completion. Default: inferred.")
    ] = None,
    start: Annotated[
        str, typer.Option("--from", metavar="RUN_OR_ADAPTER", help="Continue from this run or PEFT folder.")
    ] = "",
    peers: Annotated[
        int | None,
        typer.Option(
            min=2, max=128, metavar="N", help="Train on N devices, this one included, and print invitations."
        ),
    ] = None,
    device: DeviceDirectory = None,
    direct: Direct = "",
    announce: Announce = "",
    env: Environment = "",
    tools: Tools = None,
    epsilon: Annotated[
        float | None,
        typer.Option(
            metavar="E", help="Differential privacy of each agent's rows, such as 8; lower is stricter."
        ),
    ] = None,
    privacy_unit: PrivacyUnit = None,
    audit: Annotated[
        bool,
        typer.Option("--audit", help="Plant made-up rows, and report whether a peer's adapter reveals them."),
    ] = False,
    models: Annotated[
        str,
        typer.Option(metavar="A,B", help="Several base models instead of --model; agents take them in turn."),
    ] = "",
    public: Annotated[
        bool,
        typer.Option(
            "--public", help="DATA is public, so different models may exchange solutions (cohorts.share)."
        ),
    ] = False,
    explain: Annotated[
        bool, typer.Option("--explain", help="Print the origin of each planned value, and its reason.")
    ] = False,
    share_count: Annotated[
        bool,
        typer.Option("--share-count", help="With --peers, allow weights that reveal your number of rows."),
    ] = False,
) -> int:
    """Train a model on your data with gossiping agents."""
    words = words or []
    if dry_run and json_file:
        raise typer.BadParameter("a dry run has no result", param_hint="--json")
    if peers and (agents or network is not None or in_process):
        raise typer.BadParameter(
            "cannot be combined with --agents, --network or --in-process", param_hint="--peers"
        )
    if not peers and (device or direct or announce):
        raise typer.BadParameter("--device, --direct and --announce need --peers")
    if preview and (peers or network is not None or dry_run or run_dir or json_file):
        raise typer.BadParameter("starts no run, so it takes none of a run's options", param_hint="--preview")
    if share_count and not peers:
        raise typer.BadParameter("needs --peers", param_hint="--share-count")
    _check_place(network, in_process)
    from symphony_fl.build.preflight import preflight
    from symphony_fl.launch.flower import new_run_folder
    from symphony_fl.launch.resources import plan_resources, report_resources
    from symphony_fl.training.arguments import TrainRequest
    from symphony_fl.training.cohorts import split_models
    from symphony_fl.training.plan import check_new_folder, plan_training, save_recipe
    from symphony_fl.training.privacy import add_privacy_overrides

    folder = None if run_dir is None else Path(run_dir).expanduser().resolve()
    if folder is not None and not peers:
        check_new_folder(folder)
    data, overrides = split_words(words)
    add_flag(overrides, "--rounds", "rounds", rounds)
    add_flag(overrides, "--learning-rate", "learner.learning_rate", learning_rate)
    add_flag(overrides, "--rank", "adapter.rank", rank)
    add_flag(overrides, "--max-new-tokens", "learner.max_new_tokens", max_new_tokens)
    overrides = add_privacy_overrides(overrides, epsilon, privacy_unit or "", audit=audit)
    if max_new_tokens is not None:  # the dataset's own limit would cap it
        overrides.insert(0, f"tasks.rows.max_new_tokens={max_new_tokens}")
    rows = {
        "test": test,
        "prompt": prompt,
        "answer": answer,
        "template": template,
        "metric": metric,
        "rewards": reward,
        "split": split,
        "config": config,
        "documents": documents,
        "public": public,
        "unlabelled": unlabelled,
        "questions": questions,
        "writer": writer,
        "env": env,
        "tools": tools,
    }
    report = partial(print, flush=True)
    # `symphony start` runs such a recipe on devices, without a network.
    strategies = [
        word.partition("=")[2] for word in overrides if word.startswith(("strategy=", "strategy.name="))
    ]
    on_devices = network is not None or (dry_run and strategies[-1:] == ["autonomous"])
    model, others = split_models(model, models)
    request = TrainRequest(
        data,
        model,
        peers or agents,
        partition,
        rows,
        overrides,
        on_devices,
        epochs,
        minutes,
        start,
        others,
        explain,
    )
    if peers:
        from symphony_fl.cli.peers import follow_run, found_run
        from symphony_fl.edge.device import Device
        from symphony_fl.storage.folders import symphony_folder

        founder = Device(
            Path(device or symphony_folder() / "device"), 0, "", None, False, direct=direct, announce=announce
        )
        folder = found_run(request, founder, folder, dry_run=dry_run, share_count=share_count)
        return 0 if folder is None else follow_run(folder, json_file)
    if preview:
        return _write_preview(request, Path(preview).expanduser(), report)
    recipe = plan_training(request, report)
    folder = folder or new_run_folder(recipe)
    in_process |= not (recipe.rounds or on_devices)  # nothing is exchanged
    if dry_run:
        if not on_devices:
            report_resources(recipe, plan_resources(recipe, in_process=in_process), report)
        for cohort in recipe.list_cohorts():
            preflight(cohort, report, local=not on_devices)
    report(f"recipe saved to {save_recipe(recipe, folder)}")
    return 0 if dry_run else _run_one(recipe, folder, network, in_process, json_file)


def _write_preview(request: TrainRequest, file: Path, report: Callable[[str], None]) -> int:
    """Save tasks as the planned run would write them. A file that the user has edited is never replaced."""
    from symphony_fl.build.sources import get_source
    from symphony_fl.storage.folders import quote_path, write_atomically
    from symphony_fl.storage.outputs import replace_outputs
    from symphony_fl.training.plan import plan_training

    if file.suffix != ".jsonl" or not file.parent.is_dir():
        raise typer.BadParameter("must name a .jsonl file in an existing folder", param_hint="--preview")
    with replace_outputs([file], "train --preview", "--preview"):
        recipe = plan_training(request, lambda line: None)
        write_atomically(file, get_source(recipe.tasks.rows[0]).write_preview(recipe, report).encode())
    report(f"saved; delete or correct lines, then train with --examples {quote_path(file)}")
    return 0
