"""The stored updates of a replicated state, by the key "round/author/digest".

Two different updates of one author for one round are both stored and forwarded, and neither counts.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, MutableMapping

from symphony_fl.exchange.replication.packets import BlobId


def format_key(blob: BlobId) -> str:
    """Return the key under which an update is stored."""
    return f"{blob.round}/{blob.author}/{blob.digest.hex()}"


def parse_updates[T](stored: Mapping[str, T]) -> dict[BlobId, T]:
    """Return the stored updates by identifier."""
    parts = ((name.split("/"), data) for name, data in stored.items())
    return {
        BlobId(int(round), int(author), bytes.fromhex(digest)): data
        for (round, author, digest), data in parts
    }


def add_update[T](stored: MutableMapping[str, T], blob: BlobId, data: T) -> bool:
    """Store an update, and return False if `stored` holds a different one of the same author and round.

    `data` is the verified, serialized update, and `blob` its identifier.
    Of such conflicting updates, only the two with the lowest digests are retained.
    """
    stored[format_key(blob)] = data
    prefix = f"{blob.round}/{blob.author}/"
    variants = sorted(name for name in stored if name.startswith(prefix))
    for name in variants[2:]:
        del stored[name]
    return len(variants) == 1


def select_unambiguous(blobs: Collection[BlobId]) -> list[BlobId]:
    """Return, ordered by round, the updates that are their author's only one in their round."""
    variants = Counter(blob[:2] for blob in blobs)
    return [blob for blob in sorted(blobs) if variants[blob[:2]] == 1]
