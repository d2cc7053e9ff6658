"""The aggregation tree of a round. Every agent derives it from the round's number, so the root is not fixed."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from itertools import count

SHARED_MASKS = ("cyclic", "random", "dense")
"""The selections whose sums stay sparse, because all agents send the same parameters."""

ROOT_ATTEMPTS = 3


@dataclass(frozen=True)
class Tree:
    """A heap of agents 0 .. N-1 with `fan_in` children per relay.

    The heap rotates by more than its number of relays each round, and every agent is the root once in N rounds.
    """

    agents: int
    fan_in: int
    round: int

    @cached_property
    def _shift(self) -> int:
        """The offset of agent indices from heap positions: the round times a stride that is coprime to N."""
        strides = count(self.agents // self.fan_in + 1)
        return self.round * next(stride for stride in strides if math.gcd(stride, self.agents) == 1)

    @property
    def depth(self) -> int:
        """The number of edges from the root to the deepest leaf."""
        return len(self.list_ancestors((self._shift - 1) % self.agents))

    def locate(self, agent: int) -> int:
        """Return an agent's position in the heap; the root has 0."""
        return (agent - self._shift) % self.agents

    def list_ancestors(self, agent: int) -> list[int]:
        """Return an agent's parent, grandparent and so on."""
        position = self.locate(agent)
        ancestors = []
        while position:
            position = (position - 1) // self.fan_in
            ancestors.append((position + self._shift) % self.agents)
        return ancestors

    def covers(self, relay: int, agent: int) -> bool:
        """Return whether `agent` is `relay` or lies below it."""
        return agent == relay or relay in self.list_ancestors(agent)

    def find_parent(self, agent: int, members: Collection[int]) -> int | None:
        """Return the agent among `members` to which `agent` sends its sum, or None if it acts as the root.

        This is its nearest ancestor in `members`, or else the member with the lowest heap position.
        """
        parent = next((ancestor for ancestor in self.list_ancestors(agent) if ancestor in members), None)
        if parent is None:
            parent = min(members, key=self.locate)
        return None if parent == agent else parent


type Combine[T] = Callable[[Mapping[int, Mapping[int, T]], bool], Mapping[int, T]]
"""Ask relays to sum their inputs: (inputs by relay and author, whether to produce the result) -> sums by relay."""


def reduce_tree[T](tree: Tree, updates: Mapping[int, T], combine: Combine[T]) -> tuple[int, T] | None:
    """Sum the agents' updates level by level, and return the acting root with the result.

    The inputs of a relay that is absent or fails pass to the next level. A root that fails is replaced by the next
    agent; None means that `ROOT_ATTEMPTS` of them failed.
    """
    sums = dict(updates)
    failed = set()
    for level in range(tree.depth - 1, 0, -1):
        groups = dict(_group_inputs(tree, sums, level))
        answers = combine(groups, False) if groups else {}
        failed |= groups.keys() - answers.keys()
        for relay in groups.keys() & answers.keys():
            for author in groups[relay]:
                del sums[author]
            sums[relay] = answers[relay]
    for root in sorted(updates.keys() - failed, key=tree.locate)[:ROOT_ATTEMPTS]:
        if root in (answers := combine({root: sums}, True)):
            return root, answers[root]
    return None


def _group_inputs[T](tree: Tree, sums: Mapping[int, T], level: int) -> Iterator[tuple[int, dict[int, T]]]:
    """Return (relay, sums of its subtree by author) for the relays at depth `level`.

    Relays without a sum of their own, or with nothing to add to it, are left out.
    """
    groups: dict[int, dict[int, T]] = {}
    for author in sorted(sums, key=tree.locate):
        path = [*reversed(tree.list_ancestors(author)), author]
        if level < len(path):
            groups.setdefault(path[level], {})[author] = sums[author]
    return ((relay, group) for relay, group in groups.items() if relay in group and len(group) > 1)
