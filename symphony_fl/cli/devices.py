"""Commands of devices and networks: `network`, `up`, `control`, `status`, `key`."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer

from symphony_fl.cli.arguments import ResultFile, write_result
from symphony_fl.cli.members import network_folder

DEFAULT_PORT = 9092
LOCK_SECONDS = 10.0  # an agent process may still be exiting

DeviceDirectory = Annotated[
    str | None,
    typer.Option("--device", metavar="DIR", help="Device directory (default: ~/.symphony-fl/device)."),
]
Direct = Annotated[
    str,
    typer.Option(
        "--direct",
        metavar="IP:PORT",
        help="UDP listen address for other devices (default: any port, all interfaces).",
    ),
]
PrivacyUnit = Annotated[
    str | None,
    typer.Option(
        metavar="COLUMN", help="Column whose rows --epsilon protects together, such as a patient's."
    ),
]
Announce = Annotated[
    str,
    typer.Option(
        "--announce",
        metavar="IP:PORT",
        help="Public UDP address, if a router forwards the port.",
    ),
]
CpuShare = Annotated[
    float | None,
    typer.Option(
        "--cpu-share", metavar="FRACTION", help="Fraction of time spent training, from 0.01 to 1. Persists."
    ),
]
SelfPlay = Annotated[
    bool | None,
    typer.Option(
        "--self-play/--no-self-play", help="Keep training alone between runs. Persists.", show_default=False
    ),
]


def up(
    join: Annotated[
        str, typer.Option("--join", metavar="TEXT", help="Invitation printed by `train --peers` or `invite`.")
    ] = "",
    superlink: Annotated[
        str, typer.Option("--superlink", metavar="HOST:PORT", help="Network address, if --join is not used.")
    ] = "",
    number: Annotated[
        int | None,
        typer.Option("--number", min=0, metavar="N", help="Agent index from 0, if --join is not used."),
    ] = None,
    root_certificates: Annotated[
        str | None,
        typer.Option(
            "--root-certificates", metavar="FILE", help="The network's ca.pem (default: system certificates)."
        ),
    ] = None,
    insecure: Annotated[
        bool, typer.Option("--insecure", help="Disable TLS and authentication. For testing only.")
    ] = False,
    device: DeviceDirectory = None,
    memory: Annotated[
        float, typer.Option("--memory", min=0, metavar="GB", help="Free memory required to start.")
    ] = 1.0,
    disk: Annotated[
        float, typer.Option("--disk", min=0, metavar="GB", help="Required free disk space.")
    ] = 1.0,
    accelerator: Annotated[
        str,
        typer.Option(
            "--accelerator",
            metavar="NAME",
            help="Train on auto, cpu, cuda, cuda:1 or mps. Overrides the run's model.device.",
        ),
    ] = "none",
    longest: Annotated[
        float,
        typer.Option(
            "--longest", min=1, metavar="S", help="Restart an agent that is busy for more than S seconds."
        ),
    ] = 7200.0,
    threads: Annotated[
        int | None,
        typer.Option(
            "--threads", min=1, metavar="N", help="PyTorch threads. Overrides the run's limits.threads."
        ),
    ] = None,
    direct: Direct = "",
    announce: Announce = "",
    model: Annotated[
        list[str] | None,
        typer.Option(
            "--model",
            metavar="NAME",
            help="Allow and download a model, as NAME or NAME@REVISION. tiny and smollm2 need no flag. Repeatable.",
        ),
    ] = None,
    source: Annotated[
        list[str] | None,
        typer.Option(
            "--source",
            metavar="ENTRY",
            help="Allow runs to read exactly this source: NAME=PATH:SPLIT, adapter=PATH or feedback=PATH. Repeatable.",
        ),
    ] = None,
    data: Annotated[
        list[str] | None,
        typer.Option(
            "--data",
            metavar="[NAME=]PATH",
            help="Private dataset, SQLite file or folder of documents for the skill NAME. Repeatable.",
        ),
    ] = None,
    test: Annotated[
        list[str] | None,
        typer.Option(
            "--test",
            metavar="[NAME=]PATH",
            help="Private test file or folder for the skill NAME. Repeatable.",
        ),
    ] = None,
    reward: Annotated[
        list[str] | None,
        typer.Option(
            "--reward",
            metavar="[NAME=]FILE.py:FUNCTION",
            help="Reward function, NAME=MODULE:FUNCTION or NAME=model:MODEL[:LABEL], for the skill NAME. Repeatable.",
        ),
    ] = None,
    memory_limit: Annotated[
        str,
        typer.Option(
            "--memory-limit",
            metavar="SIZE",
            help="Memory budget, such as 6GB. Overrides the run's limits.memory.",
        ),
    ] = "auto",
    cpu_share: CpuShare = None,
    self_play: SelfPlay = None,
    unlabelled: Annotated[
        list[str] | None,
        typer.Option(
            metavar="[NAME=]PATH", help="Private rows without answers for the skill NAME. Repeatable."
        ),
    ] = None,
    questions: Annotated[
        list[str] | None,
        typer.Option(
            "--examples",
            "--questions",
            metavar="[NAME=]PATH",
            help="Private examples for the tools or the database of the skill NAME. Repeatable.",
        ),
    ] = None,
    writer: Annotated[
        list[str] | None,
        typer.Option(
            metavar="[NAME=]MODEL", help="Model or URL#MODEL that writes questions about that database."
        ),
    ] = None,
    no_server: Annotated[
        bool, typer.Option("--no-server", help="Connect to no network, and wait for `symphony start`.")
    ] = False,
    yes: Annotated[
        bool,
        typer.Option(
            "--yes", "-y", help="Accept the invitation's model and task, and share your labels' names."
        ),
    ] = False,
    env: Annotated[
        list[str] | None,
        typer.Option(
            metavar="[NAME=]FILE.py:CLASS", help="Private environment for the skill NAME. Repeatable."
        ),
    ] = None,
    tools: Annotated[
        list[str] | None,
        typer.Option(metavar="[NAME=]FILE.py", help="Private tools for the skill NAME. Repeatable."),
    ] = None,
    epsilon: Annotated[
        float | None,
        typer.Option(
            metavar="E", help="Privacy budget of this device over all runs. It is remembered; 0 removes it."
        ),
    ] = None,
    privacy_unit: PrivacyUnit = None,
    public: Annotated[
        list[str] | None,
        typer.Option(metavar="[NAME=]PATH", help="Like --data, for rows whose solutions peers may exchange."),
    ] = None,
    real_cells: Annotated[
        bool,
        typer.Option(
            "--real-cells",
            help="Allow training on real values of your database or tools, which peers can learn.",
        ),
    ] = False,
    share_count: Annotated[
        bool,
        typer.Option(
            "--share-count",
            help="Tell the founder your number of rows, which then sets your work and weight.",
        ),
    ] = False,
    prompt: Annotated[
        list[str] | None,
        typer.Option(
            metavar="[NAME=]COLUMN",
            help="Your input column, if the task names another. Repeat for each field.",
        ),
    ] = None,
    answer: Annotated[
        list[str] | None,
        typer.Option(metavar="[NAME=]COLUMN", help="Your answer column, if the task names another."),
    ] = None,
    label: Annotated[
        list[str] | None,
        typer.Option(metavar="YOURS=THEIRS", help="Read a label of your data as another. Repeatable."),
    ] = None,
) -> int:
    """Join a run of `train --peers`, or connect this device to a network until stopped."""
    from symphony_fl.config.allowed import REAL_CELLS
    from symphony_fl.config.bindings import Bindings
    from symphony_fl.config.resources import parse_memory
    from symphony_fl.edge.bindings import lacks_name, parse_bindings, parse_skill_bindings
    from symphony_fl.edge.device import Device, Needs
    from symphony_fl.edge.device import up as device_up
    from symphony_fl.edge.invitations import PEERS_PREFIX
    from symphony_fl.storage.folders import symphony_folder

    try:
        budget = parse_memory(memory_limit)
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint="--memory-limit") from None
    inputs = [
        values or []
        for values in (data, test, reward, unlabelled, questions, writer, env, tools, public, prompt, answer)
    ]
    is_peer = join and (
        yes or join.strip().startswith(PEERS_PREFIX) or any(map(lacks_name, data or public or env or ()))
    )
    if share_count and not is_peer:
        raise typer.BadParameter(
            "needs --join with an invitation of `train --peers`", param_hint="--share-count"
        )
    if yes and not join:
        raise typer.BadParameter("needs --join", param_hint="--yes")
    bindings = Bindings() if is_peer else parse_bindings(*inputs, labels=label or ())
    sources = list(source or ())
    if real_cells:
        sources.append(REAL_CELLS)
    options = (threads or 0, longest, direct, announce, model or [], sources, bindings, budget)
    needs = Needs(memory, disk, accelerator)
    folder = Path(device) if device else symphony_folder() / "device"
    root = Path(root_certificates).expanduser().resolve() if root_certificates else None
    register = None
    if no_server:
        if join or superlink or root or insecure:
            named = "--join, --superlink, --root-certificates and --insecure"
            raise typer.BadParameter(f"cannot be combined with {named}", param_hint="--no-server")
        number = _read_number(folder) if number is None else number
    if join:
        if superlink or number is not None or root or insecure:
            named = "--superlink, --number, --root-certificates and --insecure"
            raise typer.BadParameter(
                f"cannot be combined with {named}; the invitation already sets them", param_hint="--join"
            )
        if is_peer:
            from symphony_fl.cli.peers import follow_run, join_run

            peer = Device(
                folder, 0, "", None, False, *options, cpu_share, self_play, None, epsilon, privacy_unit
            )
            bind = partial(parse_skill_bindings, inputs, labels=label or ())
            return follow_run(join_run(join, peer, needs, bind, yes=yes, share_count=share_count))
        number, superlink, root, register = _accept_invitation(folder, join)
    if not (superlink or join or no_server) or number is None:
        raise typer.BadParameter(
            "is required unless both --superlink and --number are given", param_hint="--join"
        )
    joined = Device(
        folder,
        number,
        superlink,
        root,
        insecure,
        *options,
        cpu_share,
        self_play,
        register,
        epsilon,
        privacy_unit,
    )
    return 128 + device_up(joined, needs, _print_line)


def control(
    paused: Annotated[
        bool | None,
        typer.Option("--pause/--resume", help="Pause or resume training. Persists.", show_default=False),
    ] = None,
    cpu_share: CpuShare = None,
    self_play: SelfPlay = None,
    quote_documents: Annotated[
        bool | None,
        typer.Option(
            "--quote-documents/--no-quote-documents",
            help="Answer other devices from this device's documents and databases. Persists.",
            show_default=False,
        ),
    ] = None,
    device: DeviceDirectory = None,
) -> int:
    """Pause, resume or limit training on this device, and print its settings."""
    from symphony_fl.edge.control import update_control
    from symphony_fl.identity.key_file import KEY_FILE
    from symphony_fl.storage.folders import symphony_folder
    from symphony_fl.storage.private import EdgeError

    folder = Path(device or symphony_folder() / "device").expanduser()
    if not (folder / KEY_FILE).is_file():
        raise EdgeError(f"{folder}: is not a device directory; check --device, or run `symphony up` first")
    settings = update_control(
        folder, paused=paused, cpu_share=cpu_share, self_play=self_play, quote_documents=quote_documents
    )
    print(settings.describe())
    return 0


def _read_number(device: Path) -> int:
    """Return the agent index that an invitation stored in the device directory, or 0 without one."""
    from symphony_fl.edge.invitations import NUMBER

    file = device.expanduser() / NUMBER
    return int(file.read_text()) if file.is_file() else 0


def _accept_invitation(folder: Path, text: str) -> tuple[int, str, Path | None, Callable[[], object] | None]:
    """Store a run's invitation in the device `folder`, and register with the network. `text` may lack either part.

    Return the agent's index, the SuperLink's address, the path of its CA certificate, and a function that retries the
    registration if the server is down. Without a network, the last three are "", None and None.
    """
    from symphony_fl.edge.invitations import (
        AUTHORITY,
        NUMBER,
        RUN_INVITATION,
        UnreachableError,
        join,
        split_invitation,
    )
    from symphony_fl.edge.keys import node_key
    from symphony_fl.environment import require_extra
    from symphony_fl.storage.folders import write_atomically
    from symphony_fl.storage.private import private_folder

    to_network, to_run = split_invitation(text)
    device = private_folder(folder)
    if to_run is not None:
        require_extra("iroh", ["iroh"], "an autonomous run")
        write_atomically(device / NUMBER, str(to_run.number).encode())
        write_atomically(device / RUN_INVITATION, str(to_run).encode())
        if to_network is None:
            return to_run.number, "", None, None
    assert to_network is not None
    register = partial(join, to_network, device, node_key(device)[1])
    try:
        return to_network.number, to_network.superlink, register(), None
    except UnreachableError as error:
        if to_run is None:
            raise
        _print_line(f"{error}; joining the run through its members, and the network later")
        return to_network.number, to_network.superlink, device / AUTHORITY, register


def network(
    folder: Annotated[
        str | None,
        typer.Argument(
            metavar="DIR", help="Network directory (default: ~/.symphony-fl/network).", show_default=False
        ),
    ] = None,
    host: Annotated[
        str, typer.Option("--host", help="Listen address; 0.0.0.0 for all interfaces.")
    ] = "127.0.0.1",
    port: Annotated[int, typer.Option("--port", min=1, max=65535, help="Listen port.")] = DEFAULT_PORT,
    name: Annotated[
        list[str] | None,
        typer.Option(
            "--name", metavar="NAME", help="Host name or address that devices connect to. Repeatable."
        ),
    ] = None,
    certificate: Annotated[
        str | None,
        typer.Option("--certificate", metavar="FILE", help="Server certificate (default: generated)."),
    ] = None,
    key_file: Annotated[
        str | None, typer.Option("--key", metavar="FILE", help="Private key of the server certificate.")
    ] = None,
    authority: Annotated[
        str | None,
        typer.Option("--authority", metavar="FILE", help="Certificate of the signing authority."),
    ] = None,
) -> int:
    """Run a SuperLink with TLS and node authentication for devices to join."""
    from symphony_fl.edge.network import Network
    from symphony_fl.edge.network import network as run_network

    files = [
        Path(item).expanduser().resolve() if item else None for item in (certificate, key_file, authority)
    ]
    return 128 + run_network(Network(network_folder(folder), host, port, name or [], *files), _print_line)


def status(
    device: Annotated[
        str | None, typer.Option("--device", metavar="DIR", help="Show only this device.")
    ] = None,
    run: Annotated[
        str | None,
        typer.Option("--run", metavar="DIR", help="Show only this run: a directory, a name or newest."),
    ] = None,
    json_file: ResultFile = None,
) -> int:
    """Show the status of this device and of a run's agents."""
    from symphony_fl.edge.status import (
        describe_server,
        device_lines,
        device_status,
        newest_run,
        run_status,
        run_table,
    )
    from symphony_fl.storage.folders import MEMBER, is_locked, list_run_folders, named_run, symphony_folder
    from symphony_fl.storage.private import EdgeError

    has_selection = device is not None or run is not None
    folder = Path(device or symphony_folder() / "device").expanduser()
    runs = symphony_folder() / "runs"
    report: dict[str, Any] = {}
    has_left = list_run_folders(MEMBER) and not is_locked(folder / "up.lock")  # it ends with a run of peers
    if device is not None or (not has_selection and folder.exists() and not has_left):
        report["device"] = device_status(folder)
        print(f"device {folder}\n{device_lines(report['device'])}")
    if run is not None or (not has_selection and list_run_folders("history.jsonl")):
        where = newest_run(runs) if run in (None, "newest") else named_run(str(run))
        agents = run_status(where)
        server = describe_server(where, time.time())
        if (where / MEMBER).exists():
            server = "none; agent 0 is this device"
        report |= {"run": str(where), "server": server, "agents": [asdict(agent) for agent in agents]}
        print(f"run {where}\n  server: {server}\n{run_table(agents, time.time())}")
    if not report:
        raise EdgeError(f"{symphony_folder()}: no device or run found; pass --device or --run")
    write_result(json_file, report)
    return 0


def key(
    home_folder: Annotated[str, typer.Argument(metavar="DIR", help="Agent state directory.")],
    rotate: Annotated[
        bool, typer.Option("--rotate", help="Replace the key with a new one, signed by the old key.")
    ] = False,
    accept: Annotated[
        bool,
        typer.Option(
            "--accept",
            help="Accept the current key and pins after they were changed or removed.",
        ),
    ] = False,
    document: Annotated[bool, typer.Option("--document", help="Print the DID document as JSON.")] = False,
    service: Annotated[
        list[str] | None,
        typer.Option(
            "--service", metavar="TYPE=URL", help="Service endpoint for the DID document. Repeatable."
        ),
    ] = None,
) -> int:
    """Print, rotate or accept an agent's did:key. Create it if there is none."""
    from symphony_fl.identity.did_document import did_document
    from symphony_fl.identity.key_file import KEY_FILE, KeyFileError, open_key_file, rotate_key
    from symphony_fl.storage.folders import locked, made

    if rotate and accept:
        raise typer.BadParameter("cannot be combined with --rotate", param_hint="--accept")
    services = [tuple(entry.split("=", 1)) for entry in service or ()]
    if services and not document:
        raise typer.BadParameter("needs --document", param_hint="--service")
    for entry in services:
        if len(entry) != 2 or not entry[0].isidentifier() or "://" not in entry[1]:
            raise typer.BadParameter(f"{'='.join(entry)!r}: must be TYPE=URL", param_hint="--service")
    home = made(Path(home_folder).expanduser())
    with locked(
        home / "home.lock",
        LOCK_SECONDS,
        KeyFileError(f"{home}: another process is using this state directory"),
    ):
        path = home / KEY_FILE
        did = (rotate_key(path) if rotate else open_key_file(path, accept=accept)).did
    print(json.dumps(did_document(did, services), indent=2) if document else did)
    return 0


def _print_line(line: str) -> None:
    """Print a line with the prefix "symphony: ", and flush it."""
    print(f"symphony: {line}", flush=True)
