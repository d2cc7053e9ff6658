"""`symphony up`: start and supervise the programs of one device.

    FOLDER/ (0700)   key, node.key, node.pub   the device's identity (`keys.py`)
                     agent.sock, homes/        the agent process's
                     bindings.json             the owner's data and reward functions
                     resources.json            the owner's threads, memory budget and accelerator
                     control.json              the owner's pause, CPU share and self-play settings
                     secret                    between SuperNode and executor
                     flwr/, logs/              Flower's files; each program's log

Three programs: the agent process, with the model in it; Flower's SuperNode; and the executor, which hands the node's
messages to the agent. The last two are one unit: a node that comes back has a new port and a new secret. Only the code
installed here runs: no bundle that comes with a run is fetched, and with a Flower that is not known nothing starts.
"""

from __future__ import annotations

import json
import os
import shutil
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from pathlib import Path

from symphony_fl.config.bindings import Bindings
from symphony_fl.config.resources import Resources, read_resources, write_resources
from symphony_fl.config.rows import is_model_writer
from symphony_fl.edge.addresses import check_address
from symphony_fl.edge.bindings import write_bindings
from symphony_fl.edge.control import Control, update_control
from symphony_fl.edge.downloads import download_models
from symphony_fl.edge.frames import HEALTH, OK, connect, receive_frame, send_frame
from symphony_fl.edge.invitations import ACTIVE_RUN, RUN_INVITATION, UnreachableError
from symphony_fl.edge.keys import identity, node_key
from symphony_fl.edge.node_log import Connection, last_words, why_node_ended
from symphony_fl.edge.notices import Notices
from symphony_fl.edge.supervisor import Program, Supervisor, Unit
from symphony_fl.environment import APP_FOLDER, PYTHON, build_child_environment, require_extra
from symphony_fl.learning.model.free_memory import read_free_memory
from symphony_fl.learning.model.hardware import Accelerator, is_cpu, probe_hardware
from symphony_fl.learning.privacy.budget import Budget, read_budget, write_budget
from symphony_fl.storage.folders import locked, write_atomically
from symphony_fl.storage.private import EdgeError, private_folder

HEALTH_SECONDS = 5.0  # timeout of a health check
REGISTER_SECONDS = 15.0  # between attempts to join a network that was down
GIGABYTE = 1 << 30
FLOWER = {
    "FLWR_TELEMETRY_ENABLED": "0",
    "FLWR_DISABLE_UPDATE_CHECK": "1",
    "FLWR_DISABLE_RUNTIME_DEPENDENCY_INSTALLATION": "1",
    "TOKENIZERS_PARALLELISM": "false",
    "PYTHONUNBUFFERED": "1",
}


@dataclass(frozen=True)
class Device:
    """A device as its owner describes it.

    Attributes
    ----------
    folder : the private device directory
    number : the agent's number in the runs it takes part in
    superlink : host:port; empty for a device without a server
    root_certificates : of the SuperLink; None for those of the system
    insecure : no TLS, hence no node authentication
    threads : PyTorch threads; 0 follows the run's `limits.threads`
    longest : seconds an agent may be busy with one message before it counts as hung
    direct : ip:port where neighbours reach the agent in a run with direct transport; empty for any
    announce : ip:port under which they do, where a router stands between; empty for none
    models, sources : the resources that received recipes may use besides the bundled ones (`allowed.py`)
    bindings : the owner's data, test files and reward functions
    memory_limit : the agent's memory budget in bytes; 0 follows the run's `limits.memory`
    cpu_share, self_play : see `control.py`; None keeps the stored setting
    register : joins the network, if that is still to be done; it raises EdgeError while it fails
    epsilon, privacy_unit : the owner's privacy budget for all runs, 0 for none; None keeps the stored setting
    """

    folder: Path
    number: int
    superlink: str
    root_certificates: Path | None
    insecure: bool
    threads: int = 0
    longest: float = 7200.0
    direct: str = ""
    announce: str = ""
    models: Sequence[str] = ()
    sources: Sequence[str] = ()
    bindings: Bindings = field(default_factory=Bindings)
    memory_limit: int = 0
    cpu_share: float | None = None
    self_play: bool | None = None
    register: Callable[[], object] | None = None
    epsilon: float | None = None
    privacy_unit: str | None = None


@dataclass(frozen=True)
class Needs:
    """A device's requirements: free memory and disk in GB, and an accelerator by torch's name or "auto".

    The accelerator overrides every run's `model.device`, unless it is "none".
    """

    memory: float = 1.0
    disk: float = 1.0
    accelerator: str = "none"


def update_budget(device: Device) -> Budget:
    """Store the owner's new privacy settings, under the device's lock, and return the budget. Raises EdgeError."""
    stored = read_budget(device.folder)
    limit = stored.limit if device.epsilon is None else device.epsilon
    unit = stored.unit if device.privacy_unit is None else device.privacy_unit
    if not 0 <= limit <= 1000 or (device.privacy_unit and not limit):
        raise EdgeError("--epsilon: must be from 0 (no budget) to 1000, and above 0 with --privacy-unit")
    if stored.is_used and unit != stored.unit:
        raise EdgeError(
            f"--privacy-unit: the spending so far was counted per {stored.unit or 'row'}; use another --device folder"
        )
    if limit or stored.is_used:
        require_extra("privacy", ["dp_accounting"], "a privacy budget")
    if (budget := Budget(limit=limit, unit=unit, runs=stored.runs, plans=stored.plans)) != stored:
        write_budget(device.folder, budget)
    return budget


def up(
    device: Device,
    needs: Needs,
    say: Callable[[str], None],
    *,
    run: str = "",
    until: Callable[[], bool] = lambda: False,
) -> int:
    """Check and set up the device, then supervise its agent process and SuperNode until SIGTERM or Ctrl-C.

    Return that signal's number. The setup creates missing keys, saves the owner's settings and downloads the models.
    `say` receives status lines for the user. With `run`, the device resumes no other run. It also stops, and 0 is
    returned, once `until` returns True.

    Raises
    ------
    EdgeError
        An option is invalid, a requirement is not met, its folder is not private, or it is up already.
    """
    check_options(device)
    folder = private_folder(device.folder)
    for line in check(folder, needs):
        say(line)
    did = identity(folder)
    _, public = node_key(folder)
    say(f"agent {device.number}: {did}")
    if device.superlink and not device.insecure:
        say(f"public key for admitting this device to the network: {public}")
    if device.superlink:
        check_flower(["clients.flower_patches.internals"], environment(folder, device.threads))
    with lock_device(folder), _select_run(folder, run) if run else nullcontext():
        logs = _create_folder(folder / "logs")
        control = update_control(folder, cpu_share=device.cpu_share, self_play=device.self_play)
        if control != Control():
            say(f"{control.describe()}; change this with: symphony control")
        if spending := store_settings(replace(device, folder=folder), needs).describe():
            say(f"privacy: {spending}")
        fetch_models(replace(device, folder=folder), say)
        for name, path in device.bindings.data.items():
            say(f"data for {name}: {path}; skipped rows and errors are reported in {logs / 'agent.log'}")
        supervisor = Supervisor(environment(folder, device.threads), APP_FOLDER, logs, say)
        agent = Unit("agent", lambda: [_agent(device, folder)])
        registered = threading.Event()
        threading.Thread(target=_register, args=(device, registered, say), daemon=True).start()
        node = Unit("node", lambda: _node(device, folder) if registered.is_set() else [])
        connection = Connection(logs / "node.log", device.superlink, say)
        notices = Notices(lambda: health(folder), logs / "agent.log", say)

        def report_changes() -> bool:
            """Report changes in the agent's health and, once the device is registered, in its connection."""
            if registered.is_set():
                connection.look()
            notices.look()
            return until()

        stopped_by = supervisor.run([agent, node], report_changes)
    if stopped_by:
        say("stopped")
    return stopped_by


def store_settings(device: Device, needs: Needs) -> Budget:
    """Save the owner's budget, files and resources for the agent, and return the budget. Raises EdgeError."""
    budget = update_budget(device)
    write_bindings(device.folder, device.bindings)
    write_resources(device.folder, choose_resources(device, needs))
    return budget


def fetch_models(device: Device, say: Callable[[str], None]) -> None:
    """Download the models that the owner allows. Raises EdgeError for one that cannot fit."""
    if models := [*device.models, *filter(is_model_writer, device.bindings.writer.values())]:
        devices = read_resources(device.folder).devices
        usable = probe_hardware().select(devices[0] if devices else "auto")
        budget = device.memory_limit or max([read_free_memory(), *(one.free for one in usable)])
        download_models(models, budget, say)


def lock_device(folder: Path) -> AbstractContextManager[None]:
    """Hold the lock of a running device. Raises EdgeError if another command has it."""
    return locked(
        folder / "up.lock",
        1.0,
        EdgeError(f"{folder}: this device is already running; stop it, or name another --device"),
    )


def choose_resources(device: Device, needs: Needs) -> Resources:
    """Return the owner's threads, memory budget and accelerator."""
    accelerator = _select_accelerator(needs.accelerator)
    devices = () if needs.accelerator == "none" else (accelerator.device if accelerator else "cpu",)
    return Resources(device.threads, device.memory_limit, devices=devices)


@contextmanager
def _select_run(folder: Path, run: str) -> Iterator[None]:
    """Make the device resume `run` within the block. Its earlier run and unused invitation are restored afterwards."""
    files = folder / ACTIVE_RUN, folder / RUN_INVITATION
    earlier = {file: file.read_bytes() for file in files if file.exists()}
    (folder / RUN_INVITATION).unlink(missing_ok=True)
    write_atomically(folder / ACTIVE_RUN, run.encode())
    try:
        yield
    finally:
        (folder / ACTIVE_RUN).unlink(missing_ok=True)
        for file, content in earlier.items():
            write_atomically(file, content)


def _register(device: Device, registered: threading.Event, say: Callable[[str], None]) -> None:
    """Retry `device.register`, if any, while the network is unreachable, then set `registered`.

    The event stays unset if the device has no server, or after any other failure, which is reported to `say`.
    """
    while device.register is not None:
        time.sleep(REGISTER_SECONDS)
        try:
            device.register()
            break
        except UnreachableError:
            continue
        except (EdgeError, OSError) as error:
            say(f"{error}; the device stays in its run, without the server")
            return
    if device.superlink:
        registered.set()


def check_options(device: Device) -> None:
    """Raise EdgeError for an invalid address or root certificate, which would make the programs restart endlessly."""
    if device.superlink:
        check_address("--superlink", device.superlink)
    if device.direct:
        check_address("--direct", device.direct, number=True, lowest=0)
    if device.announce:
        check_address("--announce", device.announce, number=True)
    if device.root_certificates is None or device.register is not None:
        return
    if device.insecure:
        raise EdgeError(f"--root-certificates {device.root_certificates}: has no effect with --insecure")
    try:
        ssl.create_default_context(cafile=device.root_certificates)
    except OSError as error:  # of which ssl.SSLError is one
        reason = "contains no certificate" if isinstance(error, ssl.SSLError) else error.strerror
        raise EdgeError(f"--root-certificates {device.root_certificates}: {reason}") from None


def check(folder: Path, needs: Needs) -> list[str]:
    """Check the free memory, the free disk of `folder` and the accelerator, and return a status line for each.

    Raises
    ------
    EdgeError
        A requirement is not met.
    """
    lines = []
    for name, available, required in (
        ("memory", read_free_memory() / GIGABYTE, needs.memory),
        ("disk", shutil.disk_usage(folder).free / GIGABYTE, needs.disk),
    ):
        if available < required:
            raise EdgeError(f"{name}: {available:.1f} GB free, at least {required:g} GB required")
        lines.append(f"{name}: {available:.1f} GB free")
    if accelerator := _select_accelerator(needs.accelerator):
        lines.append(f"accelerator: {accelerator.describe()}")
    elif needs.accelerator == "auto":
        lines.append(f"accelerator: none, because {probe_hardware().problem}")
    return lines


def health(folder: Path) -> dict[str, object] | None:
    """Ask the agent process of the device in `folder` for its status; None if it fails to answer in time."""
    try:
        with connect(folder / "agent.sock", HEALTH_SECONDS) as connection:
            send_frame(connection, HEALTH, b"")
            word, body = receive_frame(connection)
        values: dict[str, object] = json.loads(body)
    except OSError, ValueError:
        return None
    return values if word == OK else None


def environment(folder: Path, threads: int) -> dict[str, str]:
    """Return the environment variables of a device's or network's programs, with Flower's files in `folder`.

    They turn off Flower's telemetry and installs. `threads` limits OpenMP, unless it is 0.
    """
    return {
        **build_child_environment(),
        **FLOWER,
        "FLWR_HOME": str(folder / "flwr"),
        **({"OMP_NUM_THREADS": str(threads)} if threads else {}),
        "OPENBLAS_NUM_THREADS": os.environ.get("OPENBLAS_NUM_THREADS", str(threads or 1)),
    }


def free_port() -> int:
    """Return a loopback port that is currently free."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def _agent(device: Device, folder: Path) -> Program:
    """Describe the agent process for the supervisor: its command line and its health check."""
    command = [*PYTHON, "-m", "clients.service.agent_process"]
    command += ["--device", str(folder), "--number", str(device.number)]
    command += ["--direct", device.direct, "--announce", device.announce]
    command += [f"--model={name}" for name in device.models]
    command += [f"--source={entry}" for entry in device.sources]
    return Program("agent", command, last_words, healthy=lambda: _is_healthy(health(folder), device.longest))


def _is_healthy(report: dict[str, object] | None, longest: float) -> bool:
    """Return whether an agent process sent a report and has spent under `longest` seconds on its current message."""
    busy = None if report is None else report.get("busy_seconds")
    return isinstance(busy, int | float) and busy < longest


def _node(device: Device, folder: Path) -> Sequence[Program]:
    """Describe the SuperNode and its executor for the supervisor, with a new port and a newly written shared secret."""
    address = f"127.0.0.1:{free_port()}"
    command = [*PYTHON, "-m", "clients.device.supernode", "--superlink", device.superlink]
    command += ["--port", address.rpartition(":")[2]]
    command += [
        "--node-config",
        f"partition-id={device.number} socket={json.dumps(str(folder / 'agent.sock'))}",
    ]
    if device.insecure:
        command.append("--insecure")
    else:
        command += ["--auth-supernode-private-key", str(folder / "node.key")]
        if device.root_certificates is not None:
            command += ["--root-certificates", str(device.root_certificates)]
    secret = folder / "secret"
    secret.unlink(missing_ok=True)
    descriptor = os.open(secret, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(descriptor, "wb") as file:
        file.write(os.urandom(32))
    command += ["--superexec-auth-secret-file", str(secret)]
    executor = [*PYTHON, "-m", "clients.device.warm_executor"]
    executor += ["--runtime-api-address", address, "--secret-file", str(secret)]
    return [Program("node", command, why_node_ended), Program("executor", executor, last_words)]


def check_flower(program: Sequence[str], surroundings: Mapping[str, str]) -> None:
    """Check that Flower's internals are the pinned ones, on which the protection from foreign code and
    commands relies.

    Parameters
    ----------
    program : the module, and its options, that compares Flower with the pinned digests
    surroundings : its environment

    Raises
    ------
    EdgeError
        They differ. There is no fallback, because Flower's own programs lack that protection.
    """
    process = subprocess.run(
        [*PYTHON, "-m", *program],
        cwd=APP_FOLDER,
        env=surroundings,
        capture_output=True,
        text=True,
        check=False,
    )
    if process.returncode:
        raise EdgeError(last_words(process.stderr) or f"{' '.join(program)}: status {process.returncode}")


def _select_accelerator(name: str) -> Accelerator | None:
    """Return the accelerator that `--accelerator` names; None for the CPU."""
    if name == "none" or is_cpu(name):
        return None
    accelerators = probe_hardware().select(name)
    if not accelerators and name != "auto":
        raise EdgeError(f"--accelerator {name}: {probe_hardware().explain_missing(name)}")
    return next(iter(accelerators), None)


def _create_folder(folder: Path) -> Path:
    """Create `folder` with access for its owner only, unless it exists, and return it."""
    folder.mkdir(exist_ok=True, mode=0o700)
    return folder
