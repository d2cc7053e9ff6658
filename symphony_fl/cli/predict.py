"""`symphony predict`: a table with one agent's answers."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from symphony_fl.cli.adapters import (
    AgentNumber,
    Constrain,
    DeviceFolder,
    MaxNewTokens,
    ProgressLines,
    SheetOrConfig,
    SkillName,
    SplitName,
    load_agent,
    print_note,
    resolve_source,
)
from symphony_fl.cli.arguments import check_writable, with_folder
from symphony_fl.cli.gateway import RunFolder

MAX_PRINTED_LABELS = 20


def predict(
    data: Annotated[Path, typer.Argument(metavar="DATA", help="A data file, folder or hub dataset.")],
    to: Annotated[
        Path,
        typer.Option("--to", metavar="FILE", help="Output: .csv, .tsv, .xlsx, .jsonl, .json or .parquet."),
    ],
    run: RunFolder = None,
    agent: AgentNumber = 0,
    prompt: Annotated[str, typer.Option(metavar="COLUMN", help="Input column. Default: the run's.")] = "",
    constrain: Constrain = True,
    max_new_tokens: MaxNewTokens = None,
    split: SplitName = "",
    config: SheetOrConfig = "",
    skill: SkillName = "",
    device: DeviceFolder = None,
    overwrite: Annotated[
        bool, typer.Option("--overwrite", help="Replace the output file, or another job's saved rows.")
    ] = False,
    execute: Annotated[
        bool, typer.Option("--execute", help="Run tool calls that may write, instead of returning them.")
    ] = False,
) -> int:
    """Add one agent's answer and its confidence to every row of a table.

    A run on a database also adds each query's rows. Repeat an interrupted command to continue it.
    """
    from symphony_fl.data.writers import check_output

    source = resolve_source(data)
    output = to.expanduser().resolve()
    check_output(output)
    if output.exists():
        if Path(source).exists() and output.samefile(source):
            raise typer.BadParameter(f"{to}: is the input; choose another file", param_hint="--to")
        if not overwrite:
            raise typer.BadParameter(
                f"{to}: already exists; add --overwrite to replace it", param_hint="--to"
            )
    check_writable(str(output), "--to")
    loaded_run, chosen = load_agent(run, agent, device)
    from symphony_fl.errors import printable
    from symphony_fl.serving.predict_file import predict_file
    from symphony_fl.serving.predictor import Predictor

    outcome = predict_file(
        Predictor.from_run(loaded_run, chosen, skill).permit_calls(execute),
        source,
        with_folder(output),
        column=prompt,
        split=split or "test",
        config=config,
        constrain=constrain,
        max_new_tokens=max_new_tokens,
        report=print_note,
        progress=ProgressLines("predicting", "rows").update,
        overwrite=overwrite,
    )
    for line in outcome.describe_problems():
        print_note(line)
    for label, count in outcome.labels.most_common(MAX_PRINTED_LABELS):
        print(f"{count:>8,}  {printable(label)}")
    print(f"{outcome.rows - outcome.unanswered.total():,} of {outcome.rows:,} rows answered: {output}")
    return 0
