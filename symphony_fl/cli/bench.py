"""`symphony bench`: benchmarks of the components on this machine."""

from __future__ import annotations

import json
import sys
from dataclasses import replace
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from symphony_fl.cli.arguments import ResultFile, check_replaceable, write_outputs, write_result
from symphony_fl.environment import require_gateway_extra
from symphony_fl.storage.outputs import list_plot_files

if TYPE_CHECKING:
    from rich.progress import Progress


def _declare_option(text: str, metavar: str | None = None, **limits: Any) -> Any:
    """Return a typer option with the help `text`, listed in the panel of `symphony bench learn`."""
    return typer.Option(help=text, metavar=metavar, rich_help_panel="Options for learn", **limits)


def bench(
    part: Annotated[
        Literal[
            "learn",
            "relay",
            "judges",
            "network",
            "injection",
            "feedback",
            "feedback-import",
            "feedback-exchange",
            "feedback-few",
            "feedback-selfplay",
            "feedback-privacy",
            "privacy",
            "refusals",
            "requests",
            "routing",
            "teaching",
            "verifier",
        ],
        typer.Argument(
            help="Component to measure. relay reports rounds per second and server memory by agent count."
        ),
    ],
    file: Annotated[
        Path | None,
        typer.Option(
            "--file", metavar="FILE", help="JSON Lines file of requests to evaluate (requests only)."
        ),
    ] = None,
    json_file: ResultFile = None,
    workload: Annotated[
        Literal["toy", "long", "short"] | None,
        _declare_option(
            "toy (default): many steps of the bundled model. long: one step on a 186-token prompt with 8 samples of "
            "160 tokens. short: one step on 8 classification prompts with 8 samples of up to 8 tokens. "
            "The options below require long or short."
        ),
    ] = None,
    model: Annotated[
        str | None, _declare_option("Model name or directory. Default: smollm2.", "NAME")
    ] = None,
    contenders: Annotated[
        str | None,
        _declare_option(
            "Comma-separated list of ours, modules (ours through transformers' modules) and trl. Default: all.",
            "NAMES",
        ),
    ] = None,
    prompts: Annotated[int | None, _declare_option("Prompts per step.", "N", min=1)] = None,
    completion_tokens: Annotated[int | None, _declare_option("Completion length.", "N", min=1)] = None,
    threads: Annotated[int | None, _declare_option("Threads per contender. Default: 1.", "N", min=1)] = None,
    memory: Annotated[
        str | None,
        _declare_option("Memory budget of ours and modules, such as 2.5GB. Default: free memory.", "SIZE"),
    ] = None,
    trl_setting: Annotated[
        list[str] | None, _declare_option("Override a GRPOConfig setting of trl. Repeatable.", "NAME=VALUE")
    ] = None,
    device: Annotated[
        Literal["auto", "cpu", "cuda", "mps"] | None,
        _declare_option("Device of all contenders. Default: cpu."),
    ] = None,
    dtype: Annotated[
        Literal["float32", "bfloat16", "float16"] | None,
        _declare_option("Type of the weights. Default: float32."),
    ] = None,
) -> int:
    """Measure a part of the system on this machine."""
    if file is not None and part != "requests":
        raise typer.BadParameter(f"applies only to `requests`, not to `{part}`", param_hint="--file")
    if workload is not None and part != "learn":
        raise typer.BadParameter("applies only to `symphony bench learn`", param_hint="--workload")
    options = {
        "model": model,
        "contenders": contenders,
        "prompts": prompts,
        "completion_tokens": completion_tokens,
        "threads": threads,
        "memory": memory,
        "trl_setting": trl_setting,
        "device": device,
        "dtype": dtype,
    }
    options = {name: value for name, value in options.items() if value is not None}
    step = None if workload == "toy" else workload
    if options and step is None:
        flag = "--" + next(iter(options)).replace("_", "-")
        raise typer.BadParameter(
            "requires `symphony bench learn --workload long` or `short`", param_hint=flag
        )
    result_file = Path(json_file).expanduser() if json_file else None
    plots = list_plot_files(result_file) if result_file and part in ("routing", "feedback-privacy") else []
    check_replaceable(plots, "--json")
    with _show_elapsed(part):
        results = _measure_step(step, options) if step else _measure(part, file)
    write_result(json_file, results)  # before the plots, which may fail
    with write_outputs(plots, "--json"):
        if part.startswith("feedback"):
            from symphony_fl.benchmarks.feedback.figures import shown

            print(shown(part, results, result_file))
        else:
            print(_format_routing(results, json_file) if part == "routing" else json.dumps(results, indent=2))
    return 0


def _show_elapsed(part: str) -> Progress:
    """Return a terminal display of the elapsed time, since some benchmarks take half an hour."""
    from rich.console import Console
    from rich.progress import Progress, SpinnerColumn, TimeElapsedColumn

    shown = Progress(
        SpinnerColumn("line"),
        "measuring {task.description}",
        TimeElapsedColumn(),
        console=Console(stderr=True),
        transient=True,
    )
    shown.add_task(part, total=None)
    return shown


def _measure(part: str, file: Path | None) -> Any:
    """Run the benchmark `part` and return its metrics. `file` holds the requests of the `requests` benchmark.

    The import is lazy because benchmarks load torch, and one loads TRL.
    """
    if part.startswith("feedback"):
        from symphony_fl.benchmarks.feedback.figures import run

        return run(part)
    if part == "requests":
        from symphony_fl.toy.requests.benchmark.figures import run as read_requests

        return read_requests(file and file.expanduser())
    if part == "teaching":
        require_gateway_extra()
    several = part in ("routing", "refusals")
    return import_module(f"symphony_fl.benchmarks.{part}{'.figures' if several else ''}").run()


def _measure_step(name: str, options: dict[str, Any]) -> Any:
    """Time one GRPO step of the workload `name` (long or short) in each implementation, and return the comparison.

    `options` are the command-line options that were given, and are modified. Raises BadParameter for an invalid one.
    """
    from symphony_fl.benchmarks.step.compare import CONTENDERS, compare_contenders
    from symphony_fl.benchmarks.step.workloads import WORKLOADS
    from symphony_fl.build.placement import select_accelerators
    from symphony_fl.config.explain import did_you_mean
    from symphony_fl.config.resources import parse_memory

    contenders = list(dict.fromkeys(options.pop("contenders", ",".join(CONTENDERS)).split(",")))
    for contender in contenders:
        if contender not in CONTENDERS:
            message = f"unknown contender {contender!r}{did_you_mean(contender, CONTENDERS)}"
            raise typer.BadParameter(message, param_hint="--contenders")
    if "trl_setting" in options and "trl" not in contenders:
        raise typer.BadParameter("requires the contender trl", param_hint="--trl-setting")
    if "memory" in options:
        if contenders == ["trl"]:
            raise typer.BadParameter("requires the contender ours or modules", param_hint="--memory")
        try:
            options["memory"] = parse_memory(options["memory"]) or None
        except ValueError as error:
            raise typer.BadParameter(str(error), param_hint="--memory") from None
    select_accelerators(options.get("device", "cpu"))
    settings = WORKLOADS[name].trl_settings | dict(map(_parse_setting, options.pop("trl_setting", ())))
    workload = replace(WORKLOADS[name], trl_settings=settings, **options)
    return compare_contenders(workload, contenders, lambda line: print(line, file=sys.stderr))


def _parse_setting(text: str) -> tuple[str, Any]:
    """Parse NAME=VALUE into the name and its YAML value. Raises BadParameter."""
    import yaml

    try:
        name, value = text.split("=", 1)
        return name, yaml.safe_load(value)
    except ValueError, yaml.YAMLError:
        raise typer.BadParameter(
            f"{text!r} must be NAME=VALUE with a YAML value", param_hint="--trl-setting"
        ) from None


def _format_routing(results: Any, json_file: str | None) -> str:
    """Return the routing benchmark's table. With a `json_file`, also plot the regret to a .png of the same name."""
    from symphony_fl.benchmarks.routing.figures import table
    from symphony_fl.reports.regret import plot_regret

    if json_file:
        plot_regret(results["requests"], results["curves"], Path(json_file).expanduser().with_suffix(".png"))
    return table(results)
