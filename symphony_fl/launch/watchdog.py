"""A watchdog that keeps a run's ServerApp from outliving the command that launched it."""

from __future__ import annotations

import os
import signal
import threading
import time

LAUNCHER = "SYMPHONY_LAUNCHER"  # environment variable: our process id, for the ServerApp


def die_with_launcher(grace: float = 0.0) -> None:
    """End this process soon after its launcher exits. The ServerApp calls this.

    The SuperLink dies with the launcher, but a simulation that it started would continue unseen in the same
    state directories. `grace` is the time in seconds after a SIGTERM to close the run. This does nothing
    under plain `flwr run`, which leaves its runs to the SuperLink.
    """
    launcher = os.environ.get(LAUNCHER)
    if launcher is None:
        return

    def watch() -> None:
        """Wait for the launcher to exit, then exit with status 1; with `grace`, that long after a SIGTERM to itself."""
        while _is_alive(int(launcher)):
            time.sleep(0.5)
        if grace:
            os.kill(os.getpid(), signal.SIGTERM)
            time.sleep(grace)
        os._exit(1)

    threading.Thread(target=watch, name="launcher-watch", daemon=True).start()


def _is_alive(process: int) -> bool:
    """Return whether a process with this PID exists, even as a zombie or under another user."""
    try:
        os.kill(process, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True
    return True
