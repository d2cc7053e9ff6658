"""SuperLink and executor of simulations on this machine, started as one: each would take seconds to load Flower.

    python -m strategies.superlink.private --operator FILE --secret FILE --port PORT --folder FOLDER

The executor is forked once Flower is loaded. Neither outlives the other: without an executor a run would wait for ever.
Simulations start in `--folder`.
"""

from __future__ import annotations

import argparse
import os
import signal
import sys
import threading
from pathlib import Path

from clients.flower_patches.internals import UnknownFlower, check_shapes
from strategies.superlink import executor, guard
from symphony_fl.launch.failure_causes import how_ended
from symphony_fl.launch.prctl import end_with_parent


def main() -> int:
    """Entry point."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0] if __doc__ else None)
    parser.add_argument(
        "--operator", metavar="FILE", required=True, help="File with the operator credential."
    )
    parser.add_argument("--secret", metavar="FILE", required=True, help="File with the executor's secret.")
    parser.add_argument("--port", required=True, help="Loopback port to listen on.")
    parser.add_argument("--folder", type=Path, required=True)
    options = parser.parse_args()
    try:
        guard.known()
        check_shapes("executor")
    except UnknownFlower as error:
        print(f"Error: {error}", file=sys.stderr)
        return 3
    shared = ["--insecure", "--superexec-auth-secret-file", options.secret]
    # Ignored, as some shells hand it on, it would hide how children end.
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    forked = os.fork()
    if forked:
        threading.Thread(target=_end_with, args=(forked,), daemon=True).start()
        own = ["--simulation", "--isolation", "process", "--host", "127.0.0.1", "--port", options.port]
        sys.argv[1:] = ["--operator", options.operator, "--", *shared, *own]
        return guard.main()
    end_with_parent(signal.SIGKILL)
    os.chdir(options.folder)
    sys.argv[1:] = [*shared, "--runtime-api-address", f"127.0.0.1:{options.port}"]
    return executor.main()


def _end_with(forked: int) -> None:
    """End this process, and say so, once the executor has ended."""
    _, status = os.waitpid(forked, 0)
    ended = how_ended(os.waitstatus_to_exitcode(status))
    print(f"Error: the simulation executor {ended}", file=sys.stderr, flush=True)
    os._exit(1)


if __name__ == "__main__":
    sys.exit(main())
