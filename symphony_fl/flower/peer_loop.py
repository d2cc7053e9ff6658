"""A Flower app's work in the loop of `mesh/loop.py`: it calls the ClientApp with the messages that FedAvg sends.

The app decides how much it trains, so a slow peer is awaited, as by a FedAvg server.
"""

from __future__ import annotations

import contextlib
import gc
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from logging import getLogger
from typing import Any

from flwr.app import ArrayRecord, ConfigRecord, Context, Message, MetricRecord, RecordDict

from symphony_fl.exchange.replication.checkpoint import MAX_HEADER_BYTES, Checkpoint
from symphony_fl.exchange.replication.packets import Blob, BlobId
from symphony_fl.exchange.replication.records import Schedule
from symphony_fl.exchange.replication.replicator import Terms
from symphony_fl.exchange.replication.updates import parse_updates
from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.mod import build_content, extract_update
from symphony_fl.flower.peer import GossipClient
from symphony_fl.flower.peer_directory import PeerDirectory, Progress
from symphony_fl.flower.protocol import encode_value
from symphony_fl.flower.replica import Replica
from symphony_fl.flower.scratch import read_vector
from symphony_fl.flower.traffic import Stage
from symphony_fl.flower.unsupported import explain_failure
from symphony_fl.mesh.assignment import Assignment
from symphony_fl.mesh.attendance import Stamps
from symphony_fl.mesh.loop import MAX_FAILURES, RoundLoop
from symphony_fl.mesh.pace import FAILED, UNSAMPLED
from symphony_fl.mesh.progress import read_summary
from symphony_fl.refusals import FromTheFuture

NEIGHBOURS = 3  # on each side of a ring, so that up to seven peers are fully connected
LARGE_MODEL_BYTES = 16 << 20
_log = getLogger("flwr")


@dataclass(frozen=True)
class Timing:
    """The timeouts in seconds, and the window in rounds."""

    max_wait: float
    peer_timeout: float
    window: int


@dataclass(frozen=True)
class LocalApp:
    """The user's code. `report` receives each stage's metrics."""

    handle: Callable[[Message, Context], Message]
    context: Context
    evaluate_fn: Callable[[int, ArrayRecord], MetricRecord | None] | None
    report: Callable[[int, Stage, MetricRecord], None]


def set_task_identity() -> None:
    """Let this process create messages. From 1.38 on, Flower expects its own runtime to have done that."""
    with contextlib.suppress(ImportError):
        from flwr.supercore.task_identity import TaskIdentity

        TaskIdentity.run_id = TaskIdentity.node_id = TaskIdentity.task_id = 1


class PeerLoop(RoundLoop[int]):
    """Advance a peer. A step's report is the round that it trained or evaluated.

    Attributes
    ----------
    progress : the peer's last commit, with the metrics so far
    """

    def __init__(
        self,
        number: int,
        key: bytes,
        run: bytes,
        replica: Replica,
        directory: PeerDirectory,
        assignment: Assignment,
        timing: Timing,
        app: LocalApp,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.replica = replica
        self._directory = directory
        self._app = app
        self.progress = directory.read_progress()
        self.progress = self.progress._replace(residual=directory.scratch.store(self.progress.residual[:]))
        self._evaluates = replica.terms.evaluates
        self._evaluated = -1
        self._failed_evaluations = 0
        if data := directory.read("checkpoint"):
            replica.load_checkpoint(self._parse_checkpoint(data))
        del data
        self._saved = replica.checkpoint.info
        limits = replica.max_update_bytes, MAX_HEADER_BYTES + 8 * replica.format.layout.size
        terms = Terms(run, assignment.operator, 3 * replica.window, *limits, founders=1)
        super().__init__(number, key, directory.folder, terms, timing, assignment, clock)
        self.min_members = replica.terms.sampling.min_members
        self.quorum = max(replica.terms.peers, self.min_members)
        replica.merge(chain(directory.read_updates(), filter(None, [self.progress.update])))
        self.publish()
        self.announce(paused=False)

    @property
    def round(self) -> int:
        return self.progress.round

    @property
    def last_round(self) -> int:
        return self.replica.terms.num_rounds

    @property
    def checkpoint(self) -> Checkpoint:
        return self.replica.checkpoint

    def step(self, *, paused: bool = False) -> int | None:
        """Advance as `RoundLoop` does, then free large arrays, which reference cycles in Flower's records retain."""
        round = super().step(paused=paused)
        if round is not None and self.replica.format.nbytes >= LARGE_MODEL_BYTES:
            gc.collect()
        return round

    def is_complete(self) -> bool:
        """Return whether the final model is evaluated and no downloaded update is waiting to be merged."""
        with self.lock:
            return self.final is not None and not self.replicator.received

    def merge(self, messages: Mapping[str, bytes]) -> None:
        """Verify the serialized updates, add them to the replica in memory, and count rejections. Keys are ignored."""
        self.count(self.replica.merge(messages.values()))

    def read_start(self) -> Blob:
        """Return the initial weights as little-endian float32, followed by the buffers, for a joiner."""
        return self.replica.initial

    def _list_keys(self) -> dict[int, str]:
        return dict(self.replica.keys)

    def _list_neighbours(self, number: int) -> Sequence[int]:
        """Return the members within `NEIGHBOURS` steps of `number` on a ring of sorted ids, itself included."""
        ring = sorted({number, *self.replicator.roster})
        index = ring.index(number)
        return [ring[(index + offset) % len(ring)] for offset in range(-NEIGHBOURS, NEIGHBOURS + 1)]

    def _list_updates(self) -> dict[BlobId, Blob]:
        return parse_updates(self.replica.stored)

    def _change_members(self, schedule: Schedule, joiners: Mapping[int, str]) -> None:
        """Add the `joiners`' did:keys, and drop the updates that `schedule` excludes, in memory only."""
        self.replica.keys |= joiners
        self.replica.reschedule(schedule)

    def _fold(self, rounds: int) -> None:
        self.replica.fold(rounds)

    def _parse_checkpoint(self, data: bytes) -> Checkpoint:
        return Checkpoint.parse(data, self.replica.format.layout.size)

    def _load_checkpoint(self, checkpoint: Checkpoint) -> None:
        """Replace the replica's checkpoint. Raises FromTheFuture if the new one is beyond the run's last round."""
        if checkpoint.info.round > self.last_round:
            raise FromTheFuture(f"the checkpoint is for round {checkpoint.info.round}")
        self.replica.load_checkpoint(checkpoint)

    def _commit(self) -> None:
        """Write the checkpoint, if it has changed, and then the stored updates to the peer's directory."""
        if self.checkpoint.info != self._saved:  # before the updates that it replaces are deleted
            self._directory.write("checkpoint", self.checkpoint.data)
            self._saved = self.checkpoint.info
        self._directory.write_updates(self.replica.stored)

    def _read_stamps(self, blob: BlobId, data: bytes) -> Stamps:
        return {blob[:2]: self.replica.read_stamp(data)}

    def _is_sampled(self, stage: Stage, round: int) -> bool:
        """Return whether this peer is among the live members that train or evaluate in `round`."""
        with self.lock:
            alive = [self.number, *self.replicator.list_alive(self.clock())]
        members = [
            member for member in alive if self.replica.schedule.counts(member, round) or member == self.number
        ]
        terms = self.replica.terms
        return self.number in terms.sampling.sample(members, stage, terms.settings.seed, round)

    @property
    def _settle_seconds(self) -> float:
        """The idle time after which the final evaluation no longer waits for peers to agree: `max_wait`."""
        return self.options.max_wait

    def _advance(self, round: int) -> int | None:
        """Evaluate the previous round if it is not evaluated yet, else train `round` with the ClientApp.

        A trained update is persisted, merged and published. Return the round that was evaluated or trained, or
        None if it was discarded. Raises the app's exception once it has failed repeatedly.
        """
        if self._evaluated < round - 1:
            self._evaluate(round - 1)
            return round - 1
        trained: list[tuple[Progress, RecordDict]] = []
        is_sampled = self._is_sampled("train", round)
        has_trained = is_sampled and self._try_training(round, lambda: trained.append(self._train(round)))
        if self.failure is not None:
            if explanation := explain_failure(str(self.failure)):
                raise GossipError(explanation) from self.failure
            if self.ended_by == "failed":
                raise self.failure
        if has_trained is None:
            return None
        if has_trained:
            progress, content = trained.pop()
            self._record(round, "train", content)
        else:
            client = self.replica.build_client(round)
            client.stamp = FAILED if is_sampled else UNSAMPLED
            progress = self.progress._replace(round=round, update=encode_value((round, client.seal_empty())))
        self._directory.write_progress(progress)
        self.progress = progress
        self.count(self.replica.merge([progress.update], is_own=True))
        self._commit()
        self.publish()
        self._waits.idle_since = self.clock()
        return round

    def _train(self, round: int) -> tuple[Progress, RecordDict]:
        """Train with the ClientApp. Return the progress to commit, and the reply without its arrays."""
        client = self.replica.build_client(round)
        began = self.clock()
        content = self._call_app("train", round, client)
        client.stamp = self._pace.record_round(began, self.clock(), 1.0)
        if self.progress.residual:
            client.residual = read_vector(self.progress.residual, "<f4", client.format.layout.size)
        update = encode_value((round, extract_update(client, content)))
        residual = self._directory.scratch.store(client.residual.astype("<f4", copy=False).data)
        return Progress(round, update, residual, self.progress.metrics), content

    def _evaluate_final(self, round: int) -> tuple[int, dict[str, Any]]:
        """Evaluate the model after `round` and persist the state. Return `round` and the value of `final`."""
        self._evaluate(round)
        if (earlier := read_summary(self.folder)) and self._attendance.closed:
            if earlier.members != self._count_rounds(round, round):
                self._logbook.warnings["late"] = [
                    "updates that arrived after the end changed the arrays; test them again"
                ]
        self._logbook.note_change(self.replica.is_unchanged())
        self._commit()
        self._directory.write_progress(self.progress)
        return round, {"round": round}

    def _evaluate(self, round: int) -> None:
        """Evaluate the model after `round` with the ClientApp and `evaluate_fn`, and record their metrics.

        The ClientApp is skipped for the initial model, and for good if it has no evaluate handler. Its exception is
        raised only once it has failed repeatedly.
        """
        self._evaluated = round
        if round and self._evaluates and self._is_sampled("evaluate", round):
            try:
                content = self._call_app("evaluate", round, self.replica.build_client(round + 1))
            except Exception as error:
                self._failed_evaluations += 1
                if str(error).startswith("No evaluate function registered"):
                    self._evaluates = False
                elif self._failed_evaluations < MAX_FAILURES:
                    self._note_failed_evaluation(round, error)
                else:
                    raise
            else:
                self._failed_evaluations = 0
                self._record(round, "evaluate", content)
        if self._app.evaluate_fn is not None:
            if (metrics := self._app.evaluate_fn(round, self.replica.build_arrays(round))) is not None:
                self._record(round, "server", RecordDict({"metrics": metrics}))

    def _call_app(self, stage: Stage, round: int, client: GossipClient) -> RecordDict:
        """Send the ClientApp FedAvg's train or evaluate message with `client`'s model, and return the reply's content.

        Raises GossipError for an error reply.
        """
        terms = self.replica.terms
        values: dict[str, Any] = terms.train_config if stage == "train" else terms.evaluate_config
        config = RecordDict({terms.settings.configrecord_key: ConfigRecord(values | {"server-round": round})})
        message = Message(
            build_content(client, config), self._app.context.node_id, stage, group_id=str(round)
        )
        reply = self._app.handle(message, self._app.context)
        if reply.has_error():
            raise GossipError(f"the app's {stage} handler failed in round {round}: {reply.error.reason}")
        return reply.content

    def _record(self, round: int, stage: Stage, content: RecordDict) -> None:
        """Add a reply's metrics, without the example count, to `progress` and report them.

        Also logs and resets the counts of rejected messages.
        """
        metrics = {
            name: value for record in content.metric_records.values() for name, value in record.items()
        }
        metrics.pop(self.replica.terms.settings.weighted_by_key, None)
        self.progress.metrics.setdefault(stage, {})[round] = metrics
        self._app.report(round, stage, MetricRecord(metrics))
        if rejected := {
            name: int(count) for name, count in self._total_counts().items() if name.startswith("refused/")
        }:
            _log.warning("Rejected messages: %s", rejected)
        with self.lock:
            self.counts.clear()
