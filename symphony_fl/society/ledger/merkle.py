"""The Merkle tree of a log, as RFC 9162 (section 2.1) defines it, over SHA-256.

A tree is stored as the roots of its maximal perfect subtrees, largest first: at most log2 n + 1 hashes, from which
both the root and every later tree follow. A consistency proof has the same form: the subtrees of the earlier tree,
then those that follow up to the later one.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Sequence

HASH_BYTES = 32


def leaf_hash(data: bytes) -> bytes:
    """Return the leaf hash of a record."""
    return hashlib.sha256(b"\0" + data).digest()


def _hash_children(left: bytes, right: bytes) -> bytes:
    """Return an inner node's hash: SHA-256 of the byte 0x01 and its children's hashes."""
    return hashlib.sha256(b"\1" + left + right).digest()


class Tree:
    """A Merkle tree that can only grow."""

    def __init__(self) -> None:
        self.size = 0  # leaves
        self._subtrees: list[tuple[int, bytes]] = []  # (height, root), the highest first

    @classmethod
    def restored(cls, size: int, nodes: Sequence[bytes]) -> Tree:
        """Rebuild a tree from its size and its `nodes`. Raises ValueError for a wrong number of nodes."""
        tree = cls()
        tree.grow(nodes, size)
        return tree

    def append(self, leaf: bytes) -> None:
        """Append a record by its `leaf_hash`."""
        self._push(leaf, 0)

    def grow(self, nodes: Iterable[bytes], size: int) -> None:
        """Add whole subtrees, up to a tree of `size` leaves.

        Parameters
        ----------
        nodes : roots of the subtrees that `subtrees(self.size, size)` lists.

        Raises
        ------
        ValueError
            More or fewer nodes.
        """
        for (_, height), node in zip(list(subtrees(self.size, size)), nodes, strict=True):
            self._push(node, height)

    @property
    def nodes(self) -> list[bytes]:
        """Roots of the maximal perfect subtrees, the largest first."""
        return [node for _, node in self._subtrees]

    @property
    def root(self) -> bytes:
        """The root hash, 32 bytes."""
        if not self._subtrees:
            return hashlib.sha256().digest()
        root = self._subtrees[-1][1]
        for _, node in reversed(self._subtrees[:-1]):
            root = _hash_children(node, root)
        return root

    def _push(self, node: bytes, height: int) -> None:
        """Append a perfect subtree of 2^height leaves by its root, merging subtrees of equal height."""
        self.size += 1 << height
        while self._subtrees and self._subtrees[-1][0] == height:
            node = _hash_children(self._subtrees.pop()[1], node)
            height += 1
        self._subtrees.append((height, node))


def subtrees(start: int, end: int) -> Iterator[tuple[int, int]]:
    """Yield (first leaf, height) of the perfect subtrees that cover the leaves from `start` to `end`, in order."""
    while start < end:
        height = (end - start).bit_length() - 1
        if start:
            height = min(height, (start & -start).bit_length() - 1)
        yield start, height
        start += 1 << height


def consistency_proof(leaves: Sequence[bytes], earlier: int) -> list[bytes]:
    """Return the nodes that prove that the tree over `leaves` extends the one over the first `earlier`."""
    cover = [*subtrees(0, earlier), *subtrees(earlier, len(leaves))]
    return [_compute_root(leaves[start : start + (1 << height)]) for start, height in cover]


def earlier_root(nodes: Sequence[bytes], earlier: int, size: int, root: bytes) -> bytes:
    """Verify a consistency proof, and return the root that the tree of `size` leaves had at `earlier` leaves.

    Parameters
    ----------
    nodes : the output of `consistency_proof`.

    Raises
    ------
    ValueError
        The nodes do not lead to `root`.
    """
    prefix_nodes = len(list(subtrees(0, earlier)))
    tree = Tree.restored(earlier, nodes[:prefix_nodes])
    prefix_root = tree.root
    tree.grow(nodes[prefix_nodes:], size)
    if tree.root != root:
        raise ValueError(f"the proof does not lead to the root at {size}")
    return prefix_root


def _compute_root(leaves: Sequence[bytes]) -> bytes:
    """Return the Merkle root over leaf hashes."""
    tree = Tree()
    for leaf in leaves:
        tree.append(leaf)
    return tree.root
