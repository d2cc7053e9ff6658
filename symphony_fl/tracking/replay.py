"""`symphony replay`: bring runs' spools to their tracking store, once it is back.

A run that was killed could not say so, and its store has it for running. It is closed by the first command that looks:
a replay, or one that reads the store.
"""

from __future__ import annotations

import hashlib
import json
import sys
from pathlib import Path

from symphony_fl.config.recipe import RecipeError
from symphony_fl.storage.event_files import event_files
from symphony_fl.storage.folders import locked, symphony_folder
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

SECONDS, PATIENCE = 3600.0, 60  # for all of a run's entries; for one request
CLAIM_SECONDS = 2.0


class Busy(RuntimeError):
    """A run that goes on at this moment."""


def replay_runs(run: str, uri: str | None) -> int:
    """Bring what a tracking store missed there, from the folder of a run, or of all; the exit status."""
    if run == "all":
        folders = sorted(path.parent for path in (symphony_folder() / "runs").glob(f"*/{ENTRIES}"))
    else:
        folders = [_folder(run)]
    done = [_replay_one(folder, uri) for folder in folders]
    return 0 if all(done) else 1


def close_killed(uri: str) -> None:
    """Close the runs of this machine that the store `uri` has for running, though their process is gone, and bring what
    else it has missed."""
    for entries in sorted((symphony_folder() / "runs").glob(f"*/{ENTRIES}")):
        folder = entries.parent
        try:
            known = json.loads((folder / STATE).read_text(encoding="utf-8"))
            missed = known["delivered"] < entries.read_bytes().count(b"\n")
            if known["state"].get("uri") == uri and (missed or open_runs(folder)):
                with locked(folder / "run.lock", 0.0, Busy()):
                    _bring(folder, None)
        except Busy:
            continue
        except (OSError, KeyError, ValueError) as error:  # a damaged folder must not hide the others
            print(f"symphony: {folder}: {error}", file=sys.stderr)


def _replay_one(folder: Path, uri: str | None) -> bool:
    """Whether all of a run is in its store. One that cannot be replayed now does not keep the others from it."""
    try:
        return _replay(folder, uri) == 0
    except (RecipeError, SpoolError) as error:
        print(f"symphony: {error}", file=sys.stderr)
        return False


def _replay(folder: Path, uri: str | None) -> int:
    """Deliver one run's entries; how many are left.

    Raises
    ------
    RecipeError
        The run goes on at this moment, or names no store.
    SpoolError
        Its files are damaged.
    """
    busy = RecipeError(
        f"{folder}: another process is using this directory and will deliver the entries itself"
    )
    with locked(folder / "run.lock", CLAIM_SECONDS, busy):
        spool, before = _bring(folder, uri)
    refused = spool.state.get("refused", 0)
    print(
        f"{folder.name}: {before - spool.pending} delivered, {spool.pending} left"
        + (f", {refused} rejected by the store" if refused else "")
    )
    return spool.pending


def _bring(folder: Path, uri: str | None) -> tuple[Spool, int]:
    """The spool, after as much was delivered as could be, and how many entries waited. The folder is ours."""
    ended = int(
        (folder / ENTRIES).stat().st_mtime * 1000
    )  # of a run that was killed: when it last said something
    copy = event_files(uri) if uri else None  # of a run that may be in MLflow already: counted by itself
    state = f"tracking-{hashlib.sha256(str(copy).encode()).hexdigest()[:12]}.json" if copy else STATE
    spool = Spool(folder, state)  # repairs what a kill cut short
    for entry in endings(open_runs(folder), KILLED, ended):
        spool.append(entry)
    before = spool.pending
    if before:
        _deliver(spool, folder, uri or str(spool.state.get("uri", "")))
    spool.close()
    return spool, before


def _deliver(spool: Spool, folder: Path, uri: str) -> None:
    if not uri:
        raise RecipeError(f"{folder / STATE}: no tracking store recorded; pass --uri URI")
    store = open_store(uri, spool.state)
    try:
        replay(spool, store, folder, SECONDS, PATIENCE)
    except StoreAway as error:
        print(f"  {error}")
    finally:
        store.close()


def _folder(named: str) -> Path:
    for folder in (Path(named).expanduser(), symphony_folder() / "runs" / named):
        if (folder / ENTRIES).is_file():
            return folder.resolve()
    raise RecipeError(f"{named}: no tracking data to replay (no {ENTRIES})")
