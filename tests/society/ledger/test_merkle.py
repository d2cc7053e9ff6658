"""The tree against RFC 6962's vectors and against a tree computed anew by the definition."""

from __future__ import annotations

import hashlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from symphony_fl.society.ledger.merkle import Tree, consistency_proof, earlier_root, leaf_hash, subtrees

# The leaves and roots that implementations of Certificate Transparency are tested with.
VECTORS = [b"", b"\x00", b"\x10", b"\x20\x21", b"\x30\x31", b"@ABC", b"PQRSTUVW", b"`abcdefghijklmno"]
ROOTS = [
    "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d",
    "fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125",
    "aeb6bcfe274b70a14fb067a5e5578264db0fa9b51af5e0ba159158f329e06e77",
    "d37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7",
    "4e3bbb1f7b478dcfe71fb631631519a3bca12c9aefca1612bfce4c13a86264d4",
    "76e67dadbcdf1e10e1b74ddc608abd2f98dfb16fbce75277b5232a127f2087ef",
    "ddb89be403809e325750d3d263cd78929c2942b7942a34b77e122c9594a74c8c",
    "5dc9da79a70659a9ad559cb701ded9a2ab9d823aad2f4960cfe370eff4604328",
]


def _root(leaves: list[bytes]) -> bytes:
    """RFC 9162, section 2.1.1, word for word."""
    if not leaves:
        return hashlib.sha256().digest()
    if len(leaves) == 1:
        return leaves[0]
    split = 1 << (len(leaves) - 1).bit_length() - 1
    return hashlib.sha256(b"\1" + _root(leaves[:split]) + _root(leaves[split:])).digest()


def test_certificate_transparency_test_vectors() -> None:
    tree = Tree()
    assert tree.root.hex() == "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
    for data, root in zip(VECTORS, ROOTS, strict=True):
        tree.append(leaf_hash(data))
        assert tree.root.hex() == root


@given(st.integers(0, 70), st.integers(0, 70), st.integers(0, 70))
def test_every_tree_is_consistent_with_every_earlier_one(a: int, b: int, changed: int) -> None:
    earlier, size = sorted((a, b))
    leaves = [leaf_hash(bytes([number])) for number in range(size)]
    nodes = consistency_proof(leaves, earlier)
    assert earlier_root(nodes, earlier, size, _root(leaves)) == _root(leaves[:earlier])
    tree = Tree.restored(earlier, nodes[: len(list(subtrees(0, earlier)))])
    for leaf in leaves[earlier:]:
        tree.append(leaf)
    assert (tree.size, tree.root) == (size, _root(leaves))
    if nodes:
        nodes[changed % len(nodes)] = bytes(32)
        with pytest.raises(ValueError, match="does not lead"):
            earlier_root(nodes, earlier, size, _root(leaves))


def test_a_proof_of_the_wrong_length_is_rejected() -> None:
    leaves = [leaf_hash(bytes([number])) for number in range(7)]
    nodes = consistency_proof(leaves, 3)
    assert len(nodes) == 2 + 3  # 2 + 1 leaves, then 1, 2 and 1
    for wrong in (nodes[:-1], [*nodes, nodes[0]], []):
        with pytest.raises(ValueError):
            earlier_root(wrong, 3, 7, _root(leaves))
