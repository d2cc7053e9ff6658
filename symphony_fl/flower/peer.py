"""A client's model and exchange state, which live in ``Context.state`` between messages.

An update's weight depends on the other replies of its round, so under `Epidemic` a client merges its own update only
when the server confirms it. Merged updates are folded into the model, which leaves two float32 vectors to store.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterable
from contextlib import suppress
from itertools import groupby
from typing import NamedTuple

import numpy as np
from flwr.app import Array, ArrayRecord, RecordDict

from symphony_fl.exchange.aggregation.sums import average_values, widen_session
from symphony_fl.exchange.fixed_point import LIMIT
from symphony_fl.exchange.flat import DIGEST_BYTES
from symphony_fl.exchange.messages.envelope import compress, decompress, open_envelope, seal
from symphony_fl.exchange.messages.header import RewardReport
from symphony_fl.exchange.messages.session import Expectation, Session, Update
from symphony_fl.exchange.rules.average import Average
from symphony_fl.exchange.rules.combiners import MeanOfAgents
from symphony_fl.exchange.rules.epidemic import Epidemic
from symphony_fl.exchange.rules.rule import Received, Rule
from symphony_fl.flower.arrays import Model, ModelFormat
from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.protocol import (
    KEY,
    MAX_EXAMPLES,
    Delivery,
    Inputs,
    Packet,
    Reports,
    Request,
    Setup,
    decode_record,
    decode_reports,
    encode_record,
)
from symphony_fl.flower.settings import GossipSettings, expand_indices
from symphony_fl.identity.did_key import did_from_public_key, generate_private_key, public_key_of
from symphony_fl.refusals import Refusal


class PeerState(NamedTuple):
    """The state besides the weights and the rule's arrays."""

    setup: Setup
    epoch: bytes
    private_key: bytes
    merged: int  # the last round whose deliveries are in the model
    buffers: bytes
    pending: tuple[int, Packet] | None = None  # the round and packet that await confirmation
    reports: Reports = ()


class GossipClient:
    """One client for the duration of a message. Nothing is stored before `save`."""

    def __init__(self, state: PeerState, arrays: dict[str, np.ndarray]) -> None:
        self.state = state
        self.settings = GossipSettings.model_validate_json(state.setup.settings)
        self.format = ModelFormat(state.setup.arrays)
        self.rejected = 0
        self.stamp = 0  # of a `Peer`'s next update; see `mesh/pace.py`
        self._session = self.settings.build_session(state.setup.run, self.format.layout)
        self._weights = arrays.pop("weights")
        self._rule_arrays = arrays

    @classmethod
    def load(cls, store: RecordDict, request: Request, content: RecordDict) -> GossipClient | None:
        """Restore the client from ``Context.state``, or start it from the model in ``content`` if a setup is sent.

        Return None if the stored state is missing or does not fit the request, so that the server resends the model.
        """
        state = None
        arrays = {}
        with suppress(GossipError):  # no state, or that of another version
            state = decode_record(store, PeerState)
            arrays = {
                name: array.numpy() for name, array in store.array_records[KEY].items() if name != "data"
            }
        if request.setup is not None:
            key = GossipSettings.model_validate_json(request.setup.settings).arrayrecord_key
            model = ModelFormat(request.setup.arrays).read_record(content.array_records[key])
            retained = arrays if state is not None and state.setup == request.setup else {}  # the residual
            state = PeerState(
                request.setup,
                request.epoch,
                generate_private_key(),
                request.after,
                model.buffers,
                None,
                decode_reports(content),
            )
            arrays = retained | {"weights": model.weights}
        if (
            state is None
            or state.epoch != request.epoch
            or not request.after <= state.merged <= request.through
        ):
            return None
        own_rounds = {
            one.round for one in request.deliveries if one.packet is None and one.due > state.merged
        }
        if own_rounds and (state.pending is None or own_rounds != {state.pending[0]}):
            return None
        return cls(state, arrays)

    def save(self, store: RecordDict) -> None:
        """Write the weights and the exchange state to ``Context.state`` (``store``), in one assignment."""
        record = encode_record(self.state)
        for name, array in (self._rule_arrays | {"weights": self._weights}).items():
            record[name] = Array(array)
        store[KEY] = record

    @property
    def model(self) -> Model:
        """The client's current weights, not copied, and its buffers."""
        return Model(self._weights, self.state.buffers)

    @property
    def residual(self) -> np.ndarray:
        """The changes that are still to be sent, float32 [P]. Only after `seal_update`, under ``epidemic``."""
        return self._rule_arrays["residual"]

    @residual.setter
    def residual(self, residual: np.ndarray) -> None:
        self._rule_arrays = {"residual": residual}

    @property
    def max_packet_bytes(self) -> int:
        """An upper bound on the size of a serialized update, allowing for buffers that do not compress."""
        return self._session.max_bytes + 2 * self.format.buffer_bytes + 1024

    def open_update(self, packet: Packet, round: int) -> tuple[Update, bytes]:
        """Verify an update of a round, and return it with its buffers. Raises Refusal and GossipError."""
        return self._open_packet(self._session, packet, round, set())

    def merge_deliveries(self, request: Request) -> None:
        """Apply the request's unmerged updates to the model, and advance to round ``request.through``.

        Repeated deliveries are ignored, and invalid ones counted in `rejected`. If this client's own update was not
        delivered, its error-feedback residual is dropped.
        """
        fresh = [one for one in request.deliveries if self.state.merged < one.due <= request.through]
        seen: set[tuple[str, int]] = set()
        for due, batch in groupby(sorted(fresh, key=lambda one: one.due), key=lambda one: one.due):
            self._merge_batch(due, batch, seen)
        reports = tuple(one for one in self.state.reports if one[0] > request.through - self.settings.window)
        pending = (
            self.state.pending if self.state.pending and self.state.pending[0] > request.through else None
        )
        if self.state.pending and not pending and all(one.packet for one in fresh):
            self._rule_arrays.pop("residual", None)  # it would correct an update that no peer received
        self.state = self.state._replace(merged=request.through, pending=pending, reports=reports)

    def average_metric(self) -> float | None:
        """Return the example-weighted mean of the shared metric over the window, if any was reported."""
        total = sum(examples for _, _, examples in self.state.reports)
        return sum(value * examples for _, value, examples in self.state.reports) / total if total else None

    def seal_update(self, record: ArrayRecord, examples: float, metric: float | None) -> Packet:
        """Compress and sign the update from the trained arrays ``record``, and hold it as pending for the next round.

        ``metric`` is the shared metric's value. Unsent changes go into the residual; under ``average``, the trained
        weights become the client's instead. Raises GossipError for invalid arrays or an excessive change.
        """
        trained = self.format.read_record(record)
        round = self.state.merged + 1
        if self.settings.rule != "average":
            packet = self._seal_change(trained, round, examples, metric)
        else:
            rule = self._build_rule()
            rule.start(self._read_start())
            offer = rule.offer(trained.weights)
            indices = expand_indices(self._select(offer.score, round), offer.score.size)
            packet, sent = self._seal_packet(
                self._session, round, indices, offer.values[indices], trained.buffers, examples, metric
            )
            rule.record(trained.weights, indices, sent, round)
            self._weights = trained.weights
            self._rule_arrays = rule.state
        self.state = self.state._replace(pending=(round, packet))
        return packet

    def _seal_change(self, trained: Model, round: int, examples: float, metric: float | None) -> Packet:
        """Sign the change plus the residual, as `Epidemic` would. `trained.weights` becomes the new residual."""
        pending = trained.weights
        pending -= self._read_start()
        if "residual" in self._rule_arrays:
            pending += self._rule_arrays.pop("residual")
        if max(pending.max(), -pending.min()) >= LIMIT:
            raise GossipError(
                f"a weight changed by {LIMIT:,.0f} or more; rescale the data or use rule='average'"
            )
        indices = self._select(pending, round)
        part = slice(None) if indices.size == pending.size else indices
        packet, sent = self._seal_packet(
            self._session, round, indices, pending[part], trained.buffers, examples, metric
        )
        pending[part] -= sent
        if self.settings.residual_decay:
            pending *= np.float32(1 - self.settings.residual_decay)
        self.residual = pending
        return packet

    def _read_start(self) -> np.ndarray:
        """Return the weights as the app received them, since rounding to float16 is not an update."""
        if any(spec.dtype == "float16" for spec in self.format.specs):
            return self.format.read_record(self.format.build_record(self.model)).weights
        return self._weights

    def _select(self, score: np.ndarray, round: int) -> np.ndarray:
        """Return the indices to send. Unless the mask is shared, zeros are left out, which a sign cannot encode."""
        indices = self._session.selection.select(score, round)
        changed = indices if self._session.selection.shared else indices[score[indices] != 0]
        return changed if changed.size else indices[:1]

    def seal_empty(self) -> Packet:
        """Sign an update without examples, which has no weight in its round."""
        round = self.state.merged + 1
        selection = self._session.selection
        indices = selection.select(self._weights, round)[: selection.count(round) or 1]
        values = np.zeros(indices.size, np.float32)
        buffers = bytes(self.format.buffer_bytes)
        return self._seal_packet(self._session, round, indices, values, buffers, 0.0, None)[0]

    def preview_update(self, packet: Packet, round: int) -> Model:
        """Return the model that one update alone would lead to. Raises Refusal and GossipError."""
        update, buffers = self.open_update(packet, round)
        weights = self._weights.copy()
        indices = expand_indices(update.indices, self._weights.size)
        if self.settings.rule == "average":
            weights[indices] = update.values
        else:
            weights[indices] += np.float32(self.settings.step_size or 1.0) * update.values
        return Model(weights, buffers)

    def sum_packets(self, inputs: Inputs) -> Packet | None:
        """Return a signed packet with the example-weighted mean of the next round's updates and partial sums.

        Invalid packets are skipped and counted in `rejected`. Return None if no examples remain.
        """
        round = self.state.merged + 1
        wide = widen_session(self._session)
        seen: set[tuple[str, int]] = set()
        updates = []
        buffers = []
        weights = []
        for session, packets in ((self._session, inputs.updates), (wide, inputs.sums)):
            for packet in packets:
                try:
                    update, data = self._open_packet(session, packet, round, seen)
                except Refusal, GossipError:
                    self.rejected += 1
                    continue
                updates.append(update)
                buffers.append(data)
                weights.append(packet.examples)
        if not (total := sum(weights)):
            return None
        reports = [
            (one.rewards[0].mean, weight) for one, weight in zip(updates, weights, strict=True) if one.rewards
        ]
        reported = sum(weight for _, weight in reports)
        return self._seal_packet(
            self._session if inputs.is_result else wide,
            round,
            updates[0].indices,
            average_values([update.values for update in updates], weights),
            self.format.average_buffers(buffers, [weight / total for weight in weights]),
            min(total, MAX_EXAMPLES),
            sum(mean * weight for mean, weight in reports) / reported if reported else None,
            # A sum has no error feedback, so rounding to the nearest level would lose its small values.
            np.random.default_rng([self.settings.seed, round, int(inputs.is_result)]),
        )[0]

    def _seal_packet(
        self,
        session: Session,
        round: int,
        indices: np.ndarray,
        values: np.ndarray,
        buffers: bytes,
        examples: float,
        metric: float | None,
        rng: np.random.Generator | None = None,
    ) -> tuple[Packet, np.ndarray]:
        """Return a signed packet, and its values as receivers decode them.

        `buffers` is the uncompressed `Model.buffers`, and `metric` the value of `shared_metric`, or None to send none.
        """
        buffers = compress(buffers) if buffers else b""
        sealed = seal(
            session,
            self.state.private_key,
            round=round,
            indices=indices,
            values=values,
            rng=rng,
            heard=self.stamp,
            adapter=_digest_attachments(buffers, examples),
            rewards=[] if metric is None else [RewardReport(str(self.settings.shared_metric), metric, 1)],
        )
        return Packet(
            public_key_of(self.state.private_key), sealed.data, buffers, examples
        ), sealed.update.values

    def _build_rule(self) -> Rule:
        """Create the merge rule: `Average` with its stored state, or a fresh `Epidemic` for the other two rules."""
        size = self.format.layout.size
        settings = self.settings
        step = settings.step_size or 1.0
        if settings.rule != "average":  # the updates arrive weighted, so the combiner only sums them
            return Epidemic(size, 0, MeanOfAgents(size, 1), step, decay=settings.residual_decay)
        rule = Average(size, step)
        if self._rule_arrays:
            rule.load_state(self._rule_arrays)
        return rule

    def _merge_batch(self, due: int, deliveries: Iterable[Delivery], seen: set[tuple[str, int]]) -> None:
        """Verify the deliveries due in one round, and merge them into the weights, buffers and shared metric.

        Invalid ones, and those whose (sender, round) is in ``seen``, are counted in `rejected`.
        """
        rule = self._build_rule()
        reports = list(self.state.reports)
        received = []
        all_buffers = []
        for sender, (_, round, weight, packet) in enumerate(deliveries):
            if packet is None:
                if self.settings.rule == "tree":
                    continue
                assert self.state.pending is not None  # checked by `load`
                packet = self.state.pending[1]
            try:
                update, buffers = self._open_packet(self._session, packet, round, seen)
            except Refusal, GossipError:
                self.rejected += 1
                continue
            values = update.values * np.float32(weight) if rule.forwards else update.values
            indices = expand_indices(update.indices, self._weights.size)
            received.append(Received(sender, weight, round, indices, values))
            all_buffers.append(buffers)
            reports += [(round, report.mean, packet.examples) for report in update.rewards[:1]]
        if received:
            self._weights = rule.merge(self._weights, received, due)
            buffers = self.format.average_buffers(all_buffers, [one.weight for one in received])
            self.state = self.state._replace(buffers=buffers, reports=tuple(reports))

    def _open_packet(
        self, session: Session, packet: Packet, round: int, seen: set[tuple[str, int]]
    ) -> tuple[Update, bytes]:
        """Verify a packet of ``round``, add (sender, round) to ``seen``, and return its update and buffer bytes.

        Raises `Refusal` or GossipError if it is invalid or already in ``seen``.
        """
        sender = did_from_public_key(packet.public_key)
        newest = round if (sender, round) in seen else round - 1
        update = open_envelope(
            packet.envelope, Expectation(session, [sender], {sender: newest}, max_round=round)
        )
        if update.adapter != _digest_attachments(packet.buffers, packet.examples):
            raise GossipError("the buffers or the example count do not match the signature")
        size = self.format.buffer_bytes
        buffers = decompress(memoryview(packet.buffers), size) if size else b""
        self.format.read_buffers(buffers)
        seen.add((sender, round))
        return update, buffers


def _digest_attachments(buffers: bytes, examples: float) -> bytes:
    """Hash a packet's buffers and example count, so that the envelope's signature covers them."""
    return hashlib.sha256(struct.pack("<d", examples) + buffers).digest()[:DIGEST_BYTES]
