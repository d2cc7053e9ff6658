"""Weight broadcast from a trainer to its rollout workers, dense or as SPARTA's sparse differences (section 6.3).

    changes:  d = theta - copy;  d is sparsified, encoded, signed and sent;  copy <- copy + decoded
    weights:  copy <- theta, dense

Workers rebuild the public copy bit for bit from the messages, and the trainer tracks it too. The trainer therefore
knows exactly which weights generated a rollout, and the unsent part of a change stays in the next difference: this is
CHOCO's error feedback (`rules/choco.py`). Each envelope carries the digest of the resulting policy. A worker that
computes different weights reports the mismatch instead of using them.

    policy <- momentum * policy + (1 - momentum) * copy      "momentum-based averaging", after each change; 0: the copy

Changes are cumulative. A worker that is new or has lost one catches up with the next full version, which is sent
periodically in float32.

Under a bandwidth limit, the next version is built from the newest theta only after the previous one has been sent, so
outdated weights never queue on a link. The workers' lag then follows from the size of a version.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from dataclasses import replace

import numpy as np

from symphony_fl import refusals
from symphony_fl.exchange.codecs.codec import build_codec
from symphony_fl.exchange.flat import digest
from symphony_fl.exchange.messages.bundle import pack_bundle, unpack_bundle
from symphony_fl.exchange.messages.chunks import MAX_COUNT, Assembly, cut, is_chunk, open_chunk
from symphony_fl.exchange.messages.envelope import open_envelope, seal
from symphony_fl.exchange.messages.session import Expectation, Session, Update
from symphony_fl.exchange.selection.selection import Dense

WAITING = 128
"""The maximum number of complete, verified versions that a worker buffers until they are due."""


class Copy:
    """The public copy of the weights and the sampling policy, identical on the trainer and the workers.

    Parameters
    ----------
    initial : float32 [P], the run's initial adapter, which is version 0.
    momentum : the policy's averaging momentum, in [0, 1).

    Attributes
    ----------
    public, policy : float32 [P].
    version : the last version applied.
    """

    def __init__(self, initial: np.ndarray, momentum: float) -> None:
        self.public = initial.copy()
        self.policy = initial.copy()
        self.version = 0
        self._momentum = np.float32(momentum)

    def apply(self, kind: str, version: int, indices: np.ndarray, values: np.ndarray) -> None:
        """Advance `public`, `policy` and `version` by one broadcast, without modifying earlier arrays in place.

        If `kind` is "values", the values, float32 [k], overwrite `public` at the indices, int64 [k], and reset the
        moving average `policy`. Otherwise they are added to `public`, and `policy` takes one averaging step.
        """
        self.public = self.public.copy()
        if kind == "values":
            self.public[indices] = values
        else:
            self.public[indices] += values
        if self._momentum and kind != "values":
            self.policy = self._momentum * self.policy + (np.float32(1) - self._momentum) * self.public
        else:
            self.policy = self.public.copy()
        self.version = version

    def clone(self) -> Copy:
        """Return an independent copy."""
        other = Copy(self.public, float(self._momentum))
        other.policy = self.policy.copy()
        other.version = self.version
        return other

    def arrays(self) -> dict[str, np.ndarray]:
        """Return the state as named arrays."""
        return {"public": self.public, "policy": self.policy, "version": np.array([self.version], np.int64)}

    def load(self, arrays: Mapping[str, np.ndarray]) -> None:
        """Restore the state returned by `arrays`."""
        self.public, self.policy = np.array(arrays["public"]), np.array(arrays["policy"])
        self.version = int(arrays["version"][0])


def whole_terms(session: Session) -> Session:
    """Return the session for full versions, which send all parameters in float32."""
    return replace(
        session, kind="values", selection=Dense(session.selection.size), codec=build_codec("float32")
    )


class Publisher:
    """The trainer's side of the broadcast.

    Parameters
    ----------
    session : the run's wire settings; kind "values" sends weights, "difference" changes.
    key : the trainer's Ed25519 private key, 32 raw bytes.
    copy : the public copy, at version 0 or restored.
    chunk : the chunk size in bytes.
    bandwidth : bytes sent per step; 0 is unlimited.
    whole_every : the interval between full versions; 0 disables them.
    """

    def __init__(
        self,
        session: Session,
        key: bytes,
        copy: Copy,
        *,
        chunk: int,
        bandwidth: int = 0,
        whole_every: int = 0,
    ) -> None:
        self.session = session
        self.copy = copy
        self.chunk = chunk
        self.bandwidth = bandwidth
        self.whole_every = whole_every
        self._version_count = 0  # number of versions built
        self._key = key
        self._queue: deque[bytes] = deque()
        self._credit = 0

    def publish(self, theta: np.ndarray, version: int) -> list[bytes]:
        """Return the chunks to send in this step, starting a new version if none is in transit.

        Parameters
        ----------
        theta : float32 [P], the newest weights.
        version : the step that produced them.
        """
        if not self._queue:
            self._queue.extend(self._build_version(theta, version))
        if not self.bandwidth:
            sent = list(self._queue)
            self._queue = deque()
            return sent
        self._credit += self.bandwidth
        sent = []
        while self._queue and len(self._queue[0]) <= self._credit:
            self._credit -= len(self._queue[0])
            sent.append(self._queue.popleft())
        if not self._queue:
            self._credit = 0  # an idle link does not accumulate bandwidth
        return sent

    def residual(self, theta: np.ndarray) -> float:
        """Return the L2 norm of the change that has not been published yet."""
        return float(np.linalg.norm(theta - self.copy.public))

    def arrays(self) -> dict[str, np.ndarray]:
        """Return the state, including the copy's, as named arrays."""
        queue = pack_bundle({str(index): chunk for index, chunk in enumerate(self._queue)})
        return self.copy.arrays() | {
            "queue": np.frombuffer(queue, np.uint8),
            "credit": np.array([self._credit], np.int64),
            "made": np.array([self._version_count], np.int64),
        }

    def load(self, arrays: Mapping[str, np.ndarray]) -> None:
        """Restore the state returned by `arrays`."""
        self.copy.load(arrays)
        self._queue = deque(unpack_bundle(arrays["queue"].tobytes(), MAX_COUNT).values())
        self._credit, self._version_count = int(arrays["credit"][0]), int(arrays["made"][0])

    def _build_version(self, theta: np.ndarray, version: int) -> list[bytes]:
        """Encode the next broadcast of `theta`, apply it to the trainer's public copy, and return its signed chunks.

        Every `whole_every`-th broadcast holds all weights in float32.
        """
        self._version_count += 1
        is_full = self.whole_every > 0 and self._version_count % self.whole_every == 0
        session = whole_terms(self.session) if is_full else self.session
        difference = theta - self.copy.public
        indices = session.selection.select(difference, version)
        values = (theta if session.kind == "values" else difference)[indices]
        decoded = session.codec.decode(session.codec.encode(values), indices.size)
        self.copy.apply(session.kind, version, indices, decoded)
        sealed = seal(
            session,
            self._key,
            round=version,
            indices=indices,
            values=values,
            adapter=digest(self.copy.policy),
        )
        return cut(self.session.run, self._key, version, sealed.data, self.chunk)


class Subscriber:
    """A worker's side of the broadcast.

    Parameters
    ----------
    session, chunk : the same as the publisher's.
    copy : the public copy, at version 0 or restored.
    last : the highest version a run can have.
    """

    def __init__(self, session: Session, copy: Copy, chunk: int, last: int) -> None:
        self.session = session
        self.whole = whole_terms(session)
        self.copy = copy
        self.chunk = chunk
        self.last = last
        self._assembly = Assembly()
        self._waiting: dict[int, bytes] = {}  # version -> its envelope, signature checked

    def take(self, data: bytes, trainer: str) -> None:
        """Verify and buffer a chunk, or an envelope that fits in one.

        If this returns, the data was new and should be forwarded.

        Parameters
        ----------
        trainer : the did:key that must have signed the data.

        Raises
        ------
        Refusal
            One of `refusal_order.CHUNK_REFUSALS`, an envelope's errors, Replayed or NoRoom.
        """
        envelope: bytes | None = data
        if is_chunk(data):
            chunk = open_chunk(data, self.session.run, trainer, self.chunk)
            max_chunks = -(-max(self.session.max_bytes, self.whole.max_bytes) // self.chunk)
            if chunk.count > max_chunks:
                raise refusals.Oversized(f"the update has {chunk.count} chunks; the limit is {max_chunks}")
            if chunk.version <= self.copy.version or chunk.version in self._waiting:
                raise refusals.Replayed(f"version {chunk.version} is a duplicate or outdated")
            envelope = self._assembly.add(chunk)
        if envelope is None:
            return
        update = self._open(envelope, trainer)
        if update.round in self._waiting:
            raise refusals.Replayed(f"version {update.round} is a duplicate or outdated")
        if len(self._waiting) >= WAITING:
            raise refusals.NoRoom(
                f"cannot queue version {update.round}: {WAITING} other versions are already waiting"
            )
        self._waiting[update.round] = envelope

    def advance(self, up_to: int, trainer: str) -> int:
        """Apply the buffered versions up to `up_to`: jump to the newest full one, then apply the changes in order.

        Stop at a version that does not reproduce the trainer's digest; it stays buffered until its missing predecessors
        arrive. Return the number of such rejections, 0 or 1. `trainer` is the did:key that signed the versions.
        """
        due = [self._open(data, trainer) for version, data in self._waiting.items() if version <= up_to]
        newest_full = max((update.round for update in due if update.kind == "values"), default=0)
        rejections = 0
        for update in sorted(due, key=lambda update: update.round):
            if update.round < newest_full:
                continue
            candidate = self.copy.clone()
            candidate.apply(update.kind, update.round, update.indices, update.values)
            if digest(candidate.policy) != update.adapter:
                rejections += 1
                break
            self.copy = candidate
        for version in [version for version in self._waiting if version <= self.copy.version]:
            del self._waiting[version]
        self._assembly.forget(self.copy.version)
        return rejections

    def arrays(self) -> dict[str, np.ndarray]:
        """Return the state, including the copy's, as named arrays."""
        waiting = {f"waiting/{v}": np.frombuffer(data, np.uint8) for v, data in self._waiting.items()}
        partial = {f"chunk/{name}": array for name, array in self._assembly.arrays().items()}
        return self.copy.arrays() | waiting | partial

    def load(self, arrays: Mapping[str, np.ndarray]) -> None:
        """Restore the state returned by `arrays`."""
        self.copy.load(arrays)
        for name, array in arrays.items():
            if name.startswith("waiting/"):
                self._waiting[int(name.removeprefix("waiting/"))] = array.tobytes()
        self._assembly.load(
            {
                name.removeprefix("chunk/"): array
                for name, array in arrays.items()
                if name.startswith("chunk/")
            }
        )

    def _open(self, data: bytes, trainer: str) -> Update:
        """Verify and decode the trainer's envelope, as a regular version or else as a full one. Raises Refusal."""
        newest = {trainer: self.copy.version}
        try:
            return open_envelope(data, Expectation(self.session, [trainer], newest, {}, self.last))
        except refusals.WrongKind, refusals.Oversized:
            return open_envelope(data, Expectation(self.whole, [trainer], newest, {}, self.last))
