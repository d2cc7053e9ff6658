"""The credentials for commands to a SuperLink. They apply on the server too, since any local user can reach
loopback.

    FOLDER/credential              of operators: starts runs, lists and admits nodes
    FOLDER/fleet-credential        of the proxy: forwards the requests of admitted nodes
    FOLDER/flwr/credentials.yaml   the first, where Flower's own commands look for it

None of them appears on a command line, where other users of the machine could read it.
"""

from __future__ import annotations

import base64
import json
import secrets
from pathlib import Path

from symphony_fl.storage.folders import write_atomically
from symphony_fl.storage.private import private_file

OPERATOR, FLEET = "credential", "fleet-credential"
FLEET_HEADER = b"symphony-fleet"
STORE = "credentials.yaml"
ENTRY = "flower.account-auth.{address}.{name}"  # a key in the store of `flwr`


def credentials(folder: Path) -> tuple[Path, Path]:
    """Return the paths of the operator's and the proxy's credentials in a private folder, creating missing ones.

    Raises
    ------
    EdgeError
        One of them is accessible to other users.
    """
    paths = folder / OPERATOR, folder / FLEET
    for path in paths:
        private_file(path, secrets.token_hex(32).encode())
    return paths


def hand_to_flower(credential: Path, home: Path, address: str) -> None:
    """Overwrite the credential store of this FLWR_HOME, as if `flwr` had logged in to the SuperLink at `address`.

    There is no refresh token, so a rejection is final.
    """
    token = private_file(credential, None).decode()
    values = {"authn-type": "oidc", "oidc-access-token": token, "oidc-refresh-token": "none"}
    store = {
        ENTRY.format(address=address, name=name): base64.b64encode(value.encode()).decode()
        for name, value in values.items()
    }
    write_atomically(home / STORE, json.dumps(store, indent=2).encode(), mode=0o600)  # JSON is YAML
