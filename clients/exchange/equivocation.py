"""Detection and exclusion of equivocation: an author signing two different updates for one round.

Both envelopes are signed, so any agent can verify them and none can forge them. They are persisted as evidence and
forwarded. From that round on, nothing signed by the author counts. Every agent reverts the same updates, so the shared
states become bit-identical again. Earlier updates stay, since others built on them. A key that was rotated since is
still detected (`authors.py`), and an author that signs one update with its old key and another with its new key loses
both keys.

Two updates that are withheld and then sent late to different agents are also detected: `forwarding.py` explains why
all agents receive both or neither.

Equivocation can be accidental, when a key is used on two devices or a device's directory is restored from a backup.
The exclusion still lasts for the run, since an attacker could rotate its key as well. The agent keeps training and
receiving, but sends no updates.
"""

from __future__ import annotations

from clients.exchange.authors import keys_of
from clients.home.state_file import State
from symphony_fl.exchange.messages.envelope import said_by
from symphony_fl.identity.did_key import public_key_from_did
from symphony_fl.identity.signatures import SIGNATURE_BYTES, sender_hint


def contradict(one: bytes, other: bytes) -> bool:
    """Return whether two envelopes of one author and round differ in more than their signatures."""
    return one[:-SIGNATURE_BYTES] != other[:-SIGNATURE_BYTES]


def is_excluded(state: State, author: int, round: int) -> bool:
    """Return whether an agent's updates of `round` are ignored because it signed conflicting ones, under any key."""
    return any(agent_id == author and round >= first for agent_id, first in state.excluded.values())


def exclude(state: State, author: int, round: int, both: tuple[bytes, bytes]) -> bool:
    """Ignore an agent's updates from `round` on, and store `both` conflicting envelopes in `state` as evidence.

    Return False if the signing key was already excluded by that round.
    """
    signers = {said_by(data)[0] for data in both}
    did = [key for key in keys_of(state, author) if _compute_hint(key) in signers][-1]
    if did in state.excluded and state.excluded[did][1] <= round:
        return False
    state.excluded[did] = [author, round]
    state.evidence |= {f"{did}/{index}": data for index, data in enumerate(both)}
    return True


def _compute_hint(did: str) -> bytes:
    """Return the short key identifier by which an envelope names its signer."""
    return sender_hint(public_key_from_did(did))
