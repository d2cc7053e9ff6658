"""A Flower strategy that relays signed, compressed updates between clients instead of sending them models."""

from __future__ import annotations

import inspect
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache, wraps
from logging import getLogger
from typing import Any, Literal, NoReturn

from flwr.app import ArrayRecord, ConfigRecord, Message, MetricRecord
from flwr.serverapp import Grid
from flwr.serverapp.strategy import FedAvg, Result, Strategy

from symphony_fl.exchange.topology import TOPOLOGIES, Topology, TopologyError, build_topology
from symphony_fl.flower.arrays import ModelFormat, describe_arrays
from symphony_fl.flower.defaults import choose_exchange
from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.gossip_grid import GossipGrid
from symphony_fl.flower.relay import Relay
from symphony_fl.flower.settings import GossipSettings
from symphony_fl.flower.traffic import RoundLogger, Stage, Traffic
from symphony_fl.flower.unsupported import LEGACY_API

FAN_IN = 8
_HOOKS = ("start", "configure_train", "aggregate_train", "configure_evaluate")
_log = getLogger("flwr")

EvaluateFn = Callable[[int, ArrayRecord], MetricRecord | None]


def _run_with_gossip(start: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a ``start`` method so that its loop, Flower's or a subclass's own, gets a `GossipGrid`."""
    signature = inspect.signature(start)

    @wraps(start)
    def run(self: GossipStrategy, *args: Any, **kwargs: Any) -> Any:
        """Call ``start`` within a gossip run, and fetch the final model if its loop ended early.

        If a run is already open, or ``start`` lacks Flower's parameters, the call is passed on unchanged.
        """
        call = signature.bind(self, *args, **kwargs)
        call.apply_defaults()
        values = call.arguments
        if self._gossip is not None or not {"grid", "initial_arrays", "num_rounds"} <= values.keys():
            return start(self, *args, **kwargs)  # an outer or an inner `start` opens the run
        evaluate_fn = values.get("evaluate_fn")
        terms = values["grid"], values["initial_arrays"], values["num_rounds"], values.get("timeout", 3600)
        with self._open_run(*terms, evaluates=evaluate_fn is not None) as gossip:
            values["grid"] = gossip
            if evaluate_fn is not None:
                values["evaluate_fn"] = self._wrap_evaluation(evaluate_fn)
            result = start(*call.args, **call.kwargs)
            if gossip.is_stale and isinstance(result, Result):  # the loop ended early
                result.arrays = self._fetch_final_model()
            if isinstance(result, Result) and not result.arrays and self.fraction_train:
                _log.warning("No update was merged, so the result has no arrays; see the nodes' errors above")
        return result

    run.opens_gossip = True  # type: ignore[attr-defined]
    return run


class GossipStrategy(FedAvg):
    """A replacement for ``FedAvg``, for clients that use `gossip_mod`.

    By default, the rule and the compression follow from the rounds, the clients and their sampling. Any of
    ``selection``, ``density``, ``codec``, ``step_size`` and ``residual_decay`` turns that choice off, and the others
    then have the defaults below.

    Parameters
    ----------
    topology : a topology's name, or a function from the number of nodes to a `Topology`.
    rule : ``epidemic`` spreads every update to every client; ``average`` averages weights between neighbours;
        ``tree`` has clients sum the updates, so that traffic per client does not grow with their number.
    selection : the sparsifier; by default ``topk`` for ``epidemic``, and ``cyclic`` for the other rules.
    density : share of the weights in an update; by default 0.05 for ``epidemic``, 0.5 for ``tree``, 1 for ``average``.
    codec : the quantization; by default ``sign``, or ``float32`` with ``density=1`` or ``average``.
    step_size : factor on the merged update. The default is 1, or derived from the compression for ``tree``.
    fan_in : children per relay, for ``tree``.
    residual_decay : share of the unsent changes that is dropped each round.
    buffers : glob patterns of further arrays to average densely, besides integers and BatchNorm statistics.
    shared_metric : a train metric. Clients find its network average in ``config["shared-<name>"]``.
    window : rounds of that average.
    seed : seed of random topologies and selections.
    fetch_every : rounds between the models that ``aggregate_train`` returns and ``evaluate_fn`` gets. The default is
        1, except under ``average``, where a model costs a download and is fetched only if the server's code uses it.
    proximal_mu : sent to the clients as ``config["proximal-mu"]``, as ``FedProx`` does.
    logger : a destination for metrics and traffic, such as `MlflowLogger`.
    **fedavg_arguments : any argument of ``FedAvg``, such as ``fraction_train``.

    Attributes
    ----------
    settings : the exchange of the current or last run.
    traffic : bytes of the current or last run.
    """

    _gossip: GossipGrid | None = None  # during `start`

    def __init_subclass__(cls, **kwargs: Any) -> None:
        super().__init_subclass__(**kwargs)
        if "start" in vars(cls) or not hasattr(cls.start, "opens_gossip"):
            cls.start = _run_with_gossip(cls.start)  # type: ignore[method-assign]

    def __init__(
        self,
        topology: str | Callable[[int], Topology] = "full",
        *,
        rule: Literal["epidemic", "tree", "average"] | None = None,
        selection: str | None = None,
        density: float | None = None,
        codec: str | None = None,
        step_size: float | None = None,
        fan_in: int = FAN_IN,
        residual_decay: float | None = None,
        buffers: str | Sequence[str] = (),
        shared_metric: str | None = None,
        window: int = 5,
        seed: int = 0,
        logger: RoundLogger | None = None,
        fetch_every: int | None = None,
        proximal_mu: float | None = None,
        **fedavg_arguments: Any,
    ) -> None:
        names = [name for name in TOPOLOGIES if name != "edges"]
        if not callable(topology) and topology not in names:
            raise GossipError(f"topology={topology!r}: must be one of {', '.join(names)}, or a function")
        if rule == "tree" and topology != "full":
            raise GossipError("rule='tree' builds its own tree each round; remove the topology")
        if rule != "tree" and fan_in != FAN_IN:
            raise GossipError("fan_in has no effect unless rule='tree'")
        if fetch_every is not None and (type(fetch_every) is not int or fetch_every < 1):
            raise GossipError(f"fetch_every={fetch_every!r}: must be a whole number of rounds, at least 1")
        if proximal_mu is not None and not 0 <= proximal_mu < float("inf"):
            raise GossipError(f"proximal_mu={proximal_mu!r}: must be at least 0 and finite")
        super().__init__(**fedavg_arguments)
        self._requested = self.settings = GossipSettings(
            rule=rule or "epidemic",
            selection=selection,
            density=density,
            codec=codec,
            step_size=step_size,
            fan_in=fan_in,
            residual_decay=residual_decay or 0.0,
            shared_metric=shared_metric,
            window=window,
            seed=seed,
            weighted_by_key=self.weighted_by_key,
            arrayrecord_key=self.arrayrecord_key,
            configrecord_key=self.configrecord_key,
        )
        self.topology = topology
        self.traffic = Traffic()
        self.buffers = [buffers] if isinstance(buffers, str) else list(buffers)
        self.logger = logger
        self.fetch_every = fetch_every
        self.proximal_mu = proximal_mu
        arguments = {"rule": rule, "selection": selection, "density": density, "codec": codec}
        steps = {"step_size": step_size, "residual_decay": residual_decay}
        self._given = {name for name, value in (arguments | steps).items() if value is not None}

    def start(
        self,
        grid: Grid,
        initial_arrays: ArrayRecord,
        num_rounds: int = 3,
        timeout: float = 3600,
        train_config: ConfigRecord | None = None,
        evaluate_config: ConfigRecord | None = None,
        evaluate_fn: EvaluateFn | None = None,
        should_stop: Callable[..., bool] | None = None,
    ) -> Result:
        """Run the strategy as ``FedAvg.start`` does. ``should_stop`` needs Flower 1.43 or later."""
        options = {} if should_stop is None else {"should_stop": should_stop}
        if options and "should_stop" not in inspect.signature(Strategy.start).parameters:
            raise GossipError("should_stop: needs Flower 1.43 or later; upgrade flwr or remove the argument")
        return super().start(
            grid, initial_arrays, num_rounds, timeout, train_config, evaluate_config, evaluate_fn, **options
        )

    start = _run_with_gossip(start)

    def choose_peer_settings(self, size: int, rounds: int, peers: int) -> GossipSettings:
        """Return the resolved compression settings of a run without a server, for a model of ``size`` weights.

        Raises GossipError if the rule, the topology or ``fetch_every`` needs a server.
        """
        if self._requested.rule != "epidemic" or self.topology != "full" or self.fetch_every is not None:
            raise GossipError(
                "rule, topology and fetch_every need a server; peers spread every update to all"
            )
        explicit = self._given | {"rule"}
        choice = choose_exchange(
            self._requested, explicit, size=size, rounds=rounds, nodes=peers, sampled=peers
        )
        return self._requested.model_copy(update=choice).resolve_defaults(size)

    def summary(self) -> None:
        """Log the settings."""
        _log.info(
            "\t├──> Gossip: %s", ", ".join(f"{name}={value}" for name, value in self._describe().items())
        )
        super().summary()

    def configure_train(
        self, server_round: int, arrays: ArrayRecord, config: ConfigRecord, grid: Grid
    ) -> Iterable[Message]:
        """Sample nodes as FedAvg does. The grid of `start` replaces ``arrays`` by each node's pending updates."""
        self._get_grid()
        if self.proximal_mu is not None:
            config["proximal-mu"] = self.proximal_mu
        return super().configure_train(server_round, arrays, config, grid)

    def aggregate_train(
        self, server_round: int, replies: Iterable[Message]
    ) -> tuple[ArrayRecord | None, MetricRecord | None]:
        """Queue the replies' updates for delivery to the clients, and return the model and the aggregated metrics.

        The model is None unless it has changed and is due by ``fetch_every`` or in the last round. If a subclass
        changed the replies' models or example counts, FedAvg aggregates them instead.
        """
        gossip = self._get_grid()
        arrays = None
        valid = self._select_complete([reply for reply in replies if not reply.has_error()])
        if not gossip.post(valid):  # a subclass changed their models or weights
            arrays, metrics = super().aggregate_train(server_round, valid)
            return arrays, self._record(server_round, "train", metrics)
        if gossip.is_stale and server_round == gossip.relay.num_rounds:
            arrays = self._fetch_final_model()
        elif gossip.is_stale and server_round % self._interval == 0:
            arrays = gossip.fetch_model()
        return arrays, self._aggregate_metrics(server_round, "train", valid)

    def aggregate_evaluate(self, server_round: int, replies: Iterable[Message]) -> MetricRecord | None:
        """Aggregate the evaluation metrics. Each node has evaluated its own model after this round's updates."""
        valid = [reply for reply in replies if not reply.has_error()]
        return self._aggregate_metrics(server_round, "evaluate", valid)

    def initialize_parameters(self, client_manager: object) -> NoReturn:
        """Raise GossipError. Only Flower's legacy server and its workflows call this method."""
        raise GossipError(LEGACY_API)

    def _select_complete(self, replies: Sequence[Message]) -> list[Message]:
        """Return the train replies with a model and an example count, and warn about the others.

        Raises GossipError if that leaves none before the run's first update.
        """
        key = self.settings.weighted_by_key
        complete = []
        problem = ""
        for reply in replies:
            metrics = [name for record in reply.content.metric_records.values() for name in record]
            if reply.content.array_records and key in metrics:
                complete.append(reply)
                continue
            problem = f"node {reply.metadata.src_node_id}: the train reply" + (
                f"'s MetricRecord needs the number {key!r}; it has {metrics}"
                if reply.content.array_records
                else " must contain one ArrayRecord"
            )
            _log.warning("Skipping the reply of %s", problem)
        if problem and not (complete or self._get_grid().relay.has_updates):
            raise GossipError(problem)
        return complete

    @contextmanager
    def _open_run(
        self, grid: Grid, initial: ArrayRecord, rounds: int, timeout: float, *, evaluates: bool
    ) -> Iterator[GossipGrid]:
        """Choose the settings, start the logger and yield the run's `GossipGrid`; finish the logger afterwards.

        ``evaluates`` tells whether there is an ``evaluate_fn``, which needs the model in every round.
        """
        model_format = ModelFormat(describe_arrays(initial, self.buffers))
        size = model_format.layout.size
        self.settings = self._choose_settings(grid, size, rounds)
        relay = Relay(
            grid, self.settings, model_format, initial, cache(self._build_topology), rounds, timeout
        )
        hooks = {name for name in _HOOKS if getattr(type(self), name) is not getattr(GossipStrategy, name)}
        is_wanted = self.settings.rule != "average" or evaluates or hooks
        self._interval = self.fetch_every or (1 if is_wanted else max(rounds, 1))
        self.traffic = relay.traffic
        if self.logger is not None:
            self.logger.start({**self._describe(), "num_rounds": rounds, "parameters": size})
        self._gossip = GossipGrid(
            grid, relay, self.settings, initial, shows_models=bool(hooks & {"start", "aggregate_train"})
        )
        failed = True
        try:
            yield self._gossip
            failed = False
        finally:
            self._gossip = None
            if self.logger is not None:
                self.logger.finish(failed=failed)
        _log.info("Bytes over all nodes: %s", self.traffic)

    def _choose_settings(self, grid: Grid, size: int, rounds: int) -> GossipSettings:
        """Wait for the minimum number of nodes, then choose and log the unset settings for ``size`` weights."""
        self._requested.resolve_defaults(size)  # rejects bad arguments before any wait
        required = max(self.min_available_nodes, self.min_train_nodes, 1)
        while (nodes := len(list(grid.get_node_ids()))) < required:
            _log.info("Waiting for nodes to connect: %d connected (minimum required: %d).", nodes, required)
            time.sleep(1)
        sampled = max(int(nodes * self.fraction_train), self.min_train_nodes, 1)
        explicit = self._given | ({"topology"} if self.topology != "full" else set())
        choice = choose_exchange(
            self._requested, explicit, size=size, rounds=rounds, nodes=nodes, sampled=sampled
        )
        settings = self._requested.model_copy(update=choice).resolve_defaults(size)
        _log.info(
            "Gossip for %d rounds with %d of %d nodes: rule=%r, density=%g, codec=%r",
            *(rounds, sampled, nodes, settings.rule, settings.density, settings.codec),
        )
        return settings

    def _get_grid(self) -> GossipGrid:
        """Return the current run's `GossipGrid`. Raises GossipError outside of `start`."""
        if self._gossip is None:
            raise GossipError(
                "run GossipStrategy through its start(). An overriding start() must name its parameters grid, "
                "initial_arrays and num_rounds, or call super().start(). Strategies that wrap it are unsupported"
            )
        return self._gossip

    def _fetch_final_model(self) -> ArrayRecord:
        """Return the current model. Raises GossipError if it has to come from a node and none replies."""
        if (arrays := self._get_grid().fetch_model()) is None:
            raise GossipError("no node returned the final model; keep a node connected until the run ends")
        return arrays

    def _wrap_evaluation(self, evaluate_fn: EvaluateFn) -> EvaluateFn:
        """Wrap ``evaluate_fn`` to log its metrics, and to return None in rounds whose model was not fetched."""

        def evaluate(server_round: int, arrays: ArrayRecord) -> MetricRecord | None:
            if self._get_grid().is_stale:
                return None
            return self._record(server_round, "server", evaluate_fn(server_round, arrays))

        return evaluate

    def _aggregate_metrics(
        self, server_round: int, stage: Stage, replies: Sequence[Message]
    ) -> MetricRecord | None:
        """Aggregate the replies' metrics as FedAvg does, and log them; None without replies or examples.

        Raises GossipError unless each has one MetricRecord, with an example count and the same names.
        """
        if not replies:
            return None
        _log.info("aggregate_%s: Received %d results", stage, len(replies))
        key = self.settings.weighted_by_key
        total = 0.0
        names = set()
        for reply in replies:
            node = reply.metadata.src_node_id
            records = list(reply.content.metric_records.values())
            if len(records) != 1 or not isinstance(weight := records[0].get(key), int | float):
                raise GossipError(
                    f"node {node}: the {stage} reply needs one MetricRecord with the number {key!r}"
                )
            total += weight
            names.add(tuple(sorted(records[0])))
        if len(names) > 1:
            raise GossipError(f"all {stage} replies must report the same metrics; got {sorted(names)[:2]}")
        if not total:
            return None
        aggregate = self.train_metrics_aggr_fn if stage == "train" else self.evaluate_metrics_aggr_fn
        return self._record(server_round, stage, aggregate([one.content for one in replies], key))

    def _record(self, server_round: int, stage: Stage, metrics: MetricRecord | None) -> MetricRecord | None:
        """Pass the metrics and the traffic so far to the logger, if any, and return the metrics."""
        if self.logger is not None and metrics is not None:
            self.logger.log_round(server_round, stage, metrics, self.traffic)
        return metrics

    def _describe(self) -> dict[str, object]:
        """Return the settings that apply to the current rule, by name, for logging."""
        settings = {
            name: value for name, value in self.settings if value is not None and not name.endswith("_key")
        }
        if self.settings.rule == "tree":
            return settings
        del settings["fan_in"]
        return {"topology": "custom" if callable(self.topology) else self.topology, **settings}

    def _build_topology(self, nodes: int) -> Topology:
        """Build the configured topology, or warn and use a ring if it does not fit this number of nodes."""
        try:
            if callable(self.topology):
                return self.topology(nodes)
            return build_topology(self.topology, nodes, seed=self.settings.seed)
        except TopologyError as error:
            _log.warning("Using a ring while %d nodes take part: %s", nodes, error)
            return build_topology("ring", nodes)
