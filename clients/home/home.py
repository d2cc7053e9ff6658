"""An agent's state directory, which reopens at a complete round after `kill -9` at any instant.

ARCHITECTURE.md lists its files under "Persistence".

An agent's whole state is one file, so one rename commits it: write both copies under temporary names, fsync them,
rename one and then the other, and fsync the directory. Each round is one commit. Messages that arrive without a
round, as with an evaluation, are acknowledged by the reply and must be on disk by then. They are journaled as
received, in about a hundredth of the bytes of a commit.

A corrupt file is restored from its copy. This never rolls back state that other agents have seen, because nothing is
sent before both copies of a commit are on disk (`open` ensures this after a kill in between). An older state would be
unsafe: acknowledged messages are not redelivered, and repeating a round with other messages would sign a second
update for it.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

from clients.home.founding import NOT_GREETED, HomeError, continues_pinned_recipe, found, read_founding
from clients.home.pins import Pins, PinsError, read_pins
from clients.home.replicated_file import ReplicatedFile
from clients.home.state_file import KeptMail, State, packed, packed_mail, read_mail, read_state
from symphony_fl.build.asynchrony import SYNCHRONOUS_OUTBOXES
from symphony_fl.config.options import Recipe
from symphony_fl.identity.key_file import KEY_FILE, check_pins, open_key_file
from symphony_fl.storage.folders import locked

GONE = ".gone-"  # name prefix of a directory being deleted; not a valid run name
STATE = "state.safetensors"
COPY = "state.copy.safetensors"
MAIL = "mail.safetensors"
MAIL_COPY = "mail.copy.safetensors"


class Home:
    """One agent's state directory. Hold `locked()`, or `acquire()` until `release()`, from reading to committing.

    Parameters
    ----------
    folder : the directory, created if it is missing
    identity : the directory of the key and pins; `folder` by default
    room : called to free capacity before the directory is created. If given, only `make` creates it.
    """

    def __init__(
        self, folder: Path, identity: Path | None = None, room: Callable[[], None] | None = None
    ) -> None:
        self.folder = folder
        self.identity = identity or folder
        self._free_capacity = room
        self._lock_stack = ExitStack()
        self._state = ReplicatedFile(folder / STATE, folder / COPY, read_state)
        self._journal = ReplicatedFile(folder / MAIL, folder / MAIL_COPY, read_mail)
        self._committed = ""  # checksum of the last commit
        if room is None:
            self.make()

    def make(self) -> bool:
        """Create the directory and return True, or False if it exists. Raises HomeError if the device is full.

        At a device's limit of stored runs, the oldest directories without a finished round are deleted first.
        """
        if self.folder.is_dir():
            return False
        if self._free_capacity is not None:
            self._free_capacity()
        self.folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        return True

    def discard(self) -> None:
        """Delete a directory that no other agent knows of yet. A kill cannot leave a partial one under its name."""
        gone = self.folder.with_name(f"{GONE}{self.folder.name}")
        os.replace(self.folder, gone)
        shutil.rmtree(gone)

    @contextmanager
    def locked(self, timeout: float = 60.0) -> Iterator[None]:
        """Lock the directory against other processes.

        Raises
        ------
        HomeError
            The directory does not exist, or another process still holds it after `timeout` seconds.
        """
        if not self.folder.is_dir():
            raise HomeError(f"{self.folder}: no such state directory", NOT_GREETED)
        with locked(
            self.folder / "home.lock",
            timeout,
            HomeError(f"{self.folder}: another process is using this state directory"),
        ):
            yield

    def acquire(self) -> None:
        """Lock the directory until `release` or the end of this process. Raises HomeError as `locked` does."""
        self._lock_stack.enter_context(self.locked())

    def release(self) -> None:
        """Release the lock taken by `acquire`."""
        self._lock_stack.close()

    def key(self) -> bytes:
        """Return the agent's Ed25519 private key, 32 raw bytes, generating it on first use.

        Raises
        ------
        KeyFileError
            The file holds no key, or other users can read or replace it.
        """
        return open_key_file(self.identity / KEY_FILE).private_key

    def rotations(self) -> bytes:
        """Return this agent's key rotations in their wire format (`identity/rotation.py`)."""
        return open_key_file(self.identity / KEY_FILE).rotations

    def pins(self) -> Pins | None:
        """Return the owner's required peer keys, encryption and recipe digest (`peers.json`), or None.

        Raises
        ------
        PinsError
            The file cannot be read, or it existed and has been removed.
        """
        check_pins(self.identity, PinsError)
        return read_pins(self.identity)

    def _check_pins(self, recipe_json: str) -> str:
        """Raise PinsError if the recipe violates the owner's requirements. Return the pinned recipe digest, or "".

        A recipe that only resumes the pinned one is accepted.
        """
        pins = self.pins()
        if pins is None:
            return ""
        approved = continues_pinned_recipe(self.folder, pins.recipe, recipe_json)
        (replace(pins, recipe="") if approved else pins).check(recipe_json)
        return pins.recipe

    def check(self, recipe: Recipe) -> None:
        """Check the recipe against the owner's requirements, and open or generate the agent's key.

        The directory need not exist yet. Raises PinsError or KeyFileError.
        """
        self._check_pins(recipe.to_json())
        self.key()

    def found(self, run: str, recipe_json: str) -> None:
        """Bind the directory to a run and its recipe.

        Raises
        ------
        HomeError
            The directory belongs to another run or recipe, so its adapter would be misread.
        PinsError
            The recipe violates the pins.
        """
        pinned = self._check_pins(recipe_json)
        has_state = any(os.path.lexists(self.folder / name) for name in (STATE, COPY))
        found(self.folder, run, recipe_json, has_state=has_state, pinned=pinned)

    def founding(self) -> dict[str, str]:
        """Return the run that this directory belongs to: {"run": its name, "recipe_json": the resolved recipe}.

        Raises
        ------
        HomeError
            The file is missing or corrupt.
        """
        return read_founding(self.folder)

    def load(self) -> State | None:
        """Return the last commit, or None if there is none. Read-only, so it needs no lock.

        Raises
        ------
        HomeError
            Both copies are corrupt.
        """
        loaded = self._state.load()
        return None if loaded is None else loaded.value[0]

    def open(self) -> tuple[State | None, str]:
        """Load the last commit and repair its copies.

        Return the state, or None, and a description of any corruption that was repaired. The caller must hold the
        lock. Raises HomeError as `load` does.
        """
        loaded = self._state.open()
        if loaded is None:
            return None, ""
        state, self._committed = loaded.value
        return state, loaded.damage

    def commit(self, state: State, outboxes: int = SYNCHRONOUS_OUTBOXES) -> None:
        """Persist `state` atomically and durably in both copies, and delete the message journal.

        All but the last `outboxes` rounds of outboxes and reports are first removed from `state`.
        """
        for by_round in (state.outbox, state.reports):
            for round in sorted(by_round)[:-outboxes]:
                del by_round[round]
        data, checksum = packed(state)
        self._state.write(data)
        self._committed = checksum
        self._journal.remove()

    def keep_mail(self, kept: KeptMail) -> None:
        """Journal the messages merged since the last commit, durably and in two copies, instead of committing.

        Any earlier journal is overwritten, so call this at most once between two commits.

        Replaying them when the directory is opened gives the same state.
        """
        self._journal.write(packed_mail(kept, self._committed))

    def kept_mail(self) -> tuple[KeptMail | None, str]:
        """Load the journal and repair its copies.

        Return the messages journaled since the last commit, or None, and a description of any corruption. Call `open`
        first. Raises HomeError as `load` does.
        """
        loaded = self._journal.open()
        if loaded is None:
            return None, ""
        journal, after = loaded.value
        # A journal left by a kill right after a commit is already part of that commit.
        return journal if after == self._committed else None, loaded.damage
