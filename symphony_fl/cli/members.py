"""Commands for the members of a network or an autonomous run: `start`, `invite`, `revoke`, `devices`."""

from __future__ import annotations

import shlex
import sys
import time
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from symphony_fl.cli.arguments import ResultFile, Settings, check_folder, complete_recipe, write_result

if TYPE_CHECKING:
    from symphony_fl.config.options import Recipe

Network = Annotated[
    str | None,
    typer.Argument(
        metavar="DIR", help="Network directory (default: ~/.symphony-fl/network).", show_default=False
    ),
]
Run = Annotated[
    str | None,
    typer.Option(
        "--run", metavar="DIR", help="Autonomous run, as a directory or name (default: the network's)."
    ),
]
Hours = Annotated[
    float, typer.Option("--hours", min=0.01, max=8760, help="Lifetime of an invitation, in hours.")
]


def start(
    recipe: Annotated[
        str,
        typer.Argument(
            metavar="RECIPE", help="Autonomous recipe, by name or file.", autocompletion=complete_recipe
        ),
    ],
    settings: Settings = None,
    device: Annotated[
        str | None,
        typer.Option(
            "--device", metavar="DIR", help="The first device, running here (default: ~/.symphony-fl/device)."
        ),
    ] = None,
    run_dir: Annotated[
        str | None,
        typer.Option(
            "--run-dir",
            metavar="DIR",
            help="Directory for the operator's key (default: a new one under ~/.symphony-fl/runs).",
            callback=check_folder,
        ),
    ] = None,
    hours: Hours = 24.0,
) -> int:
    """Start an autonomous run without a server, and print an invitation for each other device."""
    from symphony_fl.build.checks import check_recipe
    from symphony_fl.config.recipe import RecipeError, load_recipe
    from symphony_fl.edge.membership import start_run
    from symphony_fl.launch.flower import new_run_folder
    from symphony_fl.storage.folders import quote_path

    checked = check_recipe(load_recipe(recipe, settings or ()), local=False)
    if not checked.autonomous:
        raise RecipeError(
            f"strategy = {checked.strategy.name!r}: needs a server; add strategy=autonomous exchange.transport=iroh"
        )
    folder = new_run_folder(checked) if run_dir is None else Path(run_dir).expanduser().resolve()
    if (folder / "recipe.json").exists():
        raise RecipeError(
            f"--run-dir {folder}: already contains a run; invite more devices with: symphony invite --run"
        )
    print("waiting for the device to load the model ...", file=sys.stderr, flush=True)
    run = start_run(checked, folder, _locate_device(device))
    print(
        f"folder {folder}\nTraining starts when {checked.agents} devices have joined. On each other device, run one of:"
    )
    for agent_id in sorted(set(range(checked.agents)) - run.keys.keys()):
        print(f"symphony up {_list_required_options(checked)}--join {run.invite(agent_id, hours)}")
    print(
        f"End the run with: symphony stop {quote_path(folder)} --device {quote_path(_locate_device(device))}"
    )
    return 0


def invite(
    number: Annotated[int, typer.Option("--number", min=0, metavar="N", help="Agent index, from 0.")],
    server: Annotated[
        str,
        typer.Option(
            "--server",
            metavar="HOST:PORT",
            help="Address at which devices reach the network. Optional with a run.",
        ),
    ] = "",
    folder: Network = None,
    hours: Hours = 24.0,
    run: Run = None,
    device: Annotated[
        str | None,
        typer.Option(
            "--device", metavar="DIR", help="A member on this machine, which knows the current addresses."
        ),
    ] = None,
) -> int:
    """Print an invitation for one device to join this machine's network, and its autonomous run if there is one."""
    from symphony_fl.edge.invitations import invite as invite_to_network
    from symphony_fl.edge.keys import CA
    from symphony_fl.edge.membership import OperatedRun
    from symphony_fl.edge.network import check_runs

    network = network_folder(folder)
    run_folder = _find_run(folder, run)
    if run_folder is None and (device or not server):
        problem = (
            "needs --run" if device else "is required unless the invitation is to an autonomous run (--run)"
        )
        raise typer.BadParameter(problem, param_hint="--device" if device else "--server")
    parts = []
    if run_folder is not None:
        operated = OperatedRun(run_folder)
        if server and not run and (number in operated.keys or operated.recipe.aggregates):
            print(
                f"symphony: number {number} cannot join run {operated.name}; it takes part in later runs",
                file=sys.stderr,
            )
        else:
            parts.append(str(operated.invite(number, hours, Path(device).expanduser() if device else None)))
    if server:
        if not (parts and (network / CA).exists()):  # the run's members stand in for a server that is down
            check_runs(network)
        parts.insert(0, str(invite_to_network(network, server, number, hours)))
    print("/".join(parts))
    return 0


def revoke(
    number: Annotated[int | None, typer.Argument(metavar="[N]", min=0, help="The device's number.")] = None,
    network: Annotated[
        str | None,
        typer.Option("--network", metavar="DIR", help="Network directory (default: ~/.symphony-fl/network)."),
    ] = None,
    run: Run = None,
    device: Annotated[
        str | None,
        typer.Option(
            "--device", metavar="DIR", help="Another member on this machine, which receives the order."
        ),
    ] = None,
    token: Annotated[
        str | None, typer.Option("--token", metavar="TOKEN", help="Token printed by `symphony revoke N`.")
    ] = None,
) -> int:
    """Remove a device from this machine's network and its autonomous run, for good."""
    from symphony_fl.edge.invitations import remove_invited
    from symphony_fl.edge.membership import OperatedRun, deliver_revocation, find_last_run
    from symphony_fl.storage.folders import named_run
    from symphony_fl.storage.private import EdgeError

    if (number is None) == (token is None) or (token and (run or network)):
        raise typer.BadParameter("give either a device's number, or --token and at most --device")
    if number is not None:
        where = network_folder(network)
        folder = named_run(run) if run else find_last_run(where)
        if folder is None and device:
            raise typer.BadParameter("needs --run", param_hint="--device")
        token = None if folder is None else OperatedRun(folder).revoke(number)
        manual = f"if its key is in {where / 'nodes'}, delete that file"
        if (network or not run) and remove_invited(where, number):
            print(f"Device {number} is no longer admitted to the network {where}.")
        elif token is None:
            raise EdgeError(
                f"{where}: has no autonomous run, and no record of inviting number {number}; {manual}"
            )
        elif network or not run:
            print(f"The network has no record of inviting number {number}; {manual}.")
        if token is None:
            return 0
        if device is None:
            print("A running server sends the order to the devices. Otherwise, run this on any other member:")
            print(f"  symphony revoke --device DIR --token {token}")
            return 0
    assert token is not None
    revoked, round = deliver_revocation(_locate_device(device), token)
    print(f"Device {revoked} is revoked from round {round}. The order spreads by gossip.")
    return 0


def devices(
    run: Annotated[
        str | None,
        typer.Option(
            "--run", metavar="DIR", help="Show the server's view of this run (default: the newest)."
        ),
    ] = None,
    device: Annotated[
        str | None,
        typer.Option(
            "--device", metavar="DIR", help="Show this running device's view of its autonomous run."
        ),
    ] = None,
    json_file: ResultFile = None,
) -> int:
    """List a run's devices: number, key, state and last contact."""
    from symphony_fl.edge.member import read_member
    from symphony_fl.edge.membership import list_peer_devices, list_run_devices
    from symphony_fl.edge.status import align_columns, newest_run
    from symphony_fl.launch.progress import format_age
    from symphony_fl.storage.folders import MEMBER, list_run_folders, named_run, symphony_folder

    if run and device:
        raise typer.BadParameter("cannot be combined with --run", param_hint="--device")
    has_only_device = not run and _locate_device(None).exists() and not list_run_folders("history.jsonl")
    if device or has_only_device:
        source = _locate_device(device)
        entries = list_peer_devices(source)
    else:
        source = named_run(run) if run else _find_run(None, None) or newest_run(symphony_folder() / "runs")
        if (source / MEMBER).exists():  # only the device knows the other members
            entries = list_peer_devices(read_member(source).device.folder)
        else:
            entries = list_run_devices(source, time.time())
    rows = [(str(one.number), one.key, one.state, format_age(one.contact_seconds)) for one in entries]
    print(f"{source}\n{align_columns([('number', 'key', 'state', 'last contact'), *rows])}")
    write_result(json_file, {"devices": [asdict(entry) for entry in entries]})
    return 0


def network_folder(named: str | None) -> Path:
    """Return the named network directory, or the default one."""
    from symphony_fl.storage.folders import symphony_folder

    return Path(named).expanduser().resolve() if named else symphony_folder() / "network"


def _list_required_options(recipe: Recipe) -> str:
    """Return the options of `symphony up` without which a device rejects the recipe, each followed by a space."""
    from symphony_fl.config.allowed import SHIPPED_MODELS
    from symphony_fl.training.shared_task import name_model

    words = [] if (model := name_model(recipe)) in SHIPPED_MODELS else ["--model", model]
    for rows in recipe.tasks.rows:
        if rows.needs_data:
            words += ["--data", f"{rows.name}=FILE"]
        if rows.test or recipe.privacy.epsilon:
            words += ["--test", f"{rows.name}=TEST_FILE"]
        if rows.env:
            words += ["--env", f"{rows.name}=FILE.py:CLASS"]
        words += ["--tools", f"{rows.name}=FILE.py"] * len(rows.tools)
        words += ["--reward", f"{rows.name}=FILE.py:FUNCTION"] * len(rows.rewards)
    for entry in (*recipe.tasks.sources, *recipe.tasks.tests):
        words += ["--source", entry]
    return "".join(f"{shlex.quote(word)} " for word in words)


def _find_run(network: str | None, run: str | None) -> Path | None:
    """Return the directory of the named `run`, or else of the network's unfinished autonomous run; None without one."""
    from symphony_fl.edge.membership import find_active_run
    from symphony_fl.storage.folders import named_run

    return named_run(run) if run else find_active_run(network_folder(network))


def _locate_device(named: str | None) -> Path:
    """Return the named device directory, or the default one in the Symphony directory."""
    from symphony_fl.storage.folders import symphony_folder

    return Path(named or symphony_folder() / "device").expanduser()
