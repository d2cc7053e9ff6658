"""The MLflow tracking store, which receives spools. `mlflow_runs.py` reads from it."""

from __future__ import annotations

import json
import logging
import os
import tempfile
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from mlflow import MlflowClient
from mlflow.entities import (
    Dataset,
    DatasetInput,
    InputTag,
    LoggedModelOutput,
    LoggedModelStatus,
    Metric,
    Param,
    RunTag,
)
from mlflow.exceptions import MlflowException

from symphony_fl.environment import bypass_proxy_for_loopback, hide_password
from symphony_fl.storage.folders import EXPERIMENT, SQLITE, locked, made, safe_name, sqlite_file
from symphony_fl.tracking.mlflow_model import write_model_files
from symphony_fl.tracking.mlflow_traces import log_trace
from symphony_fl.tracking.spool import PARENT, Entry, StoreAway

LOG = logging.getLogger("symphony_fl.tracking.mlflow_store")
MAKE_SECONDS = 300.0  # timeout while another process creates the store, which takes 3 CPU-seconds
KEY = "symphony_key"  # tag that identifies an already created run
# The experiment tag that selects MLflow's default view. Without it, MLflow opens on LLM traces, which few
# runs have.
KIND = "mlflow.experimentKind"
TRAINING = "custom_model_development"
TIMEOUT = "MLFLOW_HTTP_REQUEST_TIMEOUT"
RETRIES = "MLFLOW_HTTP_REQUEST_MAX_RETRIES"
PARAMS, METRICS = 100, 1000  # MLflow's limits per request
# Client errors that are not the record's fault. A proxy answers 404 while its backend is down, and so does a
# store that has lost the run.
TRY_AGAIN = (401, 403, 404, 408, 409, 429)


class MLflowStore:
    """Applies a spool's records to MLflow, idempotently.

    Parameters
    ----------
    uri : of the MLflow store
    state : of the spool: `runs`, name -> MLflow's id; `refused`, the count of permanently rejected records
    """

    def __init__(self, uri: str, state: dict[str, Any]) -> None:
        self.uri = uri
        self._state = state
        self._client: MlflowClient | None = None
        self._user_timeout = os.environ.get(TIMEOUT)  # the user's setting, if any

    def reach(self, patience: int) -> None:
        """Connect to the store, creating a missing SQLite one, and set the request timeout in seconds.

        By default, MLflow would ask seven times, for two minutes each. Raises StoreAway.
        """
        os.environ[TIMEOUT] = self._user_timeout or str(patience)
        os.environ.setdefault(RETRIES, "0")
        os.environ.setdefault("MLFLOW_SUPPRESS_PRINTING_URL_TO_STDOUT", "true")
        if self._client is None:
            with reaching(self.uri):
                make_store(self.uri)
                self._client = create_client(self.uri)

    def apply(self, entries: Sequence[Entry], folder: Path) -> None:
        """Send one record, or a batch of metric records, to MLflow. `folder` is the run directory.

        A record that MLflow rejects for good is counted and skipped.

        Raises
        ------
        StoreAway
            They must be applied again later.
        """
        first = entries[0]
        try:
            if first["do"] == "metrics":
                self._log_metrics(entries)
            else:
                self._apply_entry(first, folder)
        except (MlflowException, OSError) as error:
            status = error.get_http_status_code() if isinstance(error, MlflowException) else 500
            if first["do"] == "create" or not 400 <= status < 500 or status in TRY_AGAIN:
                raise _describe_outage(self.uri, error) from None
            if len(entries) == 1:
                self._record_rejection(first, str(error))
                return
            for entry in entries:  # one rejected record must not fail the others
                self.apply([entry], folder)

    def close(self) -> None:
        """Do nothing; MLflow has no connection to close."""

    def _apply_entry(self, entry: Entry, folder: Path) -> None:
        """Perform a record's action: create, resume, tag or finish runs, or upload a model, a trace or an artifact."""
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
        elif entry["do"] == "trace":
            log_trace(client, self._state["experiment"], run, entry)
        elif entry["do"] == "model":
            self._log_adapter(client, run, entry, folder)
        else:
            path = folder / entry["file"]  # an absolute one stays as it is
            if path.is_file():
                client.log_artifact(run, str(path), entry["folder"])
            else:
                self._record_rejection(entry, f"{path} no longer exists")

    def _log_metrics(self, entries: Sequence[Entry]) -> None:
        """Log metrics in as few requests as possible, since one value takes MLflow as long as hundreds."""
        client = self._client
        assert client is not None
        by_run: dict[str, list[Metric]] = defaultdict(list)
        for entry in entries:
            by_run[entry["run"]] += [
                Metric(name, value, entry["at"], entry["step"]) for name, value in entry["values"].items()
            ]
        for run, metrics in by_run.items():
            for start in range(0, len(metrics), METRICS):
                client.log_batch(self._state["runs"][run], metrics[start : start + METRICS])

    def _create(self, client: MlflowClient, entry: Entry) -> None:
        """Create the missing parent and child runs, log the parameters and datasets, and store the ids in the state."""
        experiment = experiment_id(client, self.uri, entry["experiment"])
        runs = {
            run.data.tags.get("agent", PARENT): run.info.run_id
            for run in search(client, experiment, f"tags.{KEY} = '{entry['key']}'")
        }
        params = [Param(name, value) for name, value in entry["params"].items()]
        for name, tags in entry["runs"].items():  # the parent comes first
            if name not in runs:
                link = {} if name == PARENT else {"mlflow.parentRunId": runs[PARENT]}
                created = client.create_run(
                    experiment, start_time=entry["at"], tags=tags | {KEY: entry["key"]} | link
                )
                runs[name] = created.info.run_id
            if name == PARENT:  # before the children, so that a killed run still has its recipe
                for start in range(0, len(params), PARAMS):
                    client.log_batch(runs[PARENT], params=params[start : start + PARAMS])
                if datasets := entry.get("datasets"):
                    client.log_inputs(runs[PARENT], list(map(_build_dataset_input, datasets)))
        self._state |= {"runs": runs, "experiment": experiment}

    def _log_adapter(self, client: MlflowClient, run: str, entry: Entry, run_folder: Path) -> None:
        """Log an adapter as a model of the run. One from an earlier end of the same run remains, with its own
        step.
        """
        folder = run_folder / entry["folder"]
        if not folder.is_dir():
            self._record_rejection(entry, f"{folder} no longer exists")
            return
        experiment = self._state["experiment"]
        name = entry["name"]
        existing = client.search_logged_models([experiment], f"source_run_id = '{run}' AND name = '{name}'")
        model = (
            existing[0]
            if existing
            else client.create_logged_model(experiment, name, run, entry["tags"], model_type="LoRA adapter")
        )
        client.log_model_artifacts(model.model_id, str(folder))
        if (recipe := run_folder / "recipe.json").is_file():
            with tempfile.TemporaryDirectory(prefix="symphony-model-") as files:
                write_model_files(
                    Path(files), recipe, agent=int(entry["run"]), run_id=run, model_id=model.model_id
                )
                client.log_model_artifacts(model.model_id, files)
        if metrics := entry.get("metrics"):
            client.log_batch(
                run,
                [
                    Metric(name, value, entry["at"], entry["step"], model_id=model.model_id)
                    for name, value in metrics.items()
                ],
            )
        client.finalize_logged_model(model.model_id, LoggedModelStatus.READY)
        for producer in (run, self._state["runs"][PARENT]):  # whose pages list it
            outputs = client.get_run(producer).outputs
            if not outputs or all(output.model_id != model.model_id for output in outputs.model_outputs):
                client.log_outputs(producer, [LoggedModelOutput(model.model_id, entry["step"])])

    def _record_rejection(self, entry: Entry, reason: str) -> None:
        """Count and skip a record that no store will accept, so that it cannot block the others. It stays on
        disk.
        """
        self._state["refused"] = self._state.get("refused", 0) + 1
        LOG.warning(
            "symphony: tracking: the store rejected %s for run %s: %s",
            entry["do"],
            entry["run"],
            reason[:300],
        )


def _build_dataset_input(dataset: Mapping[str, str]) -> DatasetInput:
    """Build MLflow's input from a dataset's "name", "digest", "source" and "context".

    A source that is an absolute path is local, and any other is a Hugging Face dataset.
    """
    source = dataset["source"]
    kind, location = (
        ("local", {"uri": source}) if Path(source).is_absolute() else ("hugging_face", {"path": source})
    )
    entity = Dataset(dataset["name"], dataset["digest"], kind, json.dumps(location))
    return DatasetInput(entity, [InputTag("mlflow.data.context", dataset["context"])])


@contextmanager
def reaching(uri: str) -> Iterator[None]:
    """Convert any error in the block to `StoreAway`, because MLflow passes on those of databases and drivers."""
    try:
        yield
    except Exception as error:
        raise _describe_outage(uri, error) from None


def _describe_outage(uri: str, error: Exception) -> StoreAway:
    """Return a `StoreAway` with the URI and the error on one short line, without passwords."""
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
    """Create the tables of a missing SQLite store. An existing or remote store is left alone.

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
        staging = file.with_name(f".{file.name}.new")
        for leftover in file.parent.glob(f"{staging.name}*"):  # from a killed process, with its journal
            leftover.unlink()
        MlflowClient(tracking_uri=f"{SQLITE}{staging}").search_experiments(max_results=1)
        staging.rename(file)


def search(client: MlflowClient, experiment: str, where: str) -> list[Any]:
    """Return all runs of an experiment that match an MLflow filter, across pages."""
    page = client.search_runs([experiment], where)
    runs = list(page)
    while page.token:
        page = client.search_runs([experiment], where, page_token=page.token)
        runs += page
    return runs


def log_summary(uri: str, name: str, files: Sequence[Path], experiment: str = EXPERIMENT) -> None:
    """Log the tables and plots that summarize many runs as the artifacts of a separate, finished MLflow run."""
    client = create_client(uri)
    tags = {"mlflow.runName": name, "kind": "summary"}
    run_id = client.create_run(experiment_id(client, uri, experiment), tags=tags).info.run_id
    for path in files:
        client.log_artifact(run_id, str(path))
    client.set_terminated(run_id, "FINISHED")


def log_comparison(
    uri: str, experiment: str, name: str, text: str, page: Path | None, children: Sequence[str]
) -> tuple[str, str]:
    """Create or update the parent of the runs `children`, and return the ids of its experiment and itself.

    It has the Markdown `text` as its description, and `page`, if any, as its artifact. Raises StoreAway.
    """
    MLflowStore(uri, {}).reach(30)
    with reaching(uri):
        client = create_client(uri)
        runs = [client.get_run(child) for child in children]
        where = experiment_id(client, uri, experiment)
        key = f"comparison-{children[0]}"
        tags = {"mlflow.runName": name, "kind": "comparison", KEY: key}
        if existing := search(client, where, f"tags.{KEY} = '{key}'"):
            parent = existing[0].info.run_id
        else:
            parent = client.create_run(where, min(run.info.start_time for run in runs), tags).info.run_id
        if page is not None:
            client.log_artifact(parent, str(page))
        client.set_tag(parent, "mlflow.note.content", text)
        for run in runs:
            if run.info.lifecycle_stage == "active":
                client.set_tag(run.info.run_id, "mlflow.parentRunId", parent)
            else:
                LOG.warning("the MLflow run %s is deleted, so the comparison lacks it", run.info.run_name)
        client.set_terminated(parent, "FINISHED", max(run.info.end_time or 0 for run in runs))
    return where, parent


def experiment_id(client: MlflowClient, uri: str, name: str) -> str:
    """Return the id of the named experiment, creating it if needed.

    With a SQLite store, artifacts are stored next to its file. MLflow would put them under the working
    folder, which for a ServerApp is a folder of Flower's that is gone after the run.
    """
    experiment = client.get_experiment_by_name(name)
    if experiment is not None:
        if KIND not in experiment.tags:  # such as one made by hand
            client.set_experiment_tag(experiment.experiment_id, KIND, TRAINING)
        return str(experiment.experiment_id)
    location = None
    if file := sqlite_file(uri):
        location = (file.resolve().parent / "artifacts" / safe_name(name)).as_uri()
    tags = {
        KIND: TRAINING,
        "mlflow.note.content": "Runs of Symphony-FL, each with a run for every agent below it.",
    }
    return str(client.create_experiment(name, artifact_location=location, tags=tags))
