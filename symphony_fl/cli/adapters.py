"""`chat`, `eval`, `export`: one agent's adapter, without the network around it."""

from __future__ import annotations

import json
import sys
import time
from collections import Counter
from dataclasses import asdict, replace
from pathlib import Path
from statistics import fmean
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from symphony_fl.cli.arguments import ResultFile, check_folder, write_result
from symphony_fl.cli.gateway import RunFolder, run_of

if TYPE_CHECKING:
    from symphony_fl.serving.evaluation import Answered
    from symphony_fl.serving.finished_run import FinishedRun, RunAgent

PROGRESS_SECONDS = 5.0
MAX_PRINTED_FIELDS = 20
AgentNumber = Annotated[int, typer.Option("--agent", min=0, metavar="N", help="Agent index.")]
DeviceFolder = Annotated[
    Path | None,
    typer.Option(
        "--device", metavar="DIR", help="Use this device's adapter; --run then names one of its runs."
    ),
]
SkillName = Annotated[
    str, typer.Option("--skill", metavar="NAME", help="Skill whose settings apply, if the run has several.")
]


def chat(
    run: RunFolder = None, agent: AgentNumber = 0, device: DeviceFolder = None, skill: SkillName = ""
) -> int:
    r"""Send lines to one agent's model, with the run's prompts (\n: a new line). An empty line ends it."""
    loaded_run, chosen = _agent(run, agent, device)
    from symphony_fl.learning.policy_generation import PolicyGeneration
    from symphony_fl.learning.skills.databases.skill import DatabaseSkill
    from symphony_fl.learning.skipped import Unusable
    from symphony_fl.learning.tasks.task_sampler import held_out
    from symphony_fl.serving.query_results import describe_result
    from symphony_fl.serving.replies import render_input, select_skill

    recipe = loaded_run.recipe
    selected = select_skill(recipe, skill)
    if isinstance(selected, DatabaseSkill):
        selected = replace(selected, agent=agent)
    policy = loaded_run.policy(chosen)
    if selected is not None or recipe.tasks.rows:
        example = render_input(policy, recipe, selected, "YOUR LINE").text
    else:
        example = held_out([skill or recipe.tasks.skills[0]], 1, recipe.tasks.held_out_seed)[0].prompt
    print(f"{'this device' if device else f'agent {agent}'}; example prompt: {example!r}")
    while text := _read_line():
        try:
            prompt = render_input(policy, recipe, selected, text)
            (answer,) = PolicyGeneration(policy).complete([prompt], recipe.learner.max_new_tokens)
        except (ValueError, Unusable) as error:
            print(f"not answered: {error}")
            continue
        print(f"{answer.text}  ({100 * answer.confidence:.0f} % sure)")
        if isinstance(selected, DatabaseSkill):
            print(describe_result(selected.schema, answer.text))
    return 0


def _read_line() -> str:
    """Read one input line; return "" at the end of the input."""
    try:
        return input("> ").replace("\\n", "\n")
    except EOFError:
        print()
        return ""


def eval_(
    tasks: Annotated[
        Path | None,
        typer.Argument(
            metavar="[DATA]", help="A data file, folder or hub dataset. Default: the run's held-out tasks."
        ),
    ] = None,
    run: RunFolder = None,
    agent: AgentNumber = 0,
    metric: Annotated[
        Literal[
            "exact",
            "match",
            "numeric",
            "f1",
            "contains",
            "math",
            "python",
            "json",
            "tool_calls",
            "set",
            "reward",
        ]
        | None,
        typer.Option(
            metavar="NAME",
            help="exact, match, numeric, f1, contains, math, python, json, tool_calls, set or reward.",
        ),
    ] = None,
    most: Annotated[
        int | None, typer.Option(min=1, metavar="N", help="Evaluate only the first N rows.")
    ] = None,
    json_file: ResultFile = None,
    device: DeviceFolder = None,
    skill: SkillName = "",
    prompt: Annotated[str, typer.Option(metavar="COLUMN", help="Input column, for the run's template.")] = "",
    answer: Annotated[str, typer.Option(metavar="COLUMN", help="Answer column.")] = "",
    template: Annotated[str, typer.Option(metavar="TEXT", help="Prompt template over columns.")] = "",
    split: Annotated[
        str, typer.Option(metavar="NAME", help="Split of a folder or hub dataset. Default: test.")
    ] = "",
    config: Annotated[
        str, typer.Option(metavar="NAME", help="Hub dataset configuration, or workbook sheet.")
    ] = "",
    reward: Annotated[
        list[str] | None,
        typer.Option(metavar="FILE:FUNCTION", help="TRL reward function, or model:NAME[:LABEL]. Repeatable."),
    ] = None,
    reward_weight: Annotated[
        list[float] | None, typer.Option(metavar="WEIGHT", help="Repeat for each reward function.")
    ] = None,
    reward_range: Annotated[
        tuple[float, float] | None, typer.Option(metavar="LOW HIGH", help="Rewards that score 0 and 1.")
    ] = None,
    stop: Annotated[
        list[str] | None, typer.Option(metavar="TEXT", help="Stop string. Repeat for several.")
    ] = None,
    max_new_tokens: Annotated[
        int | None, typer.Option(min=1, max=32768, metavar="N", help="Token limit of a completion.")
    ] = None,
) -> int:
    """Evaluate one agent greedily. Options default to the run's own settings."""
    from symphony_fl.config.paths import resolve_data_path

    source = "" if tasks is None else resolve_data_path(str(tasks.expanduser()), Path.cwd())
    if Path(source).is_absolute() and not Path(source).exists():
        raise typer.BadParameter(
            f"{tasks}: must be a file, a folder or a hub dataset owner/name", param_hint="DATA"
        )
    loaded_run, chosen = _agent(run, agent, device)
    from symphony_fl.serving.evaluation import evaluate_adapter

    options = {
        "metric": metric,
        "prompt": prompt,
        "answer": answer,
        "template": template,
        "test_split": split,
        "config": config,
        "rewards": reward,
        "reward_weights": reward_weight,
        "reward_range": reward_range,
        "stop": stop,
    }
    rows = evaluate_adapter(
        loaded_run.policy(chosen),
        loaded_run.recipe,
        source,
        {key: value for key, value in options.items() if value},
        skill_name=skill,
        limit=most,
        max_new_tokens=max_new_tokens,
        report=_print_note,
        progress=_ProgressLines().update,
    )
    result = _summarize_rows(rows)
    for row in rows[:10]:
        print(f"  {row.score:.2f}  {row.prompt[-60:]!r} -> {row.completion[:60]!r}")
    for name, score in list(result["fields"].items())[:MAX_PRINTED_FIELDS]:
        print(f"field {name[:60]!r}: {100 * score:.1f} %")
    if (hidden := len(result["fields"]) - MAX_PRINTED_FIELDS) > 0:
        print(f"{hidden:,} rarer fields are listed by --json")
    subject = "this device" if device else f"agent {agent}"
    is_reward = metric == "reward" if metric else not loaded_run.recipe.has_answers
    if is_reward and result["reward"] is not None:
        print(f"{subject}: mean reward {result['reward']:.3f} on {len(rows)} tasks")
    else:
        if any(row.reward not in (None, row.score) for row in rows):
            print(f"mean reward: {result['reward']:.3f}")
        print(f"{subject}: {100 * result['score']:.1f} % of {len(rows)} tasks")
    write_result(json_file, {"agent": None if device else agent, **result, "tasks": list(map(asdict, rows))})
    return 0


def _summarize_rows(rows: list[Answered]) -> dict[str, Any]:
    """Average the scores as a run does: within each skill, then over the skills.

    A field is averaged over the rows whose answer has it. The most frequent fields come first.
    """
    names = dict.fromkeys(row.skill for row in rows)
    skills = {name: fmean(row.score for row in rows if row.skill == name) for name in names}
    rewards = [row.reward for row in rows if row.reward is not None]
    counts = Counter(name for row in rows for name in row.fields)
    totals: dict[str, float] = dict.fromkeys(counts, 0.0)
    for row in rows:
        for name, score in row.fields.items():
            totals[name] += score
    return {
        "score": fmean(skills.values()),
        "skills": skills,
        "fields": {name: totals[name] / count for name, count in counts.most_common()},
        "reward": fmean(rewards) if rewards else None,
    }


def _print_note(line: str) -> None:
    print(line, file=sys.stderr, flush=True)


class _ProgressLines:
    """Prints a line every few seconds while an evaluation lasts."""

    def __init__(self) -> None:
        self._printed = time.monotonic()

    def update(self, done: int, total: int) -> None:
        if not done or time.monotonic() - self._printed >= PROGRESS_SECONDS:
            self._printed = time.monotonic()
            _print_note(f"evaluating: {done:,} of {total:,} tasks")


def export(
    to: Annotated[Path, typer.Option("--to", metavar="FOLDER", help="New output directory.")],
    run: RunFolder = None,
    agent: AgentNumber = 0,
    hub: Annotated[
        str | None,
        typer.Option(
            "--push-to-hub",
            metavar="NAME",
            help="Also upload to this Hugging Face repository (private if new).",
        ),
    ] = None,
    public: Annotated[bool, typer.Option("--public", help="Make a new repository public.")] = False,
    device: DeviceFolder = None,
    last: Annotated[
        bool, typer.Option("--last", help="Export the last adapter instead of the best in validation.")
    ] = False,
) -> int:
    """Export one agent's adapter in PEFT format, with a model card."""
    folder = to.expanduser().resolve()
    if folder.exists():
        raise typer.BadParameter(f"{to}: already exists; choose a new directory", param_hint="--to")
    check_folder(str(to))
    if public and hub is None:
        raise typer.BadParameter("needs --push-to-hub", param_hint="--public")
    from symphony_fl.serving.run_folder import check_begun, is_completed
    from symphony_fl.storage.folders import named_run

    source = None if device else check_begun(named_run(run or run_of(None)))
    if hub is not None:
        from symphony_fl.serving.hub import check_hub

        check_hub(hub)
    if source is not None:
        _check_agent(source, agent)
    from symphony_fl.serving import export as exporter
    from symphony_fl.storage.best_adapter import read_best_adapter

    if source is None or is_completed(source):
        loaded_run, chosen = _agent(source or run, agent, device)
        exporter.export(loaded_run, chosen, folder, last=last)
        if not last and (best := read_best_adapter(chosen.home)) is not None:
            _print_note(
                f"exported the best adapter in validation, of round {best.round}; --last gives the last"
            )
    else:
        round = exporter.export_checkpoint(source, agent, folder, last=last)
        _print_note(f"the run has not completed; exported its checkpoint after round {round}")
    print(folder)
    if hub is not None:
        from symphony_fl.serving.hub import push

        print(push(folder, hub, public=public))
    return 0


def _check_agent(folder: Path, number: int) -> None:
    agents = len(json.loads((folder / "agents.json").read_text(encoding="utf-8")))
    if number >= agents:
        raise typer.BadParameter(f"{number}: must be 0 to {agents - 1}", param_hint="--agent")


def _agent(run: Path | None, agent_id: int, device: Path | None) -> tuple[FinishedRun, RunAgent]:
    if device is not None:
        if agent_id:
            raise typer.BadParameter("a device holds only its own adapter", param_hint="--agent")
        from symphony_fl.serving.device_run import DeviceRun  # loads torch

        local = DeviceRun(device.expanduser().resolve(), "" if run is None else run.name)
        return local, local.agents[0]
    folder = run_of(run)
    _check_agent(folder, agent_id)
    from symphony_fl.serving.finished_run import FinishedRun  # loads torch

    loaded_run = FinishedRun(folder)
    return loaded_run, loaded_run.agents[agent_id]
