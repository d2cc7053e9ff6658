"""Flower's node authentication, checked before a request's body is read.

Every SuperNode request carries its public key, a timestamp and a signature over the timestamp. The SuperLink
also checks these, and which node owns the key, but only after reading the whole request.
"""

from __future__ import annotations

import binascii
import stat
import time
from base64 import b64decode
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_ssh_public_key

KEY_HEADER = b"flwr-public-key"
TIME_HEADER = b"flwr-timestamp"
SIGNATURE_HEADER = b"flwr-signature"
OLDEST, AHEAD = 305.0, 5.0  # allowed age and lead of a timestamp in seconds, as in Flower
LOOK_SECONDS = 1.0  # interval between scans of the folder
MAX_FILE = 16 << 10  # maximum bytes of a public key file


class NotAdmitted(Exception):
    """A request is not signed by an admitted device. `name` is its counter's name, `status` the HTTP status."""

    def __init__(self, name: str, status: int) -> None:
        super().__init__(name)
        self.name = name
        self.status = status


class Admitted:
    """The admitted public keys in a folder. Deleting a file revokes its device's access.

    Parameters
    ----------
    folder : contains `*.pub` files in OpenSSH format.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._files: dict[Path, tuple[tuple[int, int, int], bytes]] = {}
        self._keys: dict[bytes, ec.EllipticCurvePublicKey] = {}
        self._next_scan = 0.0

    def signer(self, headers: Sequence[tuple[bytes, bytes]]) -> bytes:
        """Verify a request's Flower authentication headers, and return the signer's public key as PEM.

        Header names must be lower case.

        Raises
        ------
        NotAdmitted
            No admitted key signed the request, or its timestamp is too old or in the future.
        """
        encoded_key, signed_at, signature = (
            [value for name, value in headers if name == wanted]
            for wanted in (KEY_HEADER, TIME_HEADER, SIGNATURE_HEADER)
        )
        if not len(encoded_key) == len(signed_at) == len(signature) == 1:
            raise NotAdmitted("unsigned", 401)
        try:
            key = b64decode(encoded_key[0], validate=True)
            signed = b64decode(signature[0], validate=True)
            age = (datetime.now(UTC) - datetime.fromisoformat(signed_at[0].decode("ascii"))).total_seconds()
        except binascii.Error, ValueError, TypeError, OverflowError:  # TypeError: no time zone
            raise NotAdmitted("unreadable_signature", 401) from None
        public_key = self._get_keys().get(key)
        if public_key is None:
            raise NotAdmitted("key_not_admitted", 412)  # Flower's status for an unknown key
        if not -AHEAD < age < OLDEST:
            raise NotAdmitted("clock_differs", 401)
        try:
            public_key.verify(signed, signed_at[0], ec.ECDSA(SHA256()))
        except InvalidSignature:
            raise NotAdmitted("forged_signature", 401) from None
        return key

    def _get_keys(self) -> dict[bytes, ec.EllipticCurvePublicKey]:
        """Return the admitted keys by their PEM, rescanning the folder at most every `LOOK_SECONDS`."""
        if time.monotonic() >= self._next_scan:
            self._next_scan = time.monotonic() + LOOK_SECONDS
            self._scan_folder()
        return self._keys

    def _scan_folder(self) -> None:
        """Reload the keys from the `*.pub` files, skipping those that are unreadable, oversized or invalid."""
        files = {}
        for path in sorted(self.folder.glob("*.pub")):
            try:
                file_stat = path.stat()
                if not stat.S_ISREG(file_stat.st_mode) or file_stat.st_size > MAX_FILE:
                    continue
                fingerprint = (file_stat.st_ino, file_stat.st_mtime_ns, file_stat.st_size)
                cached = self._files.get(path)
                files[path] = (
                    cached if cached and cached[0] == fingerprint else (fingerprint, path.read_bytes())
                )
            except OSError:  # `symphony network` reports unreadable files
                continue
        if files != self._files:
            self._files = files
            self._keys = dict(filter(None, (read_key(data) for _, data in files.values())))


def read_key(file: bytes) -> tuple[bytes, ec.EllipticCurvePublicKey] | None:
    """Parse the bytes of an OpenSSH public key into (PEM as Flower's nodes send it, key); None unless it is ECDSA."""
    try:
        key = load_ssh_public_key(file.strip())
    except ValueError, UnsupportedAlgorithm:
        return None
    if not isinstance(key, ec.EllipticCurvePublicKey):
        return None
    return key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo), key
