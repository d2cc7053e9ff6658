"""The operator's key of an autonomous run, and the signed order that ends the run."""

from __future__ import annotations

from pathlib import Path

from symphony_fl.config.recipe import load_recipe
from symphony_fl.edge.frames import OK, connect, receive_frame, send_frame
from symphony_fl.errors import printable
from symphony_fl.exchange.messages.session import hash_run
from symphony_fl.exchange.replication.packets import seal_stop
from symphony_fl.identity.did_key import KEY_BYTES, generate_private_key
from symphony_fl.launch.autonomous_state import STATE_FILE, STOP_FILE
from symphony_fl.launch.reachability import is_served
from symphony_fl.launch.run_directory import RECIPE, RESULT, read_run_name
from symphony_fl.storage.folders import quote_path, write_atomically
from symphony_fl.storage.private import EdgeError, private_file

OPERATOR_KEY = "operator.key"
ACTIVE_RUN = "autonomous-run"  # in a network's directory: the path of its last autonomous run
DEVICE_SECONDS = 30.0


def load_operator_key(folder: Path) -> bytes:
    """Return the private key that signs a run's stop order, invitations and revocations.

    It is created only before the launch, because devices accept no other later. Raises EdgeError if it is lost.
    """
    path = folder / OPERATOR_KEY
    lost = not path.exists() and (folder / STATE_FILE).exists()
    key = b"" if lost else private_file(path, generate_private_key())
    if len(key) != KEY_BYTES:
        raise EdgeError(f"{path}: is missing or corrupt; restore it from a backup")
    return key


def reserve_network(network: Path, folder: Path, autonomous: bool) -> None:
    """Check that a network is free for the run in `folder`, and record that run as its active one if `autonomous`.

    Raises EdgeError while it serves an autonomous run, which would keep taking the devices back.
    """
    marker = network / ACTIVE_RUN
    if marker.exists() and is_served(active := Path(marker.read_text())) and not (active / RESULT).exists():
        if (active / STOP_FILE).exists():
            fix = "wait until it has stopped, or restart `symphony network`"
        else:
            fix = f"watch it with `symphony status`, or end it with: symphony stop {quote_path(active)}"
        raise EdgeError(f"--network {network}: is still serving the autonomous run {active.name}; {fix}")
    if autonomous:
        write_atomically(marker, bytes(folder))


def issue_stop(folder: Path) -> str:
    """Sign the order that ends an autonomous run, store it for the server to deliver, and return it in hexadecimal.

    Raises EdgeError if `folder` holds no autonomous run, or its key is lost.
    """
    if not (folder / RECIPE).is_file():
        raise EdgeError(f"{folder}: is not a run directory (no {RECIPE})")
    recipe = load_recipe(str(folder / RECIPE))
    if not recipe.autonomous:
        raise EdgeError(
            f"{folder}: only autonomous runs take a stop order; a {recipe.strategy.name} run stops with its server"
        )
    order = seal_stop(load_operator_key(folder), hash_run(read_run_name(folder), recipe.identity))
    write_atomically(folder / STOP_FILE, order)
    return order.hex()


def deliver_stop(device: Path, token: str) -> None:
    """Hand a hexadecimal stop order to a local device, which verifies it and forwards it to its peers.

    Raises EdgeError if the device is down or rejects it.
    """
    send_order(device, "stop", token)


def send_order(device: Path, kind: str, token: str, seconds: float = DEVICE_SECONDS) -> bytes:
    """Send a local device the command `kind` (stop, revoke or found) with a hexadecimal body, and return the reply.

    Raises EdgeError if `token` is malformed, or the device rejects it or is silent for `seconds`.
    """
    try:
        order = bytes.fromhex("".join(token.split()))
    except ValueError:
        raise EdgeError(f"--token: is malformed; copy the whole token from `symphony {kind}`") from None
    try:
        with connect(device / "agent.sock", seconds) as connection:
            send_frame(connection, kind, order)
            word, body = receive_frame(connection)
    except OSError, ValueError:
        raise EdgeError(f"{device}: the device is not running; start it with: symphony up") from None
    if word != OK:
        subject = "run" if kind == "found" else "token"
        raise EdgeError(f"{device}: rejected the {subject}: {printable(body.decode(errors='replace'))}")
    return body
