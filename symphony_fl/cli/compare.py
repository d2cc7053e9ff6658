"""Comparisons and dashboards of finished runs, read from a tracking store."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from symphony_fl.cli.arguments import check_output, write_outputs, write_result
from symphony_fl.edge.addresses import check_free
from symphony_fl.environment import PYTHON, hide_password
from symphony_fl.storage.event_files import KINDS
from symphony_fl.storage.folders import FolderError, sqlite_file
from symphony_fl.tracking.destination import resolve_tracking_uri

FORMS = (".html", ".md")
START_SECONDS = 120.0  # MLflow needs some on a busy machine


@dataclass(frozen=True)
class Store:
    """A tracking store and an experiment of it; `uri` None: `MLFLOW_TRACKING_URI` or the default store."""

    uri: str | None
    experiment: str


def serve_page(store: Store, host: str, port: int) -> int:
    """Serve the MLflow UI of a tracking store until it is stopped, and return its exit status.

    For an HTTP tracking server, only print its address.

    Raises
    ------
    EdgeError
        The port is taken, or the address is not ours.
    LaunchError
        MLflow does not answer.
    """
    uri = _resolve_mlflow_uri(store)
    if uri.startswith(("http://", "https://")):
        print(f"the tracking server has its own dashboard: {hide_password(uri)}")
        return 0
    check_free(host, port)
    from symphony_fl.launch.local_superlink import stop
    from symphony_fl.launch.processes import bind_to_parent
    from symphony_fl.tracking.replay import close_killed

    if (file := sqlite_file(uri)) and not file.exists():
        from symphony_fl.tracking.mlflow_store import make_store  # loads MLflow

        make_store(uri)
    command = [*PYTHON, "-m", "mlflow", "ui", "--backend-store-uri", uri]
    command += ["--host", host, "--port", str(port), "--workers", "1"]
    print(f"starting MLflow on {hide_password(uri)} ...", flush=True)
    with tempfile.TemporaryFile("w+", errors="replace") as log:
        server = subprocess.Popen(
            **bind_to_parent(command, signal.SIGTERM),
            # The UI needs no jobs, and any client that reaches it could make the server run them.
            env=os.environ | {"MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false"},
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
        try:
            close_killed(uri)
            address = f"http://{f'[{host}]' if ':' in host else host}:{port}"
            _wait_for(server, address, log)
            print(f"{_find_experiment_url(address, store.experiment)}  (stop with Ctrl-C)", flush=True)
            return server.wait()
        finally:
            stop(server)


def _resolve_mlflow_uri(store: Store) -> str:
    """Return the store's URI, or the default one. Raises FolderError for a TensorBoard or W&B destination."""
    uri = store.uri or resolve_tracking_uri()
    if uri.partition(":")[0] in KINDS:
        raise FolderError(
            f"--uri {uri}: must be an MLflow tracking URI; open TensorBoard and W&B logs with their own tools"
        )
    return uri


def _check_page_file(named: str) -> Path:
    """Return the path of the --out file. Raises FolderError unless it may be written and ends in .html or .md."""
    if not named.endswith(FORMS):
        raise FolderError(f"--out {named}: must end in {' or '.join(FORMS)}")
    check_output(named, "--out")
    return Path(named).expanduser()


def _wait_for(server: subprocess.Popen[bytes], address: str, log: IO[str]) -> None:
    """Wait until the MLflow UI at `address` responds.

    Raises LaunchError with the last line of `log` if `server` exits or `START_SECONDS` pass.
    """
    import httpx

    from symphony_fl.launch.local_superlink import LaunchError

    deadline = time.monotonic() + START_SECONDS
    while server.poll() is None and time.monotonic() < deadline:
        with suppress(httpx.TransportError):
            if httpx.get(f"{address}/health", timeout=2, trust_env=False).is_success:
                return
        time.sleep(0.2)
    log.seek(0)
    lines = log.read().strip().splitlines() or ["no output"]
    raise LaunchError(f"the MLflow UI failed to start: {lines[-1]}")


def _find_experiment_url(address: str, experiment: str) -> str:
    """Return the URL of the experiment's runs, or of the UI's start page if the experiment does not exist yet."""
    import httpx

    from symphony_fl.tracking.tracker import TRAINING_VIEW

    answer = httpx.get(
        f"{address}/api/2.0/mlflow/experiments/get-by-name",
        params={"experiment_name": experiment},
        timeout=30,
        trust_env=False,
    )
    if not answer.is_success:
        return address
    return f"{address}/#/experiments/{answer.json()['experiment']['experiment_id']}/runs{TRAINING_VIEW}"


def export(
    store: Store,
    out_file: str | None,
    json_file: str | None,
    names: Sequence[str],
    settings: Sequence[str],
    seeds: Sequence[int],
) -> int:
    """Compare the store's runs, filtered by recipe names, key=value settings and seeds; return the exit status.

    The table goes to the terminal, the rows to `json_file`, and the full report to `out_file`. The status is 1 if the
    store is unreachable or none of the runs completed.
    """
    out = None if out_file is None else _check_page_file(out_file)
    uri = _resolve_mlflow_uri(store)
    if (file := sqlite_file(uri)) and not file.exists():  # fail before spending seconds on loading MLflow
        raise FolderError(f"--uri {uri}: no such file; the first run creates it")
    from symphony_fl.reports import dashboard as page  # loads matplotlib and MLflow
    from symphony_fl.reports.tables import comparison_table, ways
    from symphony_fl.tracking.replay import close_killed
    from symphony_fl.tracking.runs import stored_rows
    from symphony_fl.tracking.spool import StoreAway

    close_killed(uri)
    try:
        rows = stored_rows(uri, store.experiment, names, settings, seeds)
        drawn = [] if out is None else page.curves(uri, rows)
    except StoreAway as error:
        print(f"symphony: tracking store: {error}", file=sys.stderr)
        return 1
    print(comparison_table(rows) + f"\n\n  run {ways(rows)}")
    if json_file:
        write_result(json_file, {"runs": rows})
    if out is not None:
        with write_outputs(page.list_dashboard_files(out), "--out"):
            print(*page.write_dashboard(out, store.experiment, rows, drawn), sep="\n")
    if any(row["status"] == "completed" for row in rows):
        return 0
    print("symphony: none of these runs completed", file=sys.stderr)
    return 1
