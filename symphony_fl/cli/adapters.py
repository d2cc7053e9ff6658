"""`chat`, `eval`, `export`: one agent's adapter, without the network around it."""

from __future__ import annotations

import json
import math
import sys
import time
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from symphony_fl.cli.arguments import ResultFile, check_folder, write_result
from symphony_fl.cli.gateway import RunFolder, announce_run, run_of
from symphony_fl.data.errors import RowError
from symphony_fl.errors import printable

if TYPE_CHECKING:
    from symphony_fl.serving.evaluation import Answered
    from symphony_fl.serving.finished_run import FinishedRun, RunAgent
    from symphony_fl.tools.short_calls import Call

PROGRESS_SECONDS = 5.0
PIPED_PROGRESS_SECONDS = 30.0
MAX_PRINTED_FIELDS = MAX_PRINTED_LABELS = 20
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
SplitName = Annotated[
    str, typer.Option(metavar="NAME", help="Split of a folder or hub dataset. Default: test.")
]
SheetOrConfig = Annotated[
    str, typer.Option(metavar="NAME", help="Hub dataset configuration, or workbook sheet.")
]
Constrain = Annotated[
    bool,
    typer.Option(
        help="Give a classifier's label, a reward run's result or checked tool calls, or else the whole completion."
    ),
]
BaseModel = Annotated[
    bool, typer.Option("--base", help="Use the base model without the adapter, for comparison.")
]
MaxNewTokens = Annotated[
    int | None, typer.Option(min=1, max=32768, metavar="N", help="Token limit of a completion.")
]


def chat(
    run: RunFolder = None,
    agent: AgentNumber = 0,
    device: DeviceFolder = None,
    skill: SkillName = "",
    constrain: Constrain = True,
    base: BaseModel = False,
) -> int:
    r"""Send lines to one agent's model, with the run's prompts (\n: a new line). An empty line ends it."""
    loaded_run, chosen = load_agent(run, agent, device)
    from symphony_fl.learning.skills.base import NOT_SURE
    from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
    from symphony_fl.learning.skipped import Unusable
    from symphony_fl.learning.tasks.task_sampler import held_out
    from symphony_fl.serving.chat_session import ChatSession
    from symphony_fl.serving.predictor import Predictor
    from symphony_fl.serving.replies import render_input

    recipe = loaded_run.select_recipe(chosen)
    predictor = Predictor.from_run(loaded_run, chosen, skill)
    if base:
        predictor = predictor.remove_adapter()
    selected = predictor.skill
    policy = loaded_run.policy(chosen)
    if selected is not None or recipe.tasks.rows:
        try:
            example = render_input(policy, recipe, selected, "YOUR LINE").text
        except RowError:  # several environments
            example = "ENVIRONMENT: YOUR LINE"
    else:
        example = held_out([skill or recipe.tasks.skills[0]], 1, recipe.tasks.held_out_seed)[0].prompt
    is_conversation = isinstance(selected, PromptAnswer) and selected.checks
    opening = "it remembers the conversation" if is_conversation else f"example prompt: {example!r}"
    print(f"{_name_subject(agent, device, base)}; {opening}")
    console = _Console()
    predictor.permit_calls(predictor.runs_tools and console.approve)
    session = ChatSession(predictor, constrain=constrain)
    while text := console.read_request():
        try:
            reply = session.answer(text)
        except (ValueError, Unusable) as error:
            print(f"not answered: {error}")
            continue
        if reply.confidence is None:
            print(f"not answered: {reply.problem}")
            continue
        if predictor.runs_tools:
            print("\n".join(printable(line, len(line)) for line in reply.completion.split("\n")))
            continue
        origin = f"; {'replaced' if reply.replaced else 'read in'} {reply.completion!r}"
        is_verbatim = reply.answer == reply.completion.strip()
        print(f"{reply.answer}  ({100 * reply.confidence:.0f} % sure{'' if is_verbatim else origin})")
        if reply.unsure:
            print(NOT_SURE)
        if isinstance(selected, PromptAnswer) and (details := selected.describe_answer(reply.answer)):
            print(details)
    return 0


def _name_subject(agent: int, device: Path | None, is_base: bool) -> str:
    """Return the name of the model that answers."""
    if is_base:
        return "the base model"
    return "this device" if device else f"agent {agent}"


class _Console:
    """The user's requests, and their consent to tool calls."""

    def __init__(self) -> None:
        self._next = ""
        self._trusted: set[str] = set()

    def read_request(self) -> str:
        """Return one input line, in which a typed backslash-n is a line break."""
        text, self._next = self._next or _read_line("> "), ""
        return text.replace("\\n", "\n")

    def approve(self, call: Call) -> bool:
        """Show a call and ask whether it shall run. Any other text than an answer declines, and is the next request."""
        from symphony_fl.tools.short_calls import format_call

        if call["name"] in self._trusted:
            return True
        shown = format_call(call)
        line = _read_line(f"{printable(shown, len(shown))} may write. Run it? [y/N/always] ")
        answer = line.strip().casefold()
        if answer == "always":
            self._trusted.add(call["name"])
        elif answer not in ("y", "yes", "n", "no", ""):
            self._next = line
        return answer in ("y", "yes", "always")


def _read_line(prompt: str) -> str:
    """Return one input line, or "" at the end of the input."""
    try:
        return input(prompt)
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
    split: SplitName = "",
    config: SheetOrConfig = "",
    reward: Annotated[
        list[str] | None,
        typer.Option(
            metavar="FILE:FUNCTION",
            help="TRL or verl reward as FILE.py:NAME or MODULE:NAME, or model:NAME[:LABEL]. Repeatable.",
        ),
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
    max_new_tokens: MaxNewTokens = None,
    errors: Annotated[
        int, typer.Option(min=0, metavar="N", help="Wrong answers to list, the lowest scores first.")
    ] = 10,
    alone: Annotated[
        bool,
        typer.Option("--alone", help="Also train alone for the same steps, and show what joining gained."),
    ] = False,
    base: BaseModel = False,
) -> int:
    """Evaluate one agent greedily. Options default to the run's own settings."""
    if base and alone:
        raise typer.BadParameter(
            "compares the agent, not the base model; remove --base", param_hint="--alone"
        )
    source = "" if tasks is None else resolve_source(tasks)
    loaded_run, chosen = load_agent(run, agent, device)
    from symphony_fl.cli.alone import plan_control, report_gain, train_control
    from symphony_fl.config.paths import resolve_reward_path
    from symphony_fl.serving.evaluation import evaluate_adapter
    from symphony_fl.serving.scores import summarize_rows

    options = {
        "metric": metric,
        "prompt": prompt,
        "answer": answer,
        "template": template,
        "test_split": split,
        "config": config,
        "rewards": [resolve_reward_path(entry, Path.cwd()) for entry in reward or ()],
        "reward_weights": reward_weight,
        "reward_range": reward_range,
        "stop": stop,
    }
    control = plan_control(loaded_run) if alone else None
    evaluate = partial(
        evaluate_adapter,
        recipe=loaded_run.select_recipe(chosen),
        source=source,
        changes={key: value for key, value in options.items() if value},
        skill_name=skill,
        limit=most,
        max_new_tokens=max_new_tokens,
        report=print_note,
        progress=ProgressLines().update,
    )
    policy = loaded_run.policy(chosen)
    if base:
        policy.set(0 * policy.get())
    rows = evaluate(policy, predict=True)
    result = summarize_rows(rows)
    is_reward = metric == "reward" if metric else not loaded_run.recipe.has_answers
    _print_errors(rows, errors, is_reward=is_reward)
    _print_parts(result, "kind" if any(one.kinds for one in loaded_run.recipe.tasks.rows) else "field")
    if result["replaced"]:
        print(
            f"{result['replaced']:,} of {len(rows):,} completions give no label and are scored as written; predict "
            f"replaces each by the most probable label, which is right for {result['replaced_right']:,}"
        )
    subject = _name_subject(agent, device, base)
    if is_reward and result["reward"] is not None:
        if bounds := result["reward_interval"]:
            print(f"95 % confidence interval: {bounds[0]:.3f} to {bounds[1]:.3f}")
        print(f"{subject}: mean reward {result['reward']:.3f} on {len(rows)} tasks")
    else:
        if any(row.reward not in (None, row.score) for row in rows):
            print(f"mean reward: {result['reward']:.3f}")
        if bounds := result["interval"]:
            print(f"95 % confidence interval: {100 * bounds[0]:.1f} to {100 * bounds[1]:.1f} %")
        print(f"{subject}: {100 * result['score']:.1f} % of {len(rows)} tasks")
    if control is not None:
        recipe, folder = control
        result["alone"] = report_gain(rows, evaluate(train_control(recipe, folder)), recipe)
    write_result(
        json_file, {"agent": None if device or base else agent, **result, "tasks": list(map(asdict, rows))}
    )
    return 0


def _print_errors(rows: list[Answered], limit: int, *, is_reward: bool) -> None:
    """Print up to `limit` wrong answers, the lowest scores first; with `is_reward`, the lowest-reward completions."""
    if is_reward:
        wrong = sorted(rows, key=lambda row: -math.inf if row.reward is None else row.reward)
    else:
        wrong = sorted((row for row in rows if row.score < 1), key=lambda row: row.score)
    if not wrong or not limit:
        return
    hint = f"; --errors N or --json lists more than {limit}" if len(wrong) > limit else ""
    print(f"lowest rewards{hint}:" if is_reward else f"wrong answers: {len(wrong):,} of {len(rows):,}{hint}")
    for row in wrong[:limit]:
        print(f"  {printable(row.location or row.skill)}: {(row.input or row.prompt)[-100:]!r}")
        if is_reward:
            print(
                f"    reward {'none' if row.reward is None else f'{row.reward:.3f}'} for {row.completion[:200]!r}"
            )
        else:
            credit = f", score {row.score:.2f}" if row.score else ""
            print(f"    gold {row.answer[:200]!r}, got {row.completion[:200]!r}{credit}")


def _print_parts(result: dict[str, Any], part: str) -> None:
    """Print the breakdown in a `summarize_rows` result: scores by skill, by label, and by `part`: field or kind."""
    from symphony_fl.reports.tables import Table

    for name, score in result["skills"].items() if len(result["skills"]) > 1 else ():
        print(f"skill {name}: {100 * score:.1f} %")
    if labels := sorted(result["labels"].items(), key=lambda item: item[1]["f1"]):
        metrics = ("precision", "recall", "f1")
        cells = tuple(
            (label[:60], f"{scores['rows']:,}", *(f"{scores[name]:.2f}" for name in metrics))
            for label, scores in labels[:MAX_PRINTED_LABELS]
        )
        print(Table("labels", "", ("label", "rows", *metrics), cells).text(), end="\n\n")
    if (hidden := len(labels) - MAX_PRINTED_LABELS) > 0:
        print(f"{hidden:,} labels with higher scores are listed by --json")
    for name, score in list(result["fields"].items())[:MAX_PRINTED_FIELDS]:
        print(f"{part} {name[:60]!r}: {100 * score:.1f} %")
    if (hidden := len(result["fields"]) - MAX_PRINTED_FIELDS) > 0:
        print(f"{hidden:,} rarer {part}s are listed by --json")


def resolve_source(data: Path) -> str:
    """Return the absolute path of a DATA argument, or its hub name. Raises BadParameter if the path does not exist."""
    from symphony_fl.config.paths import resolve_data_path

    source = resolve_data_path(str(data.expanduser()), Path.cwd())
    if Path(source).is_absolute() and not Path(source).exists():
        raise typer.BadParameter(
            f"{data}: must be a file, a folder or a hub dataset owner/name", param_hint="DATA"
        )
    return source


def print_note(line: str) -> None:
    """Print a line to standard error."""
    print(printable(line, len(line)), file=sys.stderr, flush=True)


class ProgressLines:
    """Prints a line every few seconds while a job lasts, or every half minute to a pipe."""

    def __init__(self, activity: str = "evaluating", unit: str = "tasks") -> None:
        self._activity = activity
        self._unit = unit
        self._interval = PROGRESS_SECONDS if sys.stderr.isatty() else PIPED_PROGRESS_SECONDS
        self._printed = time.monotonic()

    def update(self, done: int, total: int) -> None:
        """Print "activity: done of total unit" to standard error if `done` is 0 or the interval has passed."""
        if not done or time.monotonic() - self._printed >= self._interval:
            self._printed = time.monotonic()
            print_note(f"{self._activity}: {done:,} of {total:,} {self._unit}")


def export(
    to: Annotated[Path, typer.Option("--to", metavar="FOLDER", help="New output directory.")],
    run: RunFolder = None,
    agent: AgentNumber = 0,
    hub: Annotated[
        str | None,
        typer.Option(
            "--push-to-hub",
            metavar="NAME",
            help="Also upload to this private Hugging Face repository.",
        ),
    ] = None,
    public: Annotated[
        bool, typer.Option("--public", help="Create a public repository, or upload to one.")
    ] = False,
    device: DeviceFolder = None,
    last: Annotated[
        bool, typer.Option("--last", help="Export the last adapter instead of the best one.")
    ] = False,
    merge: Annotated[
        bool, typer.Option("--merge", help="Write a plain Transformers model instead of an adapter.")
    ] = False,
    ollama: Annotated[bool, typer.Option("--ollama", help="Merge, and add a Modelfile for Ollama.")] = False,
    skill: Annotated[
        str, typer.Option("--skill", metavar="NAME", help="Skill of the Modelfile, if the run has several.")
    ] = "",
) -> int:
    """Export one agent's adapter in PEFT format, or merged into its model, with a model card."""
    folder = to.expanduser().resolve()
    if folder.exists():
        raise typer.BadParameter(f"{to}: already exists; choose a new directory", param_hint="--to")
    check_folder(str(to))
    if public and hub is None:
        raise typer.BadParameter("needs --push-to-hub", param_hint="--public")
    if skill and not ollama:
        raise typer.BadParameter("needs --ollama", param_hint="--skill")
    from symphony_fl.serving.run_folder import check_begun, is_completed
    from symphony_fl.storage.folders import named_run

    source = None if device else check_begun(named_run(run or run_of(None)))
    if source and run:
        announce_run(source)
    if hub is not None:
        from symphony_fl.serving.hub import check_hub

        check_hub(hub)
    if source is not None:
        _check_agent(source, agent)
    from symphony_fl.serving import export as exporter
    from symphony_fl.serving.finished_run import FinishedRun
    from symphony_fl.storage.best_adapter import read_exported_round

    form = exporter.ExportForm(merge or ollama, ollama, skill, print_note)
    if source is None or is_completed(source):
        loaded_run = load_agent(run, agent, device)[0] if source is None else FinishedRun(source)
        chosen = loaded_run.agents[agent]
        _announce_model(loaded_run, agent)
        exporter.export(loaded_run, chosen, folder, last=last, form=form)
        if last:
            print_note("exported the last adapter")
        elif (best := read_exported_round(chosen.home)) is not None:
            print_note(f"exported the best adapter, of round {best}; --last gives the last")
    else:
        round = exporter.export_checkpoint(source, agent, folder, last=last, form=form)
        print_note(f"the run has not completed; exported its checkpoint after round {round}")
    print(folder)
    if hub is not None:
        from symphony_fl.serving.hub import push

        with exporter.hide_base_path(folder):
            print(push(folder, hub, public=public))
    return 0


def _announce_model(run: FinishedRun, agent: int) -> None:
    """Print an agent's base model if others of the run may differ."""
    if run.recipe.cohorts.models:
        model = run.select_recipe(run.agents[agent]).model.name
        print_note(f"using {model}" + "; --agent selects another cohort" * (len(run.agents) > 1))


def _check_agent(folder: Path, number: int) -> None:
    """Raise BadParameter unless the run in `folder` has an agent with the index `number`."""
    agents = len(json.loads((folder / "agents.json").read_text(encoding="utf-8")))
    if number >= agents:
        raise typer.BadParameter(f"{number}: must be 0 to {agents - 1}", param_hint="--agent")


def load_agent(run: Path | None, agent_id: int, device: Path | None) -> tuple[FinishedRun, RunAgent]:
    """Return a finished run (default: the latest) and its agent `agent_id`, and print the choice to standard error.

    With a `device` directory, return that device's copy of the run and its only agent. Raises BadParameter for an
    agent that the run or device lacks.
    """
    if device is not None:
        if agent_id:
            raise typer.BadParameter("a device holds only its own adapter", param_hint="--agent")
        from symphony_fl.serving.device_run import DeviceRun  # loads torch

        local = DeviceRun(device.expanduser().resolve(), "" if run is None else run.name)
        print_note(f"run {local.folder.name} on the device {device}")
        return local, local.agents[0]
    folder = run_of(run)
    _check_agent(folder, agent_id)
    from symphony_fl.serving.finished_run import FinishedRun  # loads torch

    loaded_run = FinishedRun(folder)
    _announce_model(loaded_run, agent_id)
    return loaded_run, loaded_run.agents[agent_id]
