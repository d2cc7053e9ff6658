"""Role assignments, read from the ledger of the gateway's agent (`symphony grant`)."""

from __future__ import annotations

import threading
import time
from collections import defaultdict
from collections.abc import Collection
from contextlib import closing
from pathlib import Path

from symphony_fl.identity.key_file import KEY_FILE, open_key_file
from symphony_fl.society.ledger.copies import LEDGER_FILE
from symphony_fl.society.ledger.records import ROLES, RoleRecord, decode, encode
from symphony_fl.society.ledger.store import Ledger

FRESH = 1.0  # seconds for which roles are cached


class LedgerRoles:
    """Looks up roles by did:key, with a one-second cache.

    Parameters
    ----------
    home : the state directory of the gateway's agent, which itself has all roles.
    """

    def __init__(self, home: Path) -> None:
        self._home = home
        self._key = open_key_file(home / KEY_FILE)
        self._lock = threading.Lock()
        self._read_at = -FRESH
        self._roles: dict[str, set[str]] = {}

    def __call__(self, did: str) -> Collection[str]:
        """Return an agent's roles; none if it is unknown."""
        if did == self._key.did:
            return ROLES
        with self._lock:
            if time.monotonic() >= self._read_at + FRESH:
                self._roles = self._read_roles()
                self._read_at = time.monotonic()
            return frozenset(self._roles.get(did, ()))

    def grant(self, did: str, role: str, granted: bool) -> None:
        """Record in the ledger that `did` is granted `role`, or that the role is revoked if `granted` is False.

        Raises
        ------
        ValueError
            The did:key or the role is invalid.
        """
        record = encode(RoleRecord(did, role, granted))
        with self._lock, closing(self._open_ledger()) as ledger:
            ledger.append([record])
            self._read_at = -FRESH

    def _read_roles(self) -> dict[str, set[str]]:
        """Replay the ledger's grants and revocations, and return the current roles by did:key."""
        roles: dict[str, set[str]] = defaultdict(set)
        with closing(self._open_ledger()) as ledger:
            for record in map(decode, ledger.records(ledger.log)):
                if isinstance(record, RoleRecord):
                    change = roles[record.subject].add if record.granted else roles[record.subject].discard
                    change(record.role)
        return roles

    def _open_ledger(self) -> Ledger:
        return Ledger(self._home / LEDGER_FILE, self._key.private_key, self._key.rotations)
