"""A Flower strategy that relays signed, compressed updates between clients instead of aggregating models."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache
from logging import getLogger
from typing import Any, Literal

from flwr.app import ArrayRecord, ConfigRecord, Message, MetricRecord
from flwr.serverapp import Grid
from flwr.serverapp.strategy import FedAvg, Result, Strategy

from symphony_fl.exchange.topology import TOPOLOGIES, Topology, TopologyError, build_topology
from symphony_fl.flower.arrays import ModelFormat, describe_arrays
from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.relay import Answer, Relay
from symphony_fl.flower.settings import GossipSettings
from symphony_fl.flower.traffic import RoundLogger, Stage, Traffic

FAN_IN = 8
_log = getLogger("flwr")


class GossipStrategy(Strategy):
    """A replacement for ``FedAvg``, for clients that use `gossip_mod`.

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
    logger : a destination for metrics and traffic, such as `MlflowLogger`.
    **fedavg_arguments : any argument of ``FedAvg``, such as ``fraction_train``.

    Attributes
    ----------
    traffic : bytes of the current or last run.
    """

    _relay: Relay  # set by `start`

    def __init__(
        self,
        topology: str | Callable[[int], Topology] = "full",
        *,
        rule: Literal["epidemic", "tree", "average"] = "epidemic",
        selection: str | None = None,
        density: float | None = None,
        codec: str | None = None,
        step_size: float | None = None,
        fan_in: int = FAN_IN,
        residual_decay: float = 0.0,
        buffers: str | Sequence[str] = (),
        shared_metric: str | None = None,
        window: int = 5,
        seed: int = 0,
        logger: RoundLogger | None = None,
        **fedavg_arguments: Any,
    ) -> None:
        names = [name for name in TOPOLOGIES if name != "edges"]
        if not callable(topology) and topology not in names:
            raise GossipError(f"topology={topology!r}: must be one of {', '.join(names)}, or a function")
        if rule == "tree" and topology != "full":
            raise GossipError("rule='tree' builds its own tree each round; remove the topology")
        if rule != "tree" and fan_in != FAN_IN:
            raise GossipError("fan_in has no effect unless rule='tree'")
        self._fedavg = FedAvg(**fedavg_arguments)  # samples the nodes
        self._requested = self.settings = GossipSettings(
            rule=rule,
            selection=selection,
            density=density,
            codec=codec,
            step_size=step_size,
            fan_in=fan_in,
            residual_decay=residual_decay,
            shared_metric=shared_metric,
            window=window,
            seed=seed,
            weighted_by_key=self._fedavg.weighted_by_key,
            arrayrecord_key=self._fedavg.arrayrecord_key,
            configrecord_key=self._fedavg.configrecord_key,
        )
        self.topology = topology
        self.traffic = Traffic()
        self._buffers = [buffers] if isinstance(buffers, str) else list(buffers)
        self._logger = logger
        self._fetches_every_round = False
        self._stale_round: int | None = None

    def start(
        self,
        grid: Grid,
        initial_arrays: ArrayRecord,
        num_rounds: int = 3,
        timeout: float = 3600,
        train_config: ConfigRecord | None = None,
        evaluate_config: ConfigRecord | None = None,
        evaluate_fn: Callable[[int, ArrayRecord], MetricRecord | None] | None = None,
    ) -> Result:
        """Run the strategy. ``result.arrays`` and the arrays of ``evaluate_fn`` are fetched from one client."""
        model_format = ModelFormat(describe_arrays(initial_arrays, self._buffers))
        self.settings = self._requested.resolve_defaults(model_format.layout.size)
        self._relay = Relay(
            grid,
            self.settings,
            model_format,
            initial_arrays,
            cache(self._build_topology),
            num_rounds,
            timeout,
        )
        self.traffic = self._relay.traffic
        self._fetches_every_round, self._stale_round = evaluate_fn is not None, None

        def evaluate(server_round: int, arrays: ArrayRecord) -> MetricRecord | None:
            if evaluate_fn is None or server_round == self._stale_round:
                return None
            return self._record(server_round, "server", evaluate_fn(server_round, arrays))

        if self._logger is not None:
            self._logger.start(
                {**self._describe(), "num_rounds": num_rounds, "parameters": model_format.layout.size}
            )
        result = None
        try:
            result = super().start(
                grid,
                initial_arrays,
                num_rounds,
                timeout,
                train_config,
                evaluate_config,
                evaluate if evaluate_fn else None,
            )
        finally:
            if self._logger is not None:
                self._logger.finish(failed=result is None)
        _log.info("Bytes over all nodes: %s", self.traffic)
        return result

    def summary(self) -> None:
        """Log the settings."""
        _log.info(
            "\t├──> Gossip: %s", ", ".join(f"{name}={value}" for name, value in self._describe().items())
        )
        self._fedavg.summary()

    def configure_train(
        self, server_round: int, arrays: ArrayRecord, config: ConfigRecord, grid: Grid
    ) -> Iterable[Message]:
        """Sample nodes as FedAvg does, and send them their pending updates instead of ``arrays``."""
        return self._address(self._fedavg.configure_train(server_round, ArrayRecord(), config, grid), "train")

    def aggregate_train(
        self, server_round: int, replies: Iterable[Message]
    ) -> tuple[ArrayRecord | None, MetricRecord | None]:
        """Post the updates and aggregate the metrics. Return arrays only in rounds that fetch a model."""
        relay, arrays = self._relay, None
        answers = relay.collect(replies)
        relay.post(
            server_round, {node: one.reply.packet for node, one in answers.items() if one.reply.packet}
        )
        is_last = server_round == relay.num_rounds
        if relay.has_updates and (is_last or self._fetches_every_round or relay.needs_snapshot):
            arrays = relay.fetch_model()
            if arrays is None and is_last:
                raise GossipError(
                    "no node returned the final model; keep a node connected until the run ends"
                )
            self._stale_round = server_round if arrays is None else None
        return arrays, self._aggregate_metrics(server_round, "train", answers)

    def configure_evaluate(
        self, server_round: int, arrays: ArrayRecord, config: ConfigRecord, grid: Grid
    ) -> Iterable[Message]:
        """Sample nodes as FedAvg does. Each evaluates its own model after merging this round's updates."""
        return self._address(
            self._fedavg.configure_evaluate(server_round, ArrayRecord(), config, grid), "evaluate"
        )

    def aggregate_evaluate(self, server_round: int, replies: Iterable[Message]) -> MetricRecord | None:
        """Aggregate the evaluation metrics."""
        return self._aggregate_metrics(server_round, "evaluate", self._relay.collect(replies))

    def _address(self, messages: Iterable[Message], action: str) -> list[Message]:
        if not hasattr(self, "_relay"):
            raise GossipError("call GossipStrategy.start(); strategies that wrap it would need whole models")
        return self._relay.address(
            {message.metadata.dst_node_id: message.content for message in messages}, action
        )

    def _aggregate_metrics(
        self, server_round: int, stage: Stage, answers: Mapping[int, Answer]
    ) -> MetricRecord | None:
        if not answers:
            return None
        _log.info("aggregate_%s: Received %d results", stage, len(answers))
        key, total, names = self.settings.weighted_by_key, 0.0, set()
        for node, answer in answers.items():
            records = list(answer.content.metric_records.values())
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
        aggregate = (
            self._fedavg.train_metrics_aggr_fn if stage == "train" else self._fedavg.evaluate_metrics_aggr_fn
        )
        return self._record(server_round, stage, aggregate([one.content for one in answers.values()], key))

    def _record(self, server_round: int, stage: Stage, metrics: MetricRecord | None) -> MetricRecord | None:
        if self._logger is not None and metrics is not None:
            self._logger.log_round(server_round, stage, metrics, self.traffic)
        return metrics

    def _describe(self) -> dict[str, object]:
        settings = {
            name: value for name, value in self.settings if value is not None and not name.endswith("_key")
        }
        if self.settings.rule == "tree":
            return settings
        del settings["fan_in"]
        return {"topology": "custom" if callable(self.topology) else self.topology, **settings}

    def _build_topology(self, nodes: int) -> Topology:
        try:
            if callable(self.topology):
                return self.topology(nodes)
            return build_topology(self.topology, nodes, seed=self.settings.seed)
        except TopologyError as error:
            _log.warning("Using a ring while %d nodes take part: %s", nodes, error)
            return build_topology("ring", nodes)
