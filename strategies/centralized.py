"""One trainer, rollout workers: weights go one way, rollouts the other (the paper, sections 6.2 and 6.3).

One round of Flower's is one step of reinforcement learning. With `lag` 0 the workers generate the step's rollouts
first, with the weights of the step before, then the trainer trains. Otherwise both work at once: while the trainer is
at step t, the workers generate for step t + 1. Their weights are then one step old, or older as the recipe says.

The server is a mailbox, as in gossip: it opens no envelope and holds no model. Weights go down a tree: each
worker forwards them to its children. The children of an absent worker are served by its parent. The children
of a worker that does not forward are served from the trainer's recent weights.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from logging import INFO

from flwr.app import ArrayRecord, ConfigRecord, Message, MessageType, MetricRecord, RecordDict
from flwr.common import log
from flwr.serverapp import Grid
from flwr.serverapp.strategy import Strategy

from clients.protocol.messages import (
    CONFIG,
    MAIL,
    OUTBOX,
    ROUND,
    MessageError,
    pack_envelopes,
    unpack_envelopes,
)
from strategies.mailbox import Mailbox
from strategies.members.introduction import Member
from strategies.recorder import Recorder
from strategies.rejected_rollouts import RejectionMonitor
from strategies.roster import POLL_SECONDS, Roster, RosterError
from symphony_fl.build.centralized import TRAINER, children, depth, usual_age


class TrainerError(RuntimeError):
    """The trainer did not do its step; the run can be resumed."""


class Centralized(Strategy):
    """Route weights and rollouts, step by step.

    Parameters
    ----------
    roster : the gathered agents and their nodes
    recorder : records reports and byte counts, and decides which steps are evaluated
    rounds : steps of the run
    finished : steps that the trainer has already done, as after a resume
    lag : minimum number of steps by which the sampling weights trail the trainer's
    fanout : workers to which each agent forwards weights; with 0 the trainer sends to all
    kept : recent steps of weights retained for workers whose parent does not forward them; 0 disables this
    timeout : seconds that a step waits for a reply, and for the trainer to connect
    """

    def __init__(
        self,
        roster: Roster,
        recorder: Recorder,
        *,
        rounds: int,
        finished: int,
        lag: int,
        fanout: int,
        kept: int,
        timeout: float,
    ) -> None:
        self.roster = roster
        self.recorder = recorder
        self.rounds = rounds
        self.finished = finished
        self.lag = lag
        self.fanout = fanout
        self.timeout = timeout
        self.mailbox = Mailbox()
        self._rejections = RejectionMonitor(recorder.history, rounds, finished)
        # Recent steps, each with the weights that the trainer sent to its children.
        self._weights: deque[tuple[int, Mapping[str, bytes]]] = deque(maxlen=kept)
        self._served: dict[int, int] = {}  # worker -> step after which its weights count as served directly
        self._delivered: dict[int, list[str]] = {}
        self._connected: list[int] = [member.agent for member in roster.members()]
        for member in roster.members():  # envelopes in flight when the last run stopped
            for step, outbox in sorted(member.outbox.items()):
                self._post(member.agent, step, outbox)

    def configure_train(
        self, server_round: int, arrays: ArrayRecord, config: ConfigRecord, grid: Grid
    ) -> Iterable[Message]:
        """Return the trainer's message with this step's rollouts and, with a lag, the workers' for the next step.

        Waits for the trainer to connect. In the first round, and always without a lag, it first collects this step's
        rollouts from the workers.
        """
        step = self.finished + server_round
        trainer, workers = self._wait_for_trainer(grid)
        if server_round == 1 or not self.lag:
            self._generate(grid, step, workers, config)
        messages = [self._build_message(MessageType.TRAIN, step, trainer, config)]
        if self.lag and step < self.rounds:
            messages += [
                self._build_message(MessageType.TRAIN, step + 1, worker, config) for worker in workers
            ]
        return messages

    def aggregate_train(
        self, server_round: int, replies: Iterable[Message]
    ) -> tuple[ArrayRecord | None, MetricRecord | None]:
        """Post the rollouts to the trainer and the weights to the workers.

        Raises
        ------
        TrainerError
            The trainer failed, so the run cannot continue.
        RolloutsRejectedError
            The trainer keeps rejecting most rollouts.
        """
        step = self.finished + server_round
        done = self._process_replies(step, step + 1, replies)
        if TRAINER not in done:
            raise TrainerError(f"the trainer did not complete step {step}; see the log above")
        self._rejections.check(step)
        if not self.recorder.evaluates(step):
            self.recorder.round_finished(step)
        return None, self.recorder.summarize_training(step)

    def configure_evaluate(
        self, server_round: int, arrays: ArrayRecord, config: ConfigRecord, grid: Grid
    ) -> Iterable[Message]:
        """Ask the trainer for held-out accuracy on evaluation steps."""
        step = self.finished + server_round
        if not self.recorder.evaluates(step):
            return []
        content = RecordDict({CONFIG: ConfigRecord({**config, ROUND: step, **self.roster.introduction()})})
        message = Message(content, self.roster.members()[TRAINER].node, MessageType.EVALUATE)
        self.recorder.message(TRAINER, message)
        return [message]

    def aggregate_evaluate(self, server_round: int, replies: Iterable[Message]) -> MetricRecord | None:
        """Record the accuracies."""
        step = self.finished + server_round
        for reply in replies:
            if self.roster.agent_of(reply.metadata.src_node_id) == TRAINER:
                self.recorder.report("evaluate", step, TRAINER, reply)
        if self.recorder.evaluates(step):
            self.recorder.round_finished(step)
        return self.recorder.summarize_evaluation(step)

    def summary(self) -> None:
        """Log the number of workers, the staleness of their weights and the depth of the tree."""
        agents = self.roster.agents
        log(
            INFO,
            "\t├──> a trainer and %d rollout workers, weights at least %d steps old",
            agents - 1,
            self.lag,
        )
        log(INFO, "\t└──> weights reach the furthest worker in %d step(s)", depth(agents, self.fanout))

    def _wait_for_trainer(self, grid: Grid) -> tuple[Member, Sequence[Member]]:
        """Wait for the trainer, and return it with the connected workers.

        The pending messages of a worker that has left are copied to its children in the tree.

        Raises
        ------
        RosterError
            The trainer has not been connected for `timeout` seconds. The run can be resumed.
        """
        deadline = time.monotonic() + self.timeout
        while True:
            self.roster.refresh(grid)
            connected = self.roster.present()
            if connected and connected[0].agent == TRAINER:
                break
            if time.monotonic() > deadline:
                raise RosterError(f"the trainer has not been connected for {self.timeout:.0f} s")
            time.sleep(POLL_SECONDS)
        connected_ids = [member.agent for member in connected]
        for agent in set(self._connected) - set(connected_ids):  # envelopes that it would have forwarded
            self.mailbox.copy(agent, children(agent, self.roster.agents, self.fanout, connected_ids))
        self._connected = connected_ids
        return connected[0], connected[1:]

    def _generate(self, grid: Grid, step: int, workers: Sequence[Member], config: ConfigRecord) -> None:
        """Request a step's rollouts from the workers, wait for them, and post them for the trainer.

        A worker that has already done so, as after a resume, replies from its stored state.
        """
        messages = [self._build_message(MessageType.TRAIN, step, worker, config) for worker in workers]
        self._process_replies(step, step, grid.send_and_receive(messages, timeout=self.timeout))

    def _build_message(self, kind: str, step: int, member: Member, config: ConfigRecord) -> Message:
        """Build a member's message with the roster and its pending envelopes, and count its bytes."""
        mail = self.mailbox.mail(member.agent)
        self._delivered[member.agent] = list(mail)
        head = ConfigRecord({**config, ROUND: step, **self.roster.introduction()})
        message = Message(RecordDict({CONFIG: head, MAIL: pack_envelopes(mail)}), member.node, kind)
        self.recorder.message(member.agent, message)
        return message

    def _process_replies(self, step: int, generated: int, replies: Iterable[Message]) -> set[int]:
        """Record training replies, confirm deliveries, and queue outgoing messages and missing weights.

        Replies are handled in agent order, so that the order of arrival does not matter. Return the agents with valid
        replies; the others repeat the handshake. `step` is the trainer's step, and `generated` the workers'.
        """
        agent_replies = [(self.roster.agent_of(reply.metadata.src_node_id), reply) for reply in replies]
        done = set()
        for agent, reply in sorted(
            ((a, r) for a, r in agent_replies if a is not None), key=lambda pair: pair[0]
        ):
            requested_step = step if agent == TRAINER else generated
            report = self.recorder.read("train", requested_step, agent, reply)
            if report is None:
                self.roster.greet_again(agent)
                continue
            self.recorder.book("train", requested_step, agent, report)
            done.add(agent)
            if agent != TRAINER:
                self._send_missing_weights(agent, requested_step, int(report.metrics.get("version", 0.0)))
            delivered = self.mailbox.confirm(agent, self._delivered.pop(agent, []))
            for sender, size in delivered.items():
                self.recorder.edge(sender, agent, size)
            try:
                self._post(agent, requested_step, unpack_envelopes(reply.content, OUTBOX))
            except MessageError as error:
                self.recorder.refused(step, agent, error)
        return done

    def _send_missing_weights(self, worker: int, step: int, version: int) -> None:
        """Send a worker its missing weights directly if they are older than the depth of the tree explains.

        A worker above it may be withholding them. Its claimed version needs no check, because it only
        receives weights that it is due anyway.
        """
        usual = usual_age(self.roster.agents, self.fanout, self.lag)
        if step - 1 - version <= usual + 1 or step <= self._served.get(worker, 0):
            return
        missing = [
            (published_step, weights) for published_step, weights in self._weights if published_step > version
        ]
        if missing:
            log(
                INFO,
                "agent %d samples with weights %d steps old; sending it the updates directly",
                worker,
                step - 1 - version,
            )
            self._served[worker] = step + usual + 1  # its reports until then predate this delivery
        for published_step, weights in missing:
            self.mailbox.post(TRAINER, published_step, [worker], weights)

    def _post(self, agent: int, step: int, outbox: Mapping[str, bytes]) -> None:
        """Post rollouts, which carry an address, to the trainer, and weights to the sender's children in the tree."""
        rollouts = {label: data for label, data in outbox.items() if ">" in label}
        weights = {label: data for label, data in outbox.items() if ">" not in label}
        if agent != TRAINER:
            self.mailbox.post(agent, step, [TRAINER], rollouts)
        else:
            self._weights.append((step, weights))
        recipients = children(agent, self.roster.agents, self.fanout, self._connected)
        self.mailbox.post(agent, step, recipients, weights)
