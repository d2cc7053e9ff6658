"""The reasons to reject each kind of message, in the order in which they are checked."""

from __future__ import annotations

from symphony_fl.refusals import (
    BadIndices,
    BadSeal,
    BadSignature,
    BadTokens,
    Bomb,
    Crowded,
    Equivocation,
    Expired,
    FromTheFuture,
    Malformed,
    Misdirected,
    NoRoom,
    NotFinite,
    NotSampled,
    NotSealed,
    Oversized,
    Refusal,
    Replayed,
    Slow,
    TooLarge,
    TooLong,
    TooMany,
    TooStale,
    Truncated,
    UnknownSender,
    WrongBase,
    WrongCoding,
    WrongKind,
    WrongLayout,
    WrongLogprobs,
    WrongPeer,
    WrongPolicy,
    WrongRun,
    WrongSelection,
    WrongTask,
    WrongVersion,
)

_SIGNED: tuple[type[Refusal], ...] = (
    Oversized,
    Truncated,
    Malformed,
    WrongVersion,
    WrongRun,
    UnknownSender,
    BadSignature,
)
"""The first checks of any signed message."""

REFUSALS: tuple[type[Refusal], ...] = (
    *_SIGNED,
    Replayed,
    FromTheFuture,
    WrongBase,
    WrongLayout,
    WrongKind,
    WrongSelection,
    WrongCoding,
    BadIndices,
    Bomb,
    NotFinite,
    TooLarge,
    TooStale,
)
"""The reasons to reject an envelope."""

TASK_MESSAGE_REFUSALS: tuple[type[Refusal], ...] = (
    Oversized,
    Truncated,
    Malformed,
    WrongVersion,
    TooMany,
    TooLong,
    NotFinite,
    WrongRun,
    UnknownSender,
    BadSignature,
    Replayed,
    FromTheFuture,
)
"""The reasons to reject a task message."""

SEALED_BOX_REFUSALS: tuple[type[Refusal], ...] = (
    Oversized,
    WrongVersion,
    NotSealed,
    Truncated,
    Misdirected,
    WrongPeer,
    BadSeal,
    FromTheFuture,
    Malformed,
)
"""The reasons to reject a sealed box. `Replayed` (already received) is checked after these."""

DIRECT_MESSAGE_REFUSALS: tuple[type[Refusal], ...] = (
    Crowded,
    UnknownSender,
    Slow,
    Truncated,
    WrongVersion,
    WrongRun,
    FromTheFuture,
    Malformed,
    Oversized,
    NoRoom,
)
"""The reasons to reject a direct delivery. Its contents are then checked like those from the mailbox."""

CHUNK_REFUSALS: tuple[type[Refusal], ...] = _SIGNED
"""The reasons to reject a chunk. `Replayed` (already received) is checked after these."""

CAPABILITY_REFUSALS: tuple[type[Refusal], ...] = (
    Oversized,
    Truncated,
    WrongVersion,
    Malformed,
    BadSignature,
    FromTheFuture,
    Expired,
    Replayed,
    Equivocation,
)
"""The reasons to reject a capability statement or an endorsement."""

ROLLOUT_REFUSALS: tuple[type[Refusal], ...] = (
    *_SIGNED,
    FromTheFuture,
    TooStale,
    WrongTask,
    Replayed,
    BadTokens,
    NotFinite,
    WrongPolicy,
    WrongLogprobs,
    NotSampled,
)
"""The reasons to reject rollouts."""
