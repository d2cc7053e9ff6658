"""Exchange settings, which the server sends to each client once."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

import numpy as np
from pydantic import BaseModel, ConfigDict, Field

from symphony_fl.exchange.aggregation.tree import SHARED_MASKS
from symphony_fl.exchange.codecs.codec import build_codec
from symphony_fl.exchange.flat import Layout
from symphony_fl.exchange.messages.header import MAX_REPORT_NAME
from symphony_fl.exchange.messages.session import Session
from symphony_fl.exchange.rules import RULES
from symphony_fl.exchange.rules.outer_step import derive_outer_step
from symphony_fl.exchange.selection.selection import Dense, build_selection
from symphony_fl.flower.errors import GossipError

SMALL_MODEL = 1024  # weights up to which compression saves little compared with the headers
DENSITY = 0.05
TREE_DENSITY = 0.5


@dataclass(frozen=True)
class _AtMost:
    """A density that senders may undercut, so that frozen weights are never sent."""

    density: float
    scheduled = False

    def at(self, round: int) -> float:
        """Return the maximum fraction of coordinates to send, which is the same in every round."""
        return self.density


class _CompactDense(Dense):
    """`Dense` without an index array, which would be twice the size of the model.

    Its indices have the right length, but are out of range and take no memory. `expand_indices` gives real ones.
    """

    def indices(self, round: int, count: int) -> np.ndarray:
        return np.broadcast_to(count, count) if count == self.size else super().indices(round, count)


def expand_indices(indices: np.ndarray, size: int) -> np.ndarray:
    """Return an update's indices into a model of ``size`` weights, also if the update is dense."""
    return np.arange(size) if indices.size == size else indices


class GossipSettings(BaseModel):
    """The arguments of `GossipStrategy` that clients need."""

    model_config = ConfigDict(frozen=True, extra="forbid", allow_inf_nan=False)

    rule: Literal["epidemic", "tree", "average"]
    selection: str | None
    density: float | None = Field(gt=0, le=1)
    codec: str | None
    step_size: float | None = Field(gt=0)
    fan_in: int = Field(ge=2, le=64)
    residual_decay: float = Field(ge=0, le=1)
    shared_metric: str | None = Field(min_length=1, max_length=MAX_REPORT_NAME)
    window: int = Field(ge=1, le=1000)
    seed: int = Field(ge=0)
    weighted_by_key: str
    arrayrecord_key: str
    configrecord_key: str

    def resolve_defaults(self, size: int) -> GossipSettings:
        """Return a copy with the unset selection, density, codec and step size chosen for ``size`` weights.

        Raises GossipError for settings that contradict each other.
        """
        averages = self.rule == "average"
        if averages and ((self.step_size or 1) > 1 or self.residual_decay):
            raise GossipError("rule='average' needs a step_size of at most 1, and has no residual_decay")
        if self.selection == "dense" and self.density not in (None, 1):
            raise GossipError(f"density={self.density} contradicts selection='dense'; remove one of them")
        is_dense = self.selection == "dense" or (self.selection is None and (averages or size <= SMALL_MODEL))
        sums = self.rule == "tree"
        sparse_density = TREE_DENSITY if sums else DENSITY
        density = self.density or (1.0 if is_dense else sparse_density)
        if self.selection:
            selection = self.selection
        elif density == 1:
            selection = "dense"
        elif averages or sums:
            selection = "cyclic"
        else:
            selection = "topk"
        codec = self.codec or ("float32" if density == 1 or averages else "sign")
        step = 1.0
        if sums:
            if selection not in SHARED_MASKS:
                raise GossipError(f"selection={selection!r}: rule='tree' needs 'cyclic', 'random' or 'dense'")
            step = derive_outer_step(
                density, build_codec(codec).bits, self.residual_decay, shared_mask=True, summed=True
            )
        return self.model_copy(
            update={
                "selection": selection,
                "density": density,
                "codec": codec,
                "step_size": self.step_size or step,
            }
        )

    def build_session(self, run: bytes, layout: Layout) -> Session:
        """Return the run id, layout, sparsifier and codec under which updates are signed and verified.

        Raises GossipError unless `resolve_defaults` has been applied.
        """
        if not (self.selection and self.density and self.codec):
            raise GossipError("the settings lack a selection, a density or a codec")
        density = _AtMost(self.density) if self.selection == "topk" else self.density
        selection = build_selection(self.selection, layout, density, seed=self.seed)
        if self.selection == "dense":
            selection = _CompactDense(layout.size)
        kind = RULES[self.rule].kind  # type: ignore[attr-defined]
        return Session(run, run, layout.digest, kind, selection, build_codec(self.codec))
