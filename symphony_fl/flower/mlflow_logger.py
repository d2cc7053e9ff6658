"""MLflow logging for `GossipStrategy`, in the format that ``symphony compare --from-mlflow`` reads.

    train/<key>, evaluate/<key>, server/<key>   the app's aggregated metrics, and those of ``evaluate_fn``
    bytes/{sent,received,bootstrap,fetched}     cumulative `Traffic` per node
    accuracy/mean, result/<name>                the accuracy curve and the summary, written when the run ends

Records are spooled to disk. A background thread imports MLflow and delivers them, so no round waits for the
store.
"""

from __future__ import annotations

import hashlib
import math
import os
import re
import secrets
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from importlib.util import find_spec
from logging import getLogger

from flwr.app import MetricRecord
from flwr.serverapp.strategy import Strategy

from symphony_fl.flower.baseline import watch_strategy
from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.traffic import Stage, Traffic
from symphony_fl.storage import folders
from symphony_fl.storage.folders import EXPERIMENT
from symphony_fl.tracking.delivery import SpoolDelivery
from symphony_fl.tracking.spool import PARENT, Spool, format_param

_log = getLogger("flwr")

ACCURACY = re.compile(r"(?<![a-z])acc(uracy)?(?![a-z])", re.IGNORECASE)
MAX_NAME = 250  # MLflow's limit
MAX_METRICS = 1000  # per round and stage, because clients choose the metrics


class MlflowLogger:
    """Log each call of a strategy's ``start`` as one MLflow run.

    A tracking failure is reported and does not stop training. ``symphony replay`` delivers the missed
    records.

    Parameters
    ----------
    run_name : the row in comparisons. Runs that differ only in their seed are averaged.
    tracking_uri : defaults to ``MLFLOW_TRACKING_URI``, then to the store of the ``symphony`` command.
    experiment : defaults to ``MLFLOW_EXPERIMENT_NAME``, then to ``symphony-fl``.
    accuracy_key : the metric to compare, such as ``"f1"`` or ``"evaluate/f1"``. The default is an evaluation metric
        with the word ``accuracy`` or ``acc``. Metrics of ``evaluate_fn`` take precedence over those of the clients.
    parameters : the app's own settings, such as ``context.run_config``, logged as ``app.<name>``. A ``seed`` among
        them is logged instead of the strategy's.
    """

    def __init__(
        self,
        run_name: str,
        *,
        tracking_uri: str | None = None,
        experiment: str | None = None,
        accuracy_key: str | None = None,
        parameters: Mapping[str, object] | None = None,
    ) -> None:
        if not isinstance(run_name, str) or not 0 < len(run_name) <= 200:
            raise GossipError(f"run_name={run_name!r}: must be a string of 1 to 200 characters")
        self._parameters = {
            name if name == "seed" else f"app.{name}": value for name, value in (parameters or {}).items()
        }
        if not re.fullmatch(r"-?[0-9]+", str(self._parameters.get("seed", 0))):
            raise GossipError(f"parameters['seed']={self._parameters['seed']!r}: must be an integer")
        if find_spec("mlflow") is None:
            raise GossipError("MlflowLogger needs MLflow; run: pip install 'mlflow>=3.10,<4'")
        self.run_name = run_name
        self._uri = tracking_uri
        self._experiment = experiment
        self._accuracy_key = accuracy_key

    def watch[StrategyT: Strategy](self, strategy: StrategyT) -> StrategyT:
        """Log the metrics and bytes of one of Flower's own strategies, as a baseline, and return the strategy."""
        watch_strategy(strategy, self)
        return strategy

    def start(self, parameters: dict[str, object]) -> None:
        """Start an MLflow run with these parameters, queueing its records in the new, locked directory ``folder``."""
        uri = self._uri or os.environ.get("MLFLOW_TRACKING_URI") or folders.default_tracking_uri()
        experiment = self._experiment or os.environ.get("MLFLOW_EXPERIMENT_NAME") or EXPERIMENT
        settings = {"seed": 0} | parameters | self._parameters
        params = {_sanitize_name(name): format_param(value) for name, value in settings.items()}
        tags = {
            "mlflow.runName": self.run_name,
            "kind": "run",
            "recipe": self.run_name,
            "recipe.digest": hashlib.sha256(repr(sorted(params.items())).encode()).hexdigest(),
            "strategy": params.get("strategy", "gossip"),
            "runtime": "flower",
            "seed": params["seed"],
        }
        self._started = time.monotonic()
        self._round = 0
        self._has_warned = False
        self._traffic = Traffic()
        self._accuracies: dict[str, dict[int, float]] = {}
        key = secrets.token_hex(8)
        name = f"{folders.safe_name(self.run_name)}-{time.strftime('%Y%m%d-%H%M%S')}-{key[:6]}"
        self.folder = folders.closed_run_folder(folders.symphony_folder() / "runs" / name)
        with ExitStack() as stack:
            # Other commands treat an unfinished run without this lock as killed.
            stack.enter_context(folders.locked(self.folder / "run.lock", 1, GossipError(f"{name} is in use")))
            self._spool = Spool(self.folder)
            stack.callback(self._spool.close)
            self._spool.state["uri"] = uri
            self._spool.save()
            self._append("create", experiment=experiment, key=key, params=params, runs={PARENT: tags})
            self._delivery = SpoolDelivery(self._spool, uri, self.folder)
            stack.callback(self._delivery.close)
            self._delivery.ask()
            self._resources = stack.pop_all()

    def log_round(self, server_round: int, stage: Stage, metrics: MetricRecord, traffic: Traffic) -> None:
        """Log a stage's metrics and the bytes so far. A list becomes the metrics ``<key>/0``, ``<key>/1``, ..."""
        self._round = server_round
        self._traffic = traffic
        values: dict[str, float] = {}
        for key, value in _flatten_metrics(metrics):
            if len(values) == MAX_METRICS:
                _log.warning("MlflowLogger: logging only the first %d %s metrics", MAX_METRICS, stage)
                break
            values[_sanitize_name(f"{stage}/{key}")] = value
            if key in metrics and self._is_accuracy(stage, key):
                self._accuracies.setdefault(f"{stage}/{key}", {})[server_round] = value
        with self._report_failure():
            self._append("metrics", step=server_round, values=values | self._count_bytes())
            self._delivery.ask()

    def finish(self, failed: bool) -> None:
        """Log the summary, end the run as FAILED if `failed` or else as FINISHED, and wait for the last delivery."""
        with self._report_failure(), self._resources:
            curve = self._log_accuracy(failed)
            counts = self._count_bytes()
            result = {
                "accuracy_before": curve.get(0, math.nan),
                "accuracy_after": curve[max(curve)] if any(curve) else math.nan,
                "bytes_sent_per_agent": counts["bytes/sent"],
                "bytes_received_per_agent": counts["bytes/received"],
                "bytes_superlink_per_agent": sum(counts.values()),
                "rounds": self._round,
                "seconds": time.monotonic() - self._started,
            }
            values = {f"result/{name}": value for name, value in result.items() if math.isfinite(value)}
            self._append("metrics", step=self._round, values=values)
            self._append("finish", status="FAILED" if failed else "FINISHED")
        if self._spool.pending:
            _log.warning(
                "MLflow missed %d entries; run: symphony replay %s",
                self._spool.pending,
                folders.quote_path(self.folder),
            )

    def _is_accuracy(self, stage: Stage, key: str) -> bool:
        """Return whether a metric matches ``accuracy_key``, or without one is a non-training "acc" or "accuracy"."""
        if self._accuracy_key is None:
            return "train" not in f"{stage}/{key}".lower() and ACCURACY.search(key) is not None
        return self._accuracy_key in (key, f"{stage}/{key}")

    def _log_accuracy(self, failed: bool) -> dict[int, float]:
        """Log one accuracy metric of the whole run as ``accuracy/mean``, and return its values by round.

        The server's precede the clients' evaluation and training, then the shortest name wins. Without any, return
        an empty dict, and warn unless the run ``failed``.
        """
        if not self._accuracies:
            if not failed:
                _log.warning(
                    "MlflowLogger: no metric %r was reported, so comparisons show no result; set accuracy_key",
                    self._accuracy_key or "accuracy",
                )
            return {}
        stages = ("server", "evaluate", "train")
        name = min(self._accuracies, key=lambda name: (stages.index(name.split("/")[0]), len(name), name))
        self._append("tags", tags={"accuracy_key": _sanitize_name(name)})
        for step, value in self._accuracies[name].items():
            if math.isfinite(value):
                self._append("metrics", step=step, values={"accuracy/mean": value})
        return self._accuracies[name]

    def _count_bytes(self) -> dict[str, float]:
        """Return the ``bytes/*`` metrics: the cumulative traffic divided by the number of nodes."""
        names = ("sent", "received", "bootstrap", "fetched")
        nodes = max(self._traffic.nodes, 1)
        return {f"bytes/{name}": getattr(self._traffic, name) / nodes for name in names}

    def _append(self, action: str, **fields: object) -> None:
        """Queue a timestamped tracking record for delivery; ``action`` is create, metrics, tags or finish."""
        self._spool.append({"do": action, "run": PARENT, "at": int(time.time() * 1000), **fields})

    @contextmanager
    def _report_failure(self) -> Iterator[None]:
        """Suppress any exception of the block, and warn once per run. MLflow passes on arbitrary driver errors."""
        try:
            yield
        except Exception as error:
            if not self._has_warned:
                _log.warning("MlflowLogger: tracking failed, training is unaffected: %r", error)
            self._has_warned = True


def _flatten_metrics(metrics: MetricRecord) -> Iterator[tuple[str, float]]:
    """Yield (name, value) pairs: scalars first, so that no list displaces them, then items as ``<key>/<index>``."""
    yield from ((key, float(value)) for key, value in metrics.items() if not isinstance(value, list))
    for key, values in metrics.items():
        if isinstance(values, list):
            yield from ((f"{key}/{index}", float(value)) for index, value in enumerate(values))


def _sanitize_name(name: str) -> str:
    """Return a name that MLflow accepts. One invalid name would make it reject the whole batch."""
    parts = re.sub(r"[^\w./ -]", "_", name)[: MAX_NAME - 1].split("/")
    return "/".join(part if part.strip(".") else "_" for part in parts)[:MAX_NAME]
