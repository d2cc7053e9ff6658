"""Run a Flower app as one peer of a network without a server."""

from __future__ import annotations

import argparse
import io
import sys
from pathlib import Path

import numpy as np

from symphony_fl.flower.app_folder import AppFolder, parse_config, run_server_app
from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.mlflow_logger import MlflowLogger
from symphony_fl.flower.serverless import TIMEOUT, Peer
from symphony_fl.storage.folders import FolderError, write_atomically
from symphony_fl.storage.outputs import check_outputs, replace_outputs

_FOUNDER_OPTIONS = ("peers", "hours", "relay")


def build_parser() -> argparse.ArgumentParser:
    """Return the command's parser."""
    parser = argparse.ArgumentParser(prog="python -m symphony_fl.flower", description=__doc__)
    add = parser.add_argument
    add("app", type=Path, metavar="APP", help="Folder with the app's pyproject.toml.")
    add("--join", metavar="INVITATION", help="Join a run. Without it, start one with the app's ServerApp.")
    add("--node-config", default="", metavar="PAIRS", help='Such as "partition-id=0 num-partitions=4".')
    add("--run-config", default="", metavar="PAIRS", help="Overrides. The founder's reach all peers.")
    add("--directory", type=Path, metavar="DIR", help="State directory; the same command resumes from it.")
    add("--listen", default="127.0.0.1:0", metavar="IP:PORT", help="UDP address (default: loopback).")
    add("--announce", default="", metavar="IP:PORT", help="Public address, if a router forwards the port.")
    add("--to", type=Path, metavar="FILE.npz", help="Save the final arrays.")
    add("--mlflow", metavar="NAME", help="Log this peer to MLflow under this run name.")
    add(
        "--timeout",
        type=float,
        metavar="S",
        help=f"Wait for a live peer's update (default: {TIMEOUT:.0f}, or on the founder the app's).",
    )
    add("--peer-timeout", type=float, default=30.0, metavar="S", help="Silence after which a peer is absent.")
    add(
        "--peers",
        type=int,
        metavar="N",
        help="Founder: peers that round 1 waits for (default: num-partitions or 2).",
    )
    add("--hours", type=float, help="Founder: lifetime of the invitation (default: 24).")
    add("--relay", metavar="URL", help="Founder: an iroh relay for peers that cannot reach each other.")
    return parser


def run_peer(options: argparse.Namespace) -> None:
    """Found a run with the app's ServerApp, or join one with `--join`, and train until it ends.

    Saves the final arrays if `--to` is given. Raises GossipError.
    """
    app = AppFolder(options.app)
    overrides = parse_config("--run-config", options.run_config)
    app.check_overrides(overrides)
    founding = {
        name: getattr(options, name) for name in _FOUNDER_OPTIONS if getattr(options, name) is not None
    }
    if options.join is not None and founding:
        raise GossipError(
            f"--{next(iter(founding))}: the founder sets it, so it cannot be combined with --join"
        )
    if options.to is not None and (options.to.suffix != ".npz" or not options.to.parent.is_dir()):
        raise GossipError(f"--to {options.to}: must be a .npz file in an existing folder")
    check_outputs([options.to] if options.to else [], "peer", "--to")
    peer = Peer(
        app.load("clientapp"),
        node_config=parse_config("--node-config", options.node_config),
        run_config=app.run_config | overrides if options.join is None else overrides,
        directory=options.directory,
        listen=options.listen,
        announce=options.announce,
        logger=None if options.mlflow is None else MlflowLogger(options.mlflow),
        timeout=TIMEOUT if options.timeout is None else options.timeout,
        peer_timeout=options.peer_timeout,
    )
    result = (
        run_server_app(app.load("serverapp"), peer, keeps_timeout=options.timeout is not None, **founding)
        if options.join is None
        else peer.join(options.join)
    )
    if options.to is not None:
        file = io.BytesIO()
        np.savez(file, **{name: array.numpy() for name, array in result.arrays.items()})  # type: ignore[arg-type]
        with replace_outputs([options.to], "peer", "--to"):
            write_atomically(options.to, file.getvalue())


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return its exit status."""
    try:
        run_peer(build_parser().parse_args(arguments))
    except (GossipError, FolderError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        print("Interrupted. To resume, run the command again with this peer's --directory.", file=sys.stderr)
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
