"""`symphony replay`: deliver runs' spools to their tracking store once it is reachable again.

A killed run still appears as running in its store. The next replay, or command that reads the store, closes
it.
"""

from __future__ import annotations

import hashlib
import json
import sys
from pathlib import Path

from symphony_fl.config.recipe import RecipeError
from symphony_fl.storage.event_files import event_files
from symphony_fl.storage.folders import list_run_folders, locked, named_run, symphony_folder
from symphony_fl.tracking.spool import (
    ENTRIES,
    KILLED,
    STATE,
    Spool,
    SpoolError,
    StoreAway,
    endings,
    open_runs,
)
from symphony_fl.tracking.stores import open_store, replay

SECONDS, PATIENCE = 3600.0, 60  # timeouts for a whole run and for one request
CLAIM_SECONDS = 2.0


class Busy(RuntimeError):
    """The run is in progress."""


def replay_runs(run: str, uri: str | None) -> int:
    """Send the pending records of a run, or of "all" runs, to `uri` or else to each run's own store.

    Killed runs are marked as such. Return the exit status: 0 if nothing is left, or else 1.
    """
    if run == "all":
        folders = list_run_folders(ENTRIES)
    else:
        folders = [_locate_run(run)]
    done = [_replay_one(folder, uri) for folder in folders]
    return 0 if all(done) else 1


def close_killed(uri: str) -> None:
    """Close this machine's killed runs that the store `uri` lists as running, and deliver their pending records."""
    for folder in list_run_folders(ENTRIES):
        spool_file = folder / ENTRIES
        try:
            saved = json.loads((folder / STATE).read_text(encoding="utf-8"))
            missed = saved["delivered"] < spool_file.read_bytes().count(b"\n")
            if saved["state"].get("uri") == uri and (missed or open_runs(folder)):
                with locked(folder / "run.lock", 0.0, Busy()):
                    _close_and_deliver(folder, None)
        except Busy:
            continue
        except (OSError, KeyError, ValueError) as error:  # a corrupt folder must not hide the others
            print(f"symphony: {folder}: {error}", file=sys.stderr)


def _replay_one(folder: Path, uri: str | None) -> bool:
    """Replay one run and return whether all of it was delivered. An error is printed, so other runs continue."""
    try:
        return _replay(folder, uri) == 0
    except (RecipeError, SpoolError) as error:
        print(f"symphony: {error}", file=sys.stderr)
        return False


def _replay(folder: Path, uri: str | None) -> int:
    """Deliver one run's records under its lock, print a summary, and return the number left.

    Raises
    ------
    RecipeError
        The run is in progress, or names no store.
    SpoolError
        Its files are corrupt.
    """
    busy = RecipeError(
        f"{folder}: another process is using this directory and will deliver the records itself"
    )
    with locked(folder / "run.lock", CLAIM_SECONDS, busy):
        spool, before = _close_and_deliver(folder, uri)
    refused = spool.state.get("refused", 0)
    print(
        f"{folder.name}: {before - spool.pending} delivered, {spool.pending} left"
        + (f", {refused} rejected by the store" if refused else "")
    )
    return spool.pending


def _close_and_deliver(folder: Path, uri: str | None) -> tuple[Spool, int]:
    """Mark a run's open MLflow runs as killed, and send as many pending records as possible.

    Return the closed spool and its backlog before the delivery. The caller holds the run's lock.
    """
    ended = int((folder / ENTRIES).stat().st_mtime * 1000)  # a killed run ended at its last record
    # A copy has its own delivery count, since the run may be in MLflow already.
    copy = event_files(uri) if uri else None
    state = f"tracking-{hashlib.sha256(str(copy).encode()).hexdigest()[:12]}.json" if copy else STATE
    spool = Spool(folder, state)  # drops a line truncated by a kill
    for entry in endings(open_runs(folder), KILLED, ended):
        spool.append(entry)
    before = spool.pending
    if before:
        _deliver(spool, folder, uri or str(spool.state.get("uri", "")))
    spool.close()
    return spool, before


def _deliver(spool: Spool, folder: Path, uri: str) -> None:
    """Send a spool's pending records to `uri`, and print an outage. Raises RecipeError if `uri` is empty."""
    if not uri:
        raise RecipeError(f"{folder / STATE}: no tracking store recorded; pass --uri URI")
    store = open_store(uri, spool.state)
    try:
        replay(spool, store, folder, SECONDS, PATIENCE)
    except StoreAway as error:
        print(f"  {error}")
    finally:
        store.close()


def _locate_run(named: str) -> Path:
    """Return the folder of the run with this path or name. Raises RecipeError if it has no tracking records."""
    for folder in (named_run(named), symphony_folder() / "runs" / named):
        if (folder / ENTRIES).is_file():
            return folder.resolve()
    raise RecipeError(f"{named}: no tracking data to replay (no {ENTRIES})")
