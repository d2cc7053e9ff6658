"""The signed wire format of a worker's completions, their log-probabilities and the weights' version (section 6.2).

    rollouts = mark (4 bytes) | body (msgpack) | signature (64 bytes)
    body     = [format, run hint, sender hint, step, part, version, digest of the weights, lengths, token ids, logprobs]

Lengths are 2 bytes a completion, ids 2 or 4 bytes a token by the size of the vocabulary, log-probabilities float32;
all little-endian. Tasks, text and rewards are not sent: the trainer knows the tasks and scores the tokens itself.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Any

import numpy as np

from symphony_fl import refusals
from symphony_fl.exchange.flat import DIGEST_BYTES
from symphony_fl.exchange.messages.header import HINT_BYTES, ROUND_LIMIT
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.identity.did_key import load_private_key, public_key_of
from symphony_fl.identity.signatures import (
    SENDER_HINT_BYTES,
    SIGNATURE_BYTES,
    known_signer,
    sender_hint,
    signed_message,
)

FORMAT = 1
MARK = b"SFTR"

_DOMAIN = b"symphony-fl/rollouts/1\0"
_HEAD = 96  # maximum body size in bytes, without the arrays


@dataclass(frozen=True)
class Rollouts:
    """Completions of one part of a step's tasks, R of them with S tokens in all.

    Attributes
    ----------
    step, part : the step and the part of its tasks.
    version : the version of the sampling weights.
    policy : their digest, 16 bytes.
    lengths : int64 [R].
    ids : int64 [S], the concatenated completions.
    logprobs : float32 [S].
    """

    step: int
    part: int
    version: int
    policy: bytes
    lengths: np.ndarray
    ids: np.ndarray
    logprobs: np.ndarray


@dataclass(frozen=True)
class Form:
    """The limits that a run's rollouts must satisfy.

    Attributes
    ----------
    run : 16-byte digest of the run.
    vocabulary : the vocabulary size.
    ends : the end-of-sequence token ids.
    longest : the maximum completion length in tokens.
    rows : the maximum number of completions in a part.
    """

    run: bytes
    vocabulary: int
    ends: tuple[int, ...]
    longest: int
    rows: int

    @property
    def id_type(self) -> np.dtype:
        """The wire dtype of token ids: uint16 if the vocabulary fits, else uint32."""
        return np.dtype("<u2") if self.vocabulary <= 1 << 16 else np.dtype("<u4")

    @property
    def max_bytes(self) -> int:
        """The maximum size of a rollout message."""
        tokens = self.rows * self.longest
        return len(MARK) + _HEAD + SIGNATURE_BYTES + 2 * self.rows + (4 + self.id_type.itemsize) * tokens


def seal_rollouts(form: Form, private_key: bytes, rollouts: Rollouts) -> bytes:
    """Serialize and sign rollouts for the trainer."""
    fields = [
        FORMAT,
        form.run[:HINT_BYTES],
        sender_hint(public_key_of(private_key)),
        rollouts.step,
        rollouts.part,
        rollouts.version,
        rollouts.policy,
        rollouts.lengths.astype("<u2").tobytes(),
        rollouts.ids.astype(form.id_type).tobytes(),
        rollouts.logprobs.astype("<f4").tobytes(),
    ]
    body = MARK + pack(fields)
    return body + load_private_key(private_key).sign(signed_message(_DOMAIN, form.run, body))


def open_rollouts(data: bytes, form: Form, senders: Collection[str]) -> tuple[str, Rollouts]:
    """Verify the format and signature, and return (sender's did:key, rollouts). The content is not checked yet.

    Raises
    ------
    Refusal
        One of the first seven of `ROLLOUT_REFUSALS`. No input raises anything else.
    """
    if len(data) > form.max_bytes:
        raise refusals.Oversized(f"the message has {len(data)} bytes; the limit is {form.max_bytes}")
    if len(data) <= len(MARK) + SIGNATURE_BYTES:
        raise refusals.Truncated(f"the message is too short ({len(data)} bytes)")
    if not data.startswith(MARK):
        raise refusals.Malformed("not a rollout message: wrong magic bytes")
    run, hint, rollouts = _parse_body(data[len(MARK) : -SIGNATURE_BYTES], form)
    if run != form.run[:HINT_BYTES]:
        raise refusals.WrongRun("the message belongs to another run")
    message = signed_message(_DOMAIN, form.run, data[:-SIGNATURE_BYTES])
    return known_signer(senders, hint, data[-SIGNATURE_BYTES:], message), rollouts


def check_completions(rollouts: Rollouts, form: Form, rows: int) -> None:
    """Check that the rollouts hold `rows` well-formed completions.

    Detecting a completion that ends too early needs a tokenizer; see `learning/rl/rollouts.py`.

    Raises
    ------
    WrongTask
        The number of completions differs.
    BadTokens
        A token is outside the vocabulary, or a completion continues after its end.
    NotFinite
        A log-probability is not finite, or is above 0.
    """
    lengths = rollouts.lengths
    ids = rollouts.ids
    if lengths.size != rows:
        raise refusals.WrongTask(f"received {lengths.size} completions, expected {rows}")
    if ids.size and int(ids.max()) >= form.vocabulary:
        raise refusals.BadTokens(
            f"token {int(ids.max())} is outside the model's vocabulary of {form.vocabulary}"
        )
    last = np.cumsum(lengths) - 1  # index of each completion's last token
    ends = np.isin(ids, form.ends)
    if int(ends.sum()) != int(ends[last].sum()):
        raise refusals.BadTokens("a completion continues after its end token")
    if not (np.isfinite(rollouts.logprobs).all() and (rollouts.logprobs <= 0).all()):
        raise refusals.NotFinite("a log-probability is not finite, or above 0")


def _parse_body(body: bytes, form: Form) -> tuple[bytes, bytes, Rollouts]:
    """Parse a canonical body into (run hint, sender hint, rollouts)."""
    fields = unpack(body, "rollouts", FORMAT)
    if [type(field) for field in fields[1:]] != [bytes, bytes, int, int, int, bytes, bytes, bytes, bytes]:
        raise refusals.Malformed("rollouts: a field is missing or has the wrong type")
    _, run, sender, step, part, version, policy, lengths, ids, logprobs = fields
    for digest, length in ((run, HINT_BYTES), (sender, SENDER_HINT_BYTES), (policy, DIGEST_BYTES)):
        if len(digest) != length:
            raise refusals.Malformed(f"rollouts: a digest is not {length} bytes")
    if not all(0 <= value < ROUND_LIMIT for value in (step, part, version)):
        raise refusals.Malformed("rollouts: a number is out of range")
    arrays = [_parse_array(*pair) for pair in ((lengths, "<u2"), (ids, form.id_type), (logprobs, "<f4"))]
    counts = arrays[0].astype(np.int64)
    if not counts.size or not (1 <= counts.min() and counts.max() <= form.longest):
        raise refusals.Malformed(f"rollouts: a completion must have 1 to {form.longest} tokens")
    if not int(counts.sum()) == arrays[1].size == arrays[2].size:
        raise refusals.Malformed("rollouts: lengths, tokens and log-probabilities do not match")
    tokens = arrays[1].astype(np.int64)
    return run, sender, Rollouts(step, part, version, policy, counts, tokens, arrays[2].astype(np.float32))


def _parse_array(data: bytes, kind: Any) -> np.ndarray:
    """View `data` as a flat, read-only array of dtype `kind`. Raises Malformed if the last item is incomplete."""
    if len(data) % np.dtype(kind).itemsize:
        raise refusals.Malformed("rollouts: an array is truncated")
    return np.frombuffer(data, kind)
