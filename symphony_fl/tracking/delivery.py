"""The thread that delivers a run's spool to its tracking store, so that no round waits for it.

It opens the store while the agents start, since MLflow's imports and a new database take seconds. It then
delivers all new records in batches. Only this thread uses the store and counts deliveries.
"""

from __future__ import annotations

import logging
import threading
import time
from pathlib import Path

from symphony_fl.tracking.spool import Spool, StoreAway
from symphony_fl.tracking.stores import Store, open_store, replay

LOG = logging.getLogger("symphony_fl.tracking.tracker")
EVERY_SECONDS = 5.0  # between deliveries, so that records are batched into a few large requests
SECONDS = 60.0  # limit for one delivery, and for waiting for one
ROUND_PATIENCE, FINISH_PATIENCE = 5, 60  # request timeouts in seconds; files are uploaded at the end
HASTE_SECONDS = 4.0  # for the last delivery of a run that is stopped
PAUSE_SECONDS = 20.0  # before an unreachable store is retried


class SpoolDelivery:
    """Delivers a spool until it is closed. Any error other than an unreachable store is raised by the next call.

    Parameters
    ----------
    spool : of the run
    uri : of the store
    folder : of the run
    """

    def __init__(self, spool: Spool, uri: str, folder: Path) -> None:
        self._spool = spool
        self._uri = uri
        self._folder = folder
        self._requested = self._done = 0  # delivery requests made and completed
        self._hurry = self._closing = False
        self._patient = True
        self._failure: BaseException | None = None
        self._store: Store | None = None
        self._retry_at = 0.0  # monotonic time of the next retry
        self._change = threading.Condition()  # guards the above
        self._thread = threading.Thread(target=self._work, name="tracking", daemon=True)
        self._thread.start()

    def ask(self) -> None:
        """Ask the thread to send the queued records, without waiting. Raises the thread's error if it has failed."""
        with self._change:
            self._raise_failure()
            self._requested += 1
            self._change.notify_all()

    def settle(self, seconds: float | None = None) -> None:
        """Wait until the store has every record, is unreachable, or the time runs out."""
        with self._change:
            self._requested += 1
            self._hurry = True
            self._change.notify_all()
            wanted = self._requested
            self._change.wait_for(
                lambda: self._done >= wanted or self._failure, SECONDS if seconds is None else seconds
            )
            self._raise_failure()

    def close(self, patient: bool = True) -> None:
        """Deliver the remaining records and stop.

        With `patient`, requests get a longer timeout, since files are uploaded at the end. Otherwise the
        delivery is abandoned after `HASTE_SECONDS`, because the user has stopped the run and is waiting.
        """
        with self._change:
            self._closing = True
            self._patient = patient
            self._change.notify_all()
        self._thread.join(None if patient else HASTE_SECONDS)
        self._raise_failure()

    def _raise_failure(self) -> None:
        """Raise the error that ended the delivery thread, if there is one."""
        if self._failure is not None:
            raise self._failure

    def _work(self) -> None:
        """Deliver on request, every `EVERY_SECONDS` at most unless a caller waits, and once more on closing.

        An unexpected error ends the thread, and is stored for the next call to raise.
        """
        try:
            while True:
                with self._change:
                    self._change.wait_for(lambda: self._closing or self._requested > self._done)
                    requested = self._requested
                    closing = self._closing
                    self._hurry = False
                self._deliver(closing)
                with self._change:
                    self._done = requested
                    self._change.notify_all()
                if closing:
                    if self._store is not None:
                        self._store.close()
                    return
                with self._change:
                    self._change.wait_for(lambda: self._closing or self._hurry, EVERY_SECONDS)
        except BaseException as error:
            with self._change:
                self._failure = error
                self._change.notify_all()

    def _deliver(self, closing: bool) -> None:
        """Sync the spool to disk and send its pending records.

        An unreachable store is logged, and not tried again for `PAUSE_SECONDS` unless `closing`.
        """
        self._spool.sync()
        if time.monotonic() < self._retry_at and not closing:
            return
        timeout = FINISH_PATIENCE if closing and self._patient else ROUND_PATIENCE
        try:
            replay(self._spool, self._open_store(), self._folder, SECONDS, timeout)
        except StoreAway as error:
            self._retry_at = time.monotonic() + PAUSE_SECONDS
            waiting = self._spool.pending
            LOG.warning(
                "symphony: tracking store unavailable, %d records queued: %s", waiting, str(error)[:300]
            )

    def _open_store(self) -> Store:
        """Return the tracking store, opening it if it is not open yet."""
        if self._store is None:
            self._store = open_store(self._uri, self._spool.state)
        return self._store
