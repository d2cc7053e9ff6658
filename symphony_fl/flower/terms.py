"""The terms of a run without a server, which its founder chooses and signs in the manifest."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Mapping, Sequence
from typing import Any

import msgpack
from flwr.app import ArrayRecord
from flwr.serverapp.strategy import FedAvg, FedProx
from pydantic import (
    BaseModel,
    ConfigDict,
    Field,
    StrictBool,
    StrictBytes,
    StrictFloat,
    StrictInt,
    StrictStr,
    ValidationError,
)

from symphony_fl.exchange.replication.records import MAX_MEMBERS
from symphony_fl.flower.arrays import ArraySpec, ModelFormat, describe_arrays
from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.settings import GossipSettings
from symphony_fl.flower.strategy import GossipStrategy

VERSION = 1
MAX_ROUNDS = 1_000_000

Scalar = StrictBool | StrictInt | StrictFloat | StrictStr | StrictBytes
Config = dict[str, Scalar | list[Scalar]]


class Sampling(BaseModel):
    """FedAvg's arguments that choose a round's nodes. By default, all live peers take part, however few."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    fraction_train: float = Field(default=1.0, gt=0, le=1)
    fraction_evaluate: float = Field(default=1.0, ge=0, le=1)
    min_train_nodes: int = Field(default=1, ge=0, le=MAX_MEMBERS)
    min_evaluate_nodes: int = Field(default=1, ge=0, le=MAX_MEMBERS)
    min_available_nodes: int = Field(default=1, ge=0, le=MAX_MEMBERS)

    @property
    def min_members(self) -> int:
        """The number of connected peers that every round needs."""
        return max(self.min_train_nodes, self.min_evaluate_nodes, self.min_available_nodes)

    def sample(self, members: Sequence[int], stage: str, seed: int, round: int) -> list[int]:
        """Return as many `members` as FedAvg samples for "train" or "evaluate", the same ones on every peer."""
        fraction = getattr(self, f"fraction_{stage}")
        least = getattr(self, f"min_{stage}_nodes")
        order = sorted(members, key=lambda n: hashlib.sha256(f"{seed}/{stage}/{round}/{n}".encode()).digest())
        return order[: max(int(len(members) * fraction), least, 1)]


class RunTerms(BaseModel):
    """Everything that peers must agree on, besides the initial weights. `peers` is the first round's quorum."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    settings: GossipSettings
    arrays: list[ArraySpec]
    num_rounds: int = Field(ge=1, le=MAX_ROUNDS)
    peers: int = Field(ge=1, le=MAX_MEMBERS)
    run_config: dict[str, Scalar]
    train_config: Config
    evaluate_config: Config
    evaluates: bool
    sampling: Sampling = Sampling()

    def encode(self) -> str:
        """Serialize the terms as text. It identifies a stored run, and omits the default sampling."""
        fields = self.model_dump(exclude={"sampling"} if self.sampling == Sampling() else None)
        return base64.b64encode(bytes([VERSION]) + msgpack.packb(fields)).decode()

    @classmethod
    def decode(cls, text: str) -> RunTerms:
        """Parse the result of `encode`. Raises GossipError."""
        try:
            data = base64.b64decode(text, validate=True)
            if data[:1] == bytes([VERSION]):
                return cls.model_validate(msgpack.unpackb(data[1:], max_ext_len=0))
        except ValueError, TypeError, msgpack.UnpackException:
            pass
        raise GossipError("the run is not that of a Flower app, or needs a newer symphony-fl")


def convert_strategy(strategy: object) -> GossipStrategy:
    """Return a `GossipStrategy` for peers, with the options of a FedAvg or FedProx, or with the defaults for None.

    A `GossipStrategy` is returned as it is. Any other class or subclass raises GossipError: its code needs a server.
    """
    if strategy is None:
        return GossipStrategy(**Sampling().model_dump())
    if not isinstance(strategy, FedAvg) or type(strategy) not in (FedAvg, FedProx, GossipStrategy):
        raise GossipError(
            f"strategy {type(strategy).__name__}: its code needs a server; use FedAvg, FedProx or GossipStrategy"
        )
    for name in ("train_metrics_aggr_fn", "evaluate_metrics_aggr_fn"):
        if getattr(strategy, name) is not getattr(FedAvg(), name):
            raise GossipError(f"{name}: needs a server, because a peer sees only its own metrics; remove it")
    if isinstance(strategy, GossipStrategy):
        return strategy
    names = ("weighted_by_key", "arrayrecord_key", "configrecord_key", *Sampling.model_fields)
    arguments = {name: getattr(strategy, name) for name in names}
    return GossipStrategy(proximal_mu=getattr(strategy, "proximal_mu", None), **arguments)


def choose_terms(
    strategy: GossipStrategy,
    initial: ArrayRecord,
    num_rounds: int,
    peers: int,
    configs: tuple[Mapping[str, Any], Mapping[str, Any], Mapping[str, Any]],
) -> RunTerms:
    """Validate and bundle the settings that all peers of a run share. Raises GossipError.

    `configs` are the run, train and evaluate configs, and `peers` is the number that round 1 waits for.
    """
    for name, value, limit in (("num_rounds", num_rounds, MAX_ROUNDS), ("peers", peers, MAX_MEMBERS)):
        if type(value) is not int or not 1 <= value <= limit:
            raise GossipError(f"{name}={value!r}: must be a whole number from 1 to {limit:,}")
    specs = describe_arrays(initial, strategy.buffers)
    run_config, train_config, evaluate_config = map(dict, configs)
    if strategy.proximal_mu is not None:
        train_config["proximal-mu"] = strategy.proximal_mu
    if odd := [key for key, value in run_config.items() if not isinstance(value, bool | int | float | str)]:
        raise GossipError(f"run_config[{odd[0]!r}]: must be a string, a number or a boolean")
    return RunTerms(
        settings=strategy.choose_peer_settings(ModelFormat(specs).layout.size, num_rounds, peers),
        arrays=specs,
        num_rounds=num_rounds,
        peers=peers,
        run_config=run_config,
        train_config=train_config,
        evaluate_config=evaluate_config,
        evaluates=strategy.fraction_evaluate > 0,
        sampling=_read_sampling(strategy, peers),
    )


def _read_sampling(strategy: FedAvg, peers: int) -> Sampling:
    """Return a strategy's sampling. `peers=1` overrides FedAvg's default minimum of two. Raises GossipError."""
    values = {name: getattr(strategy, name) for name in Sampling.model_fields}
    if peers == 1:
        values |= {name: 1 for name, value in values.items() if name.startswith("min_") and value == 2}
    try:
        return Sampling(**values)
    except ValidationError as error:
        problem = error.errors()[0]
        raise GossipError(f"{problem['loc'][0]}={problem['input']!r}: {problem['msg'].lower()}") from None
