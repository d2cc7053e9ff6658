"""`symphony network`: a supervised SuperLink that devices join.

    FOLDER/ (0700)   ca.pem                    give this one to the devices
                     server.pem, server.key    generated, unless --certificate and --key name others
                     nodes/*.pub               public keys of admitted devices: put a device's node.pub here
                     invitations/              digests of tokens that admit one device each (`invitations.py`)
                     flower.db                 the SuperLink's state, so that a run survives its restart
                     credential, ...           SuperLink credentials of operators and the proxy (`credential.py`)
                     inner/                    the SuperLink's own certificate, for loopback
                     secret, flwr/, logs/      as on a device

There are three programs. The SuperLink listens on loopback, behind a guard (`strategies/superlink/guard.py`).
The proxy listens on the operator's address and forwards the allowed requests of admitted devices
(`fleet_proxy.py`). An executor runs ServerApps outside the SuperLink, so a run survives a crash of the
SuperLink or the proxy.
"""

from __future__ import annotations

import json
import os
import socket
import subprocess
import time
import tomllib
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from symphony_fl.edge.addresses import check_free
from symphony_fl.edge.device import check_flower, environment, free_port
from symphony_fl.edge.keys import CA, certificates
from symphony_fl.edge.supervisor import Program, Supervisor, Unit
from symphony_fl.environment import PYTHON
from symphony_fl.launch.credential import credentials, hand_to_flower
from symphony_fl.launch.local_superlink import STARTUP_SECONDS, SuperLink
from symphony_fl.storage.folders import locked
from symphony_fl.storage.private import EdgeError, private_file, private_folder

CONNECTION = "symphony"  # the name of the network in Flower's configuration
LOCK = "network.lock"
ADMIT_SECONDS = 2.0  # interval between scans of nodes/


@dataclass(frozen=True)
class Network:
    """The operator's settings for a network.

    Attributes
    ----------
    folder : the network's private directory.
    host, port : the proxy's address, the only public one.
    names : additional host names and addresses for the generated certificate.
    certificate, key, authority : PEM files, all or none.
    """

    folder: Path
    host: str
    port: int
    names: Sequence[str]
    certificate: Path | None
    key: Path | None
    authority: Path | None


def network(network: Network, say: Callable[[str], None]) -> int:
    """Supervise the SuperLink, its public proxy and the ServerApp executor until a signal, and return its number.

    Missing certificates and credentials are created first. `say` receives status lines for the user.

    Raises
    ------
    EdgeError
        Its folder or keys are not private, it is already running, its port is in use, or the Flower version
        is unsupported.
    """
    if runs(network.folder):
        raise EdgeError(f"{network.folder}: this network is already running")
    check_free(network.host, network.port)
    folder = private_folder(network.folder)
    public_certificates = _resolve_certificates(network, folder)
    authority = public_certificates[0]
    inner = certificates(private_folder(folder / "inner"), [])
    private_file(folder / "secret", os.urandom(32))
    operator, fleet = credentials(folder)
    nodes = folder / "nodes"
    for directory in (nodes, folder / "logs", folder / "flwr"):
        directory.mkdir(exist_ok=True, mode=0o700)
    env = environment(folder, threads=1)
    check_flower(["strategies.superlink.guard", "--check"], env)
    with locked(folder / LOCK, 1.0, EdgeError(f"{folder}: this network is already running")):
        local = f"127.0.0.1:{free_port()}"
        (folder / "flwr" / "config.toml").write_text(_format_flower_config(local, inner[0]))
        hand_to_flower(operator, folder / "flwr", local)
        say(f"devices join {network.host}:{network.port} with --root-certificates {authority}")
        say(f"invite a device with `symphony invite`, or copy its node.pub into {nodes}")
        supervisor = Supervisor(env, folder, folder / "logs", say)
        link = Unit("superlink", lambda: [_build_superlink(local, folder, inner, operator, fleet)])
        proxy = Unit(
            "proxy", lambda: [_build_proxy(network, local, folder, public_certificates, inner[0], fleet)]
        )
        apps = Unit("server", lambda: [_build_executor(local, folder, inner[0])])
        stopped_by = supervisor.run([link, proxy, apps], Admission(nodes, env, say).look)
    say("stopped")
    return stopped_by


def runs(folder: Path) -> bool:
    """Return whether a network started on this machine is running in `folder`."""
    lock = folder / LOCK
    try:
        if lock.exists():
            with locked(lock, 0.0, EdgeError(str(lock))):
                pass
    except EdgeError:
        return True
    return False


def check_runs(folder: Path) -> None:
    """Raise EdgeError unless a network is running in `folder`, since a run would wait for its devices in vain."""
    if not runs(folder):
        problem = "is not running" if (folder / CA).exists() else "is not a network directory"
        raise EdgeError(f"--network {folder}: {problem}; start it with: symphony network {folder}")


@contextmanager
def network_superlink(folder: Path) -> Iterator[SuperLink]:
    """Yield the connection settings of the running network in `folder` once its SuperLink responds.

    The operator's credential is handed to Flower's command line. The SuperLink keeps running after the block.

    Raises
    ------
    EdgeError
        No network is running, its SuperLink does not respond, or its credential is readable by others.
    """
    check_runs(folder)
    configuration = folder / "flwr" / "config.toml"
    address = tomllib.loads(configuration.read_text())["superlink"][CONNECTION]["address"]
    hand_to_flower(credentials(folder)[0], folder / "flwr", address)
    _wait_for_superlink(folder, address)
    yield SuperLink(environment(folder, threads=1), CONNECTION)


def _wait_for_superlink(folder: Path, address: str) -> None:
    """Wait until the SuperLink accepts connections. Raises EdgeError if the network stops or the wait times out."""
    host, _, port = address.rpartition(":")
    deadline = time.monotonic() + STARTUP_SECONDS
    while time.monotonic() < deadline:
        check_runs(folder)
        try:
            socket.create_connection((host, int(port)), timeout=1).close()
        except OSError:
            time.sleep(0.2)
        else:
            return
    raise EdgeError(f"--network {folder}: the SuperLink does not respond; see {folder}/logs/superlink.log")


class Admission:
    """Registers each public key in a folder with the SuperLink, retrying until it succeeds."""

    def __init__(self, nodes: Path, surroundings: dict[str, str], say: Callable[[str], None]) -> None:
        self.nodes = nodes
        self.surroundings = surroundings
        self.say = say
        self._done: set[bytes] = set()
        self._unread: set[Path] = set()
        self._failures: Counter[Path] = Counter()
        self._next_scan = 0.0
        self._pending: tuple[Path, bytes, subprocess.Popen[str]] | None = None

    def look(self) -> None:
        """Poll the running `flwr supernode register`, or start one for the next unregistered key. Never blocks."""
        if self._pending is not None:
            self._poll_registration()
        elif time.monotonic() >= self._next_scan:
            self._next_scan = time.monotonic() + ADMIT_SECONDS
            # The fewest failures first, so that a failing key cannot block the others.
            for path in sorted(self.nodes.glob("*.pub"), key=lambda path: (self._failures[path], path)):
                key = self._read_key(path)
                if key is not None and key not in self._done:
                    command = ["flwr", "supernode", "register", str(path), CONNECTION]
                    process = subprocess.Popen(
                        command,
                        env=self.surroundings,
                        stdin=subprocess.DEVNULL,
                        stdout=subprocess.PIPE,
                        stderr=subprocess.STDOUT,
                        text=True,
                    )
                    self._pending = path, key, process
                    return

    def _read_key(self, path: Path) -> bytes | None:
        """Read a key file. Return None if it is unreadable, and report that once."""
        try:
            key = path.read_bytes().strip()
        except OSError as error:
            if path not in self._unread:
                self.say(f"{path.name} cannot be read: {error.strerror}")
            self._unread.add(path)
            return None
        self._unread.discard(path)
        return key

    def _poll_registration(self) -> None:
        """If the registration has ended, report an admitted or invalid key. Any other failure is retried later."""
        assert self._pending is not None
        path, key, process = self._pending
        if process.poll() is None:
            return
        output = process.communicate()[0]
        self._pending = None
        if process.returncode == 0 or "already in use" in output:
            self._done.add(key)
            self.say(f"admitted {path.name}")
        elif "nvalid" in output:
            self._done.add(key)
            self.say(f"{path.name} is not a valid node public key: {' '.join(output.split())[:300]}")
        else:
            self._failures[path] += 1


def _build_superlink(
    local: str, folder: Path, inner: tuple[Path, Path, Path], operator: Path, fleet: Path
) -> Program:
    """Describe the guarded SuperLink on the loopback address `local` for the supervisor.

    `inner` is its (CA, certificate, key); `operator` and `fleet` are the credential files of operators and the proxy.
    """
    host, _, port = local.rpartition(":")
    command = [*PYTHON, "-m", "strategies.superlink.guard"]
    command += ["--operator", str(operator), "--fleet", str(fleet), "--", "--host", host, "--port", port]
    for name, path in zip(("ca-certfile", "certfile", "keyfile"), inner, strict=True):
        command += [f"--ssl-{name}", str(path)]
    command += ["--enable-supernode-auth", "--isolation", "process", "--database", str(folder / "flower.db")]
    command += ["--superexec-auth-secret-file", str(folder / "secret")]
    return Program("superlink", command, _find_last_error)


def _build_proxy(
    network: Network,
    local: str,
    folder: Path,
    public_certificates: tuple[Path, Path, Path],
    inner: Path,
    fleet: Path,
) -> Program:
    """Describe the public proxy for the supervisor.

    It forwards to the SuperLink at `local`, trusts the CA file `inner`, and presents the credential file `fleet`.
    """
    command = [*PYTHON, "-m", "symphony_fl.edge.fleet_proxy"]
    command += ["--listen", f"{network.host}:{network.port}"]
    for name, path in zip(("authority", "certificate", "key"), public_certificates, strict=True):
        command += [f"--{name}", str(path)]
    command += ["--superlink", local, "--superlink-authority", str(inner)]
    command += ["--credential", str(fleet), "--nodes", str(folder / "nodes")]
    return Program("proxy", command, _find_last_error)


def _build_executor(local: str, folder: Path, authority: Path) -> Program:
    """Describe the ServerApp executor for the supervisor. It reaches the SuperLink at `local`, trusting `authority`."""
    command = [*PYTHON, "-m", "strategies.superlink.executor"]
    command += ["--runtime-api-address", local, "--root-certificates", str(authority)]
    return Program(
        "server", [*command, "--superexec-auth-secret-file", str(folder / "secret")], _find_last_error
    )


def _resolve_certificates(network: Network, folder: Path) -> tuple[Path, Path, Path]:
    """Return the public (CA, certificate, key) files: the operator's own, or else generated ones in `folder`.

    Raises EdgeError if only some were given, or the key is not private.
    """
    paths = (network.authority, network.certificate, network.key)
    if not any(paths):
        return certificates(folder, network.names)
    authority, certificate, key = paths
    if authority is None or certificate is None or key is None:
        raise EdgeError("--authority, --certificate and --key: give all three or none")
    private_file(key, None)
    return authority, certificate, key


def _format_flower_config(address: str, authority: Path) -> str:
    """Format Flower's configuration file. JSON strings are valid TOML basic strings."""
    return (
        f"[superlink]\ndefault = {json.dumps(CONNECTION)}\n\n[superlink.{CONNECTION}]\n"
        f"address = {json.dumps(address)}\nroot-certificates = {json.dumps(str(authority))}\n"
    )


def _find_last_error(tail: str) -> str:
    """Return the last log line that mentions an error, or ""."""
    lines = [line.strip() for line in tail.splitlines() if "Error" in line]
    return lines[-1][-300:] if lines else ""
