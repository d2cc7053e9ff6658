"""The `tree` rule in autonomous runs, whose replicated updates are the rounds' results.

After a partition or the loss of a root, a round can have several results. They count in the order of their authors'
positions in the tree, except those that share a contributor with an earlier one. A result with a revoked contributor
does not count. So no update counts twice, and the state still depends only on the set of results.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

import numpy as np

from clients.exchange.replicated import ReplicatedExchange, list_updates, store_update
from clients.exchange.tree import ACKNOWLEDGED, RETURNED, TreeExchange
from clients.home.state_file import State
from symphony_fl.exchange.aggregation.sums import Sum
from symphony_fl.exchange.replication.packets import BlobId, hash_blob
from symphony_fl.exchange.rules.tree_sum import TreeSum
from symphony_fl.refusals import Replayed, TooStale


class ReplicatedTreeExchange(TreeExchange, ReplicatedExchange):
    """A `tree` exchange whose results are stored in `State.held` and spread by a `Replicator`."""

    rule: TreeSum

    @property
    def max_update_bytes(self) -> int:
        return self.format.max_bytes

    def _merge_result(self, state: State, result: Sum, data: bytes) -> None:
        """Store and merge a root's sum, recomputing the adapter if its round has another or an agent is revoked.

        `data` is the signed message that `result` was decoded from.
        Raises Refusal if it is a duplicate, is from a non-member, or its round is already in the checkpoint.
        """
        blob = BlobId(result.update.round, result.author, hash_blob(data))
        stored = list_updates(state)
        if blob.round <= self.checkpoint.info.round:
            raise TooStale(f"round {blob.round} is already part of the checkpoint")
        self._check_tenure(blob.author, blob.round)
        if blob in stored:
            raise Replayed(f"the result of round {blob.round} is known")
        store_update(state, blob, data)
        if any(other.round == blob.round for other in stored) or self.schedule.removed:
            self._rebuild(state)
        else:
            self._apply(state, result, result.author)

    def _open(self, state: State, data: bytes, max_round: int) -> Sum:
        """Verify and decode a sum as `TreeExchange` does, and also reject a partial one that includes non-members."""
        message = super()._open(state, data, max_round)
        if not message.is_result:  # a result stays stored, so that all agents hold the same
            for contributor in message.contributors:
                self._check_tenure(contributor, message.update.round)
        return message

    def _rebuild(self, state: State) -> None:
        """Recompute the adapter, and move own updates into or out of the residual as the selected sums require."""
        super()._rebuild(state)
        counted = self._select_counted(list_updates(state)).items()
        acknowledged = {blob.round for blob, contributors in counted if self.number in contributors}
        for round, (status, _) in list(self.contributions.items()):
            if round in acknowledged:
                self._set_status(round, ACKNOWLEDGED)
            elif status == ACKNOWLEDGED and round > self.checkpoint.info.round:
                self._set_status(round, RETURNED)

    def _read_update(self, data: bytes) -> tuple[np.ndarray, np.ndarray]:
        """Decode a stored result to (coordinate indices, sum over its contributors); the message holds their mean."""
        indices, mean = self.format.read_values(data)
        return indices, mean * np.float32(len(self.format.read_contributors(data)))

    def _select_counted(self, stored: Mapping[BlobId, bytes]) -> dict[BlobId, frozenset[int]]:
        """Select results whose contributors are round members and do not overlap, at most one per author and round.

        Authors earlier in the round's tree take precedence. Return each result's contributors.
        """
        counted = {}
        covered: defaultdict[int, set[int]] = defaultdict(set)
        signed = set()
        for blob in sorted(
            stored,
            key=lambda blob_id: (
                blob_id.round,
                self.build_tree(blob_id.round).locate(blob_id.author),
                blob_id,
            ),
        ):
            contributors = self.format.read_contributors(stored[blob])
            are_members = all(self.schedule.counts(agent, blob.round) for agent in contributors)
            if are_members and blob[:2] not in signed and not contributors & covered[blob.round]:
                signed.add(blob[:2])
                covered[blob.round] |= contributors
                counted[blob] = contributors
        return counted
