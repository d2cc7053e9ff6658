"""Hardening of Ray before Flower starts it for a simulation.

Flower's `flwr-simulation` loads the ClientApp, then starts Ray in the same thread of the same process. Ray by default
listens on all interfaces and runs any code a connection sends, without a password. That includes plain `flwr run .`,
where none of our programs starts the processes. So the ClientApp calls `secure_ray` at its import:

- every connection must present a token, fresh for each run, which is set in the environment of this process and its
  children only;
- the ports are on loopback: Ray listens there when its cluster mode is disabled;
- sockets and logs are in a private folder, and no cluster named by the environment or in /tmp is joined;
- unused components are not started: the dashboard and its agent, the autoscaler's monitor, spare workers, and the
  runtime environment agent, since workers inherit this process's environment.

With `SYMPHONY_RAY_ADDRESS`, the simulation joins that cluster instead, and only with a token.

A busy machine needs more than the 30 s that Ray gives its raylet to start, so the timeout is raised. Workers also run
at normal priority instead of Ray's lower default, because the rest of a run waits for them. This module patches Ray's
internals, and `tests/security/` checks that they have not changed.
"""

from __future__ import annotations

import atexit
import os
import secrets
import shutil
import stat
import sys
import tempfile
import time
from functools import partial
from pathlib import Path
from typing import Any

from symphony_fl.launch.ray_cluster import ADDRESS, RayClusterError, check_cluster, read_cluster_address
from symphony_fl.storage.temporary import SHORT

START_SECONDS = 180.0  # timeout for the raylet's startup
FORWARDED = (
    "SYMPHONY_HOME",
    "SYMPHONY_CACHE",
    "HF_HOME",
    "HF_HUB_CACHE",
    "HF_HUB_OFFLINE",
    "OMP_NUM_THREADS",
    "TOKENIZERS_PARALLELISM",
)
CURE = "use `symphony run`, or stop the local SuperLink and start it from a shell with `export RAY_AUTH_MODE=token`"


class UnsecuredRay(ImportError):
    """Ray would run unauthenticated code. The message gives the remedy. Flower ends the run before starting Ray."""


def secure_ray() -> None:
    """Restrict Ray to loopback and a fresh token, by setting this process's environment and umask and patching Ray.

    With `SYMPHONY_RAY_ADDRESS`, point it at that cluster instead. Called once, in `flwr-simulation`, before Ray starts.

    Raises
    ------
    UnsecuredRay
        Ray would not ask for the token, or would join a cluster that is not ours.
    """
    if address := read_cluster_address():
        _join_cluster(address)
        return
    if os.environ.get("RAY_ADDRESS"):
        raise UnsecuredRay(
            f"RAY_ADDRESS = {os.environ['RAY_ADDRESS']!r}: must not be set, "
            "because a simulation starts its own Ray cluster; unset it and restart the local SuperLink. "
            f"To use an existing cluster, set {ADDRESS}"
        )
    os.umask(0o077)
    os.environ.pop("RAY_AUTH_TOKEN_PATH", None)
    os.environ |= {
        "RAY_AUTH_MODE": "token",
        "RAY_AUTH_TOKEN": secrets.token_hex(32),
        "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",
        "RAY_USAGE_STATS_ENABLED": "0",
        "RAY_TMPDIR": str(_choose_private_folder()),
        "RAY_raylet_start_wait_time_s": f"{START_SECONDS:.0f}",
        "RAY_worker_register_timeout_seconds": f"{START_SECONDS:.0f}",
        "RAY_worker_niceness": "0",
        "RAY_enable_worker_prestart": "0",
        "RAY_prestart_worker_first_driver": "0",
        "RAY_RUNTIME_ENV_HOOK": f"{__name__}.{as_here.__name__}",
    }
    from ray._private import ray_constants, services, utils  # it reads the environment when it is loaded
    from ray._private.authentication.authentication_utils import is_token_auth_enabled
    from ray._private.node import Node

    if ray_constants.ENABLE_RAY_CLUSTER or not is_token_auth_enabled():
        raise UnsecuredRay(
            f"Ray was imported before the ClientApp and would accept unauthenticated jobs: {CURE}"
        )
    Node.start_monitor = _skip_start
    Node.start_api_server = _skip_start
    services.get_node = partial(_await_node, services.get_node)
    python_of = services._build_python_executable_command_memory_profileable  # noqa: SLF001
    services._build_python_executable_command_memory_profileable = partial(_build_python_command, python_of)  # noqa: SLF001
    utils.get_dashboard_dependency_error = _skip_dependency_check


def _join_cluster(address: str) -> None:
    """Set the environment so that Ray joins an existing cluster. Raises UnsecuredRay without a token or an answer."""
    try:
        check_cluster(address)
    except RayClusterError as error:
        raise UnsecuredRay(str(error)) from None
    os.umask(0o077)
    os.environ |= {"RAY_ADDRESS": address, "RAY_RUNTIME_ENV_HOOK": f"{__name__}.{forward_variables.__name__}"}


def forward_variables(runtime_env: Any) -> dict[str, Any]:
    """Return the runtime environment for an existing cluster, whose workers do not inherit this process's."""
    variables = {name: os.environ[name] for name in FORWARDED if name in os.environ}
    return {"env_vars": dict((runtime_env or {}).get("env_vars", {})) | variables}


def as_here(runtime_env: Any) -> dict[str, Any]:
    """Return an empty runtime environment, so that workers inherit this process's.

    Flower requests a PYTHONPATH that it also sets here, and for that alone Ray would start a process before each
    worker.
    """
    return {}


def _build_python_command(
    build_command: Any, component: str, session_dir: str, unbuffered: bool = True
) -> Any:
    """Return the Python command for a Ray component, substituting the stub for its agents."""
    if component in ("dashboard_agent", "runtime_env_agent"):
        return [sys.executable, "-ISB", str(Path(__file__).with_name("idle_agent.py"))]
    return build_command(component, session_dir, unbuffered)


def _skip_start(node: Any, **options: Any) -> None:
    """Skip starting a program that a simulation does not need."""


def _skip_dependency_check() -> None:
    """Report no missing dependency, without importing the dashboard."""


def _await_node(get_node: Any, gcs_address: str, node_id: str) -> Any:
    """Return Ray's information on a node, retrying for up to `START_SECONDS` while the node starts."""
    deadline = time.monotonic() + START_SECONDS
    while True:
        try:
            return get_node(gcs_address, node_id)
        except RuntimeError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def _choose_private_folder() -> Path:
    """Return a private directory for Ray's sockets and logs, which Ray makes world-accessible.

    This is RAY_TMPDIR if it is private, and otherwise a temporary directory that is removed at exit.
    """
    named = os.environ.get("RAY_TMPDIR")
    if named and _is_private(Path(named)):
        return Path(named)
    short = len(tempfile.gettempdir()) + len("/ray-01234567") <= SHORT
    fresh = tempfile.mkdtemp(prefix="ray-", dir=None if short else "/tmp")
    atexit.register(shutil.rmtree, fresh, ignore_errors=True)
    return Path(fresh)


def _is_private(folder: Path) -> bool:
    """Return whether only this user can access the directory, and its path is short enough for Ray's sockets."""
    if not folder.is_dir() or len(str(folder)) > SHORT:
        return False
    status = folder.stat()
    return status.st_uid == os.getuid() and not stat.S_IMODE(status.st_mode) & 0o077
