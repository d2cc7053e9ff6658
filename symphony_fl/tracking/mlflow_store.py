"""The tracking store, MLflow's: spools are emptied into it. `mlflow_runs.py` reads what is there."""

from __future__ import annotations

import logging
import os
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from mlflow import MlflowClient
from mlflow.entities import LoggedModelOutput, LoggedModelStatus, Metric, Param, RunTag
from mlflow.exceptions import MlflowException

from symphony_fl.config.options import EXPERIMENT
from symphony_fl.environment import bypass_proxy_for_loopback, hide_password
from symphony_fl.storage.folders import SQLITE, locked, made, safe_name, sqlite_file
from symphony_fl.tracking.spool import PARENT, Entry, StoreAway

LOG = logging.getLogger("symphony_fl.tracking.mlflow_store")
MAKE_SECONDS = 300.0  # for which a store may be under way in another process; 3 s of CPU
KEY = "symphony_key"  # tag by which a run is found that may have been made already
# Tag of an experiment that decides what MLflow's page opens with. Without it that is the traces of language model
# applications, of which we have none.
KIND, TRAINING = "mlflow.experimentKind", "custom_model_development"
TIMEOUT, RETRIES = "MLFLOW_HTTP_REQUEST_TIMEOUT", "MLFLOW_HTTP_REQUEST_MAX_RETRIES"
PARAMS, METRICS = 100, 1000  # of one request; MLflow admits no more
# Of the statuses from 400 to 499, those that are not the entry's fault: a proxy says 404 while what is behind it is
# away, and so does a store that has lost the run.
TRY_AGAIN = (401, 403, 404, 408, 409, 429)


class MLflowStore:
    """Takes entries of a spool, any of them twice without harm.

    Parameters
    ----------
    uri : of the MLflow store
    state : of the spool: `runs`, name -> MLflow's id; `refused`, entries that it will never take
    """

    def __init__(self, uri: str, state: dict[str, Any]) -> None:
        self.uri = uri
        self._state = state
        self._client: MlflowClient | None = None
        self._patience = os.environ.get(TIMEOUT)  # the user's word, if there is one

    def reach(self, patience: int) -> None:
        """Before entries are brought: requests that are not answered in `patience` seconds fail from now on.

        MLflow would ask seven times, for two minutes each.
        """
        os.environ[TIMEOUT] = self._patience or str(patience)
        os.environ.setdefault(RETRIES, "0")
        os.environ.setdefault("MLFLOW_SUPPRESS_PRINTING_URL_TO_STDOUT", "true")
        if self._client is None:
            with reaching(self.uri):
                make_store(self.uri)
                self._client = create_client(self.uri)

    def apply(self, entries: Sequence[Entry], folder: Path) -> None:
        """Bring one entry, or several that all are metrics.

        Raises
        ------
        StoreAway
            They are to be brought again.
        """
        first = entries[0]
        try:
            if first["do"] == "metrics":
                self._bring_metrics(entries)
            else:
                self._bring(first, folder)
        except (MlflowException, OSError) as error:
            status = error.get_http_status_code() if isinstance(error, MlflowException) else 500
            if first["do"] == "create" or not 400 <= status < 500 or status in TRY_AGAIN:
                raise _describe_outage(self.uri, error) from None
            if len(entries) == 1:
                self._refused(first, str(error))
                return
            for entry in entries:  # one that is refused must not take the others along
                self.apply([entry], folder)

    def close(self) -> None:
        """MLflow has no connection to close."""

    def _bring(self, entry: Entry, folder: Path) -> None:
        client = self._client
        assert client is not None
        if entry["do"] == "create":
            self._create(client, entry)
            return
        if entry["do"] == "resume":
            for name in entry["runs"]:
                client.update_run(self._state["runs"][name], "RUNNING")
            return
        run = self._state["runs"][entry["run"]]
        if entry["do"] == "tags":
            client.log_batch(run, tags=[RunTag(key, value) for key, value in entry["tags"].items()])
        elif entry["do"] == "finish":
            client.set_terminated(run, entry["status"], end_time=entry["at"])
        elif entry["do"] == "model":
            self._log_adapter(client, run, entry, folder / entry["folder"])
        else:
            path = folder / entry["file"]  # an absolute one stays as it is
            if path.is_file():
                client.log_artifact(run, str(path), entry["folder"])
            else:
                self._refused(entry, f"{path} no longer exists")

    def _bring_metrics(self, entries: Sequence[Entry]) -> None:
        """As few requests as can be: MLflow takes as long for one number as for some hundred."""
        client = self._client
        assert client is not None
        found: dict[str, list[Metric]] = defaultdict(list)
        for entry in entries:
            found[entry["run"]] += [
                Metric(name, value, entry["at"], entry["step"]) for name, value in entry["values"].items()
            ]
        for run, metrics in found.items():
            for start in range(0, len(metrics), METRICS):
                client.log_batch(self._state["runs"][run], metrics[start : start + METRICS])

    def _create(self, client: MlflowClient, entry: Entry) -> None:
        """The parent run and its children, those of them that were not made before."""
        experiment = experiment_id(client, self.uri, entry["experiment"])
        runs = {
            run.data.tags.get("agent", PARENT): run.info.run_id
            for run in search(client, experiment, f"tags.{KEY} = '{entry['key']}'")
        }
        params = [Param(name, value) for name, value in entry["params"].items()]
        for name, tags in entry["runs"].items():  # the parent comes first
            if name not in runs:
                link = {} if name == PARENT else {"mlflow.parentRunId": runs[PARENT]}
                found = client.create_run(
                    experiment, start_time=entry["at"], tags=tags | {KEY: entry["key"]} | link
                )
                runs[name] = found.info.run_id
            if name == PARENT:  # before its agents' runs: without its recipe a killed run says nothing
                for start in range(0, len(params), PARAMS):
                    client.log_batch(runs[PARENT], params=params[start : start + PARAMS])
        self._state |= {"runs": runs, "experiment": experiment}

    def _log_adapter(self, client: MlflowClient, run: str, entry: Entry, folder: Path) -> None:
        """As a model that the run produced; one of an earlier end of the same run stays, with its own step."""
        if not folder.is_dir():
            self._refused(entry, f"{folder} no longer exists")
            return
        experiment, name = self._state["experiment"], entry["name"]
        found = client.search_logged_models([experiment], f"source_run_id = '{run}' AND name = '{name}'")
        model = (
            found[0]
            if found
            else client.create_logged_model(experiment, name, run, entry["tags"], model_type="LoRA adapter")
        )
        client.log_model_artifacts(model.model_id, str(folder))
        client.finalize_logged_model(model.model_id, LoggedModelStatus.READY)
        for producer in (run, self._state["runs"][PARENT]):  # whose pages list it
            outputs = client.get_run(producer).outputs
            if not outputs or all(output.model_id != model.model_id for output in outputs.model_outputs):
                client.log_outputs(producer, [LoggedModelOutput(model.model_id, entry["step"])])

    def _refused(self, entry: Entry, why: str) -> None:
        """An entry that no store will ever take must not hold up the others; it stays on disk, and is counted."""
        self._state["refused"] = self._state.get("refused", 0) + 1
        LOG.warning(
            "symphony: tracking: the store rejected %s for run %s: %s", entry["do"], entry["run"], why[:300]
        )


@contextmanager
def reaching(uri: str) -> Iterator[None]:
    """Whatever fails meanwhile is raised as `StoreAway`: MLflow passes on the errors of databases and their drivers."""
    try:
        yield
    except Exception as error:
        raise _describe_outage(uri, error) from None


def _describe_outage(uri: str, error: Exception) -> StoreAway:
    return StoreAway(f"{hide_password(uri)}: {' '.join(hide_password(str(error)).split())[:300]}")


def create_client(uri: str) -> MlflowClient:
    """Return a client that reaches a tracking server on loopback without a proxy."""
    if uri.startswith("http"):
        bypass_proxy_for_loopback(os.environ)  # MLflow has no other proxy setting
    return MlflowClient(tracking_uri=uri)


def find_deleted_experiment(uri: str, name: str) -> str | None:
    """Return the experiment's id if it is deleted; None if it is active, missing or unreachable."""
    limits = {key: value for key, value in ((TIMEOUT, "5"), (RETRIES, "0")) if key not in os.environ}
    os.environ.update(limits)
    try:
        with reaching(uri):
            experiment = create_client(uri).get_experiment_by_name(name)
    except StoreAway:
        return None
    finally:
        for key in limits:  # child processes would take them for the user's settings
            del os.environ[key]
    return str(experiment.experiment_id) if experiment and experiment.lifecycle_stage == "deleted" else None


def make_store(uri: str) -> None:
    """Make the tables of an SQLite store that is not there yet; one that is there, or elsewhere, is left alone.

    That takes seconds, and MLflow cannot open a file again in which it was killed meanwhile. So it works on another
    file, which is renamed.
    """
    file = sqlite_file(uri)
    if file is None or file.exists():
        return
    made(file.parent)
    busy = StoreAway(
        f"{uri}: timed out after {MAKE_SECONDS:.0f} s waiting for another process to create the store"
    )
    with locked(file.with_name(f".{file.name}.lock"), MAKE_SECONDS, busy):
        if file.exists():
            return
        aside = file.with_name(f".{file.name}.new")
        for left in file.parent.glob(f"{aside.name}*"):  # by a process that was killed, with its journal
            left.unlink()
        MlflowClient(tracking_uri=f"{SQLITE}{aside}").search_experiments(max_results=1)
        aside.rename(file)


def search(client: MlflowClient, experiment: str, where: str) -> list[Any]:
    """All runs of an experiment that MLflow's filter admits, page by page."""
    page = client.search_runs([experiment], where)
    runs = list(page)
    while page.token:
        page = client.search_runs([experiment], where, page_token=page.token)
        runs += page
    return runs


def log_summary(uri: str, name: str, files: Sequence[Path], experiment: str = EXPERIMENT) -> None:
    """A finished MLflow run of its own for what many runs come to together: tables and plots as artifacts."""
    client = create_client(uri)
    tags = {"mlflow.runName": name, "kind": "summary"}
    run_id = client.create_run(experiment_id(client, uri, experiment), tags=tags).info.run_id
    for path in files:
        client.log_artifact(run_id, str(path))
    client.set_terminated(run_id, "FINISHED")


def experiment_id(client: MlflowClient, uri: str, name: str) -> str:
    """The id of the experiment of that name, which is made where there is none.

    With a SQLite store, artifacts lie beside its file. MLflow would put them under the working folder, which for a
    ServerApp is a folder of Flower's that is gone after the run.
    """
    found = client.get_experiment_by_name(name)
    if found is not None:
        if KIND not in found.tags:  # made by an earlier version, or by hand
            client.set_experiment_tag(found.experiment_id, KIND, TRAINING)
        return str(found.experiment_id)
    location = None
    if file := sqlite_file(uri):
        location = (file.resolve().parent / "artifacts" / safe_name(name)).as_uri()
    tags = {
        KIND: TRAINING,
        "mlflow.note.content": "Runs of Symphony-FL, each with a run for every agent below it.",
    }
    return str(client.create_experiment(name, artifact_location=location, tags=tags))
