"""The loop of an autonomous agent under the `tree` rule.

After training, an agent sums its children's updates with its own and offers the sum to its parent alone. The root's
result is replicated to everyone and closes the round. Dead and paused agents are bypassed. A late update would miss
its sum, so relays wait for live agents that are still training, up to `limits.round_timeout`, and then for
`strategy.max_wait` per level below them.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from clients.autonomy.loop import AgentLoop
from clients.exchange.replicated_tree import ReplicatedTreeExchange
from clients.protocol.addressing import CONTRIBUTION
from symphony_fl.exchange.aggregation.sums import is_result
from symphony_fl.exchange.replication.packets import CHECKPOINT, BlobId, CheckpointInfo, Status, hash_blob
from symphony_fl.mesh.attendance import Stamps
from symphony_fl.mesh.progress import EndReason
from symphony_fl.refusals import Refusal


@dataclass
class _Duty:
    """An agent's progress as a relay in one round. A restart repeats it."""

    round: int
    since: float  # the start of the wait for sums
    members: set[int] = field(default_factory=set)
    output: bytes | None = None
    expired: bool = False


class TreeLoop(AgentLoop):
    """An `AgentLoop` whose rounds end with a result."""

    exchange: ReplicatedTreeExchange

    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        self._duty = _Duty(0, 0.0)
        super().__init__(*arguments, **keywords)
        self._inputs: dict[int, tuple[int, bytes]] = {}  # the round and message of each author's newest sum

    @property
    def ended_by(self) -> EndReason:
        """The reason why training has ended; empty while the last round awaits its sum, unless revoked."""
        reason = super().ended_by
        return "" if self._is_round_open and reason != "revoked" else reason

    @property
    def _is_round_open(self) -> bool:
        """Whether the agent's last round still awaits the network's sum, and the wait has not timed out."""
        round = self.agent.state.round
        return self._find_frontier({}) < round and not (self._duty.round == round and self._duty.expired)

    def _find_frontier(self, alive: Mapping[int, Status]) -> int:
        """Return the newest round whose network-wide sum is stored or part of the checkpoint."""
        return max([self.exchange.checkpoint.info.round, *self._newest.values()])

    def _choose_round(self, alive: Mapping[int, Status]) -> int | None:
        """Return the round after both the agent's last and the newest summed one; None while its sum is awaited."""
        if self._is_round_open:
            return None
        return min(max(self._own_round, self._find_frontier(alive)) + 1, self.exchange.last_round)

    def _read_stamps(self, blob: BlobId, data: bytes) -> Stamps:
        """Return the stamp 0 for each contributor of a result: a sum holds neither speeds nor failures."""
        return {(blob.round, member): 0 for member in self.exchange.format.read_contributors(data)}

    def _weigh_update(self) -> float:
        """Return 1, because error feedback already resends an update that missed its sum."""
        return 1.0

    def _is_finishing(self, agent: int) -> bool:
        """Return False: in a tree, the relays wait for late updates."""
        return False  # relays do the waiting

    def _reconcile(
        self, received: Mapping[BlobId, bytes], alive: Mapping[int, Status], elected: CheckpointInfo
    ) -> None:
        """Store the received partial sums, merge the rest as `RoundLoop` does, and offer a sum to the parent."""
        sums = {
            blob: data for blob, data in received.items() if blob.author != CHECKPOINT and not is_result(data)
        }
        if sums:
            self._collect_sums(sums)
        super()._reconcile({blob: received[blob] for blob in received.keys() - sums.keys()}, alive, elected)
        offers = self._relay(alive) if self._is_round_open else {}
        with self.lock:
            self.replicator.offers = offers

    def _collect_sums(self, sums: Mapping[BlobId, bytes]) -> None:
        """Store each author's newest valid update or partial sum, and count the invalid ones.

        Inputs are verified here, so that a forged one cannot displace a valid one, and again when they are summed,
        because a contributor may have been revoked in between.
        """
        state = self.agent.state
        for data in sums.values():
            try:
                message = self.exchange.open_input(state, data, self.exchange.newest_round(state))
            except Refusal as error:
                self.count({f"refused/{error.name}": 1})
                continue
            entry = message.update.round, data
            self._inputs[message.author] = max(entry, self._inputs.get(message.author, entry))
        self.publish(sums)

    def _relay(self, alive: Mapping[int, Status]) -> dict[int, dict[BlobId, bytes]]:
        """Sum the children's updates with this agent's once they are complete or overdue.

        Return {parent: {blob id: sum}} to offer, or nothing while waiting. The root instead merges, commits and
        publishes its sum as the round's result.
        """
        agent_id = self.agent.number
        round = self.agent.state.round
        duty = self._update_duty(alive)
        tree = self.exchange.build_tree(round)
        waited = self.clock() - duty.since
        parent = tree.find_parent(agent_id, duty.members)
        duty.expired = waited >= (tree.depth + 2) * self.options.max_wait
        if duty.output is None or parent is None:
            inputs = {author: data for author, (sent, data) in self._inputs.items() if sent == round}
            if parent is not None:  # it may have got others' sums as the acting root
                inputs = {author: data for author, data in inputs.items() if tree.covers(agent_id, author)}
            children = {agent for agent in duty.members if tree.find_parent(agent, duty.members) == agent_id}
            height = tree.depth - (0 if parent is None else len(tree.list_ancestors(agent_id)))
            if children - inputs.keys() and waited < height * self.options.max_wait:
                return {}
            duty.output = self._sum_inputs(list(inputs.values()), is_result=parent is None)
        if duty.output is None:
            return {}
        if parent is not None:
            return {parent: {BlobId(round, agent_id, hash_blob(duty.output)): duty.output}}
        self.merge({"result": duty.output})
        self.agent.commit()
        self.publish()
        return {}

    def _update_duty(self, alive: Mapping[int, Status]) -> _Duty:
        """Return this round's relay state, updated with the agents that are alive and take part.

        The wait for sums restarts while some are still training or the set changes, up to `limits.round_timeout`.
        """
        now = self.clock()
        round = self.agent.state.round
        if self._duty.round != round:
            self._duty = _Duty(round, now)
        peers = {
            agent for agent, status in alive.items() if status.phase == "training" and status.round <= round
        }
        members = peers | {self.agent.number}
        is_unsettled = members != self._duty.members or any(alive[peer].round < round for peer in peers)
        if is_unsettled and now - self._waits.idle_since < self.agent.recipe.limits.round_timeout:
            self._duty.since = now
        self._duty.members = members
        return self._duty

    def _sum_inputs(self, inputs: list[bytes], *, is_result: bool) -> bytes | None:
        """Return the signed sum of this round's own update and `inputs`; None without an own update or valid input.

        `is_result` marks the root's final sum. A leaf's update is returned unchanged.
        """
        state = self.agent.state
        contribution = state.outbox.get(state.round, {}).get(CONTRIBUTION)
        if contribution is None or not (inputs or is_result):
            return contribution
        output, counts = self.exchange.combine(
            state, state.round, [contribution, *inputs], is_result=is_result
        )
        self.count(counts)
        return output
