"""The server's copy of the model, which bootstraps clients and is the run's result.

It merges the relayed updates exactly as a client does, so it costs no bytes. Under ``average`` the clients' models
differ, and it is the last one that was fetched.
"""

from __future__ import annotations

from collections.abc import Sequence

from flwr.app import ArrayRecord

from symphony_fl.flower.arrays import Model, ModelFormat
from symphony_fl.flower.peer import GossipClient, PeerState
from symphony_fl.flower.protocol import Delivery, Request, Setup


class Snapshot:
    """A model after `round`."""

    def __init__(self, setup: Setup, initial: ArrayRecord) -> None:
        self._setup = setup
        self._format = ModelFormat(setup.arrays)
        self.replace(self._format.read_record(initial), 0)
        self._record: ArrayRecord | None = ArrayRecord(dict(initial))

    @property
    def round(self) -> int:
        """The last round whose updates are in the model."""
        return self.peer.state.merged

    @property
    def record(self) -> ArrayRecord:
        """The arrays for a client, with float16 weights in float32 once they have changed."""
        if self._record is None:
            self._record = self._format.build_record(self.peer.model, exact=True)
        return self._record

    def replace(self, model: Model, round: int) -> None:
        """Make ``model`` the server's model after ``round``, and keep the reports of the shared metric."""
        reports = self.peer.state.reports if hasattr(self, "peer") else ()
        state = PeerState(self._setup, b"", b"", round, model.buffers, reports=reports)
        self.peer: GossipClient = GossipClient(state, {"weights": model.weights})
        self._record = None

    def merge(self, round: int, deliveries: Sequence[Delivery]) -> None:
        """Advance to ``round`` with its updates."""
        self.peer.merge_deliveries(Request("fetch", b"", self.round, round, list(deliveries), None))
        if deliveries:
            self._record = None
