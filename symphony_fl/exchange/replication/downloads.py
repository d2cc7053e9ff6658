"""Chunked downloads that resume after a lost connection, from another peer, or after a restart."""

from __future__ import annotations

from pathlib import Path

from symphony_fl.exchange.replication.packets import BlobId, Chunk, hash_blob
from symphony_fl.refusals import Oversized, WrongState

MAX_PARTIAL = 16  # incomplete downloads on disk


class Downloads:
    """Assemble blobs from chunks. Incomplete blobs are files in `folder`; the digest also detects torn writes."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        folder.mkdir(exist_ok=True, mode=0o700)

    def read_offset(self, blob: BlobId) -> int:
        """Return the number of bytes stored of an incomplete blob, or 0 if its download is not under way."""
        path = self._locate(blob)
        return path.stat().st_size if path.exists() else 0

    def add(self, chunk: Chunk, limit: int) -> bytes | None:
        """Store a chunk, and return the verified blob once it is complete, else None.

        Chunks out of sequence are ignored. Only the `MAX_PARTIAL` most recent incomplete blobs stay on disk.

        Raises
        ------
        Oversized, WrongState
            The blob exceeds `limit` bytes or does not match its digest. Its download starts over.
        """
        path = self._locate(chunk.blob)
        end = chunk.offset + len(chunk.data)
        if chunk.offset != self.read_offset(chunk.blob):
            return None
        if not end <= chunk.size <= limit:
            path.unlink(missing_ok=True)
            raise Oversized(
                f"a chunk ending at byte {end} of a {chunk.size}-byte blob is out of range; "
                f"the blob size limit is {limit}"
            )
        if end < chunk.size:
            with path.open("ab") as file:
                file.write(chunk.data)
            for stale in sorted(self._folder.iterdir(), key=lambda file: file.stat().st_mtime)[:-MAX_PARTIAL]:
                stale.unlink()
            return None
        data = path.read_bytes() + chunk.data if chunk.offset else chunk.data
        path.unlink(missing_ok=True)
        if hash_blob(data) != chunk.blob.digest:
            raise WrongState("a download does not match its digest")
        return data

    def discard_before(self, round: int) -> None:
        """Delete the incomplete blobs of earlier rounds."""
        for path in self._folder.glob("[0-9]*_*"):
            if int(path.name.partition("_")[0]) < round:
                path.unlink()

    def _locate(self, blob: BlobId) -> Path:
        """Return the path of a blob's partial download, which may not exist."""
        return self._folder / f"{blob.round}_{blob.author}_{blob.digest.hex()}"
