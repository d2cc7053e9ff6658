"""A device's keys, and generated certificates for a network that has none of its own.

A device has two keys. The Ed25519 key is the agent's identity and signs its envelopes. The ECDSA P-384 key,
required by Flower, authenticates its SuperNode to the SuperLink. A network's generated certificate authority
signs exactly one server certificate, and devices receive the authority's public certificate.
"""

from __future__ import annotations

import datetime
import ipaddress
import os
import socket
from collections.abc import Sequence
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
    load_ssh_private_key,
)
from cryptography.x509.oid import NameOID

from symphony_fl.identity.key_file import KEY_FILE, KeyFileError, check_pins, open_key_file
from symphony_fl.storage.folders import read_file, write_atomically
from symphony_fl.storage.private import EdgeError, private_file

YEARS = 10 * 365  # validity of a network's certificates, in days
CA = "ca.pem"
CERTIFICATE = "server.pem"
KEY = "server.key"


def identity(folder: Path) -> str:
    """Return the did:key of the device in `folder`, creating its key on first use.

    Raises
    ------
    KeyFileError
        The key is readable by others, corrupt or lost, or the owner's file of pinned peer keys has disappeared.
    """
    check_pins(folder, KeyFileError)
    return open_key_file(folder / KEY_FILE).did


def node_key(folder: Path) -> tuple[Path, Path]:
    """Return the SuperNode's (private, public) key files in OpenSSH format, creating them on first use.

    Raises
    ------
    EdgeError
        The private key is readable by others, is corrupt, or does not match the public key.
    """
    private = folder / "node.key"
    public = folder / "node.pub"
    if os.path.lexists(public) and not os.path.lexists(private):
        raise EdgeError(
            f"{private}: missing, but its public key {public.name} exists; restore it, or remove "
            f"{public.name} to generate a new pair, which must be admitted again"
        )
    fresh = ec.generate_private_key(ec.SECP384R1()).private_bytes(
        Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()
    )
    try:
        key = load_ssh_private_key(private_file(private, fresh), None)
    except (ValueError, UnsupportedAlgorithm) as error:
        raise EdgeError(f"{private}: corrupt ({error}); restore it from a backup") from None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise EdgeError(f"{private}: must be an ECDSA key on a NIST curve")
    public_bytes = key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
    if not os.path.lexists(public):
        write_atomically(public, public_bytes + b"\n")
    elif _read_bytes(public).split()[:2] != public_bytes.split():  # a comment may follow
        raise EdgeError(
            f"{public}: does not match the private key {private.name}; restore the pair, or remove this file"
        )
    return private, public


def certificates(folder: Path, names: Sequence[str]) -> tuple[Path, Path, Path]:
    """Return a network's (authority, server certificate, server key) files, creating all on first use.

    Parameters
    ----------
    names : additional host names and addresses under which devices reach the server.

    Raises
    ------
    EdgeError
        A file is missing, corrupt or does not match the others; the server's key is readable by others; or
        the existing certificate does not cover a name.
    """
    paths = folder / CA, folder / CERTIFICATE, folder / KEY
    exists = any(os.path.lexists(path) for path in paths)
    if not exists:
        _generate_certificates(paths, [*names, "localhost", "127.0.0.1", "::1", socket.gethostname()])
    server_certificate = _load_server_certificate(*paths)
    covered = server_certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    for name in names:
        if _to_alternative_name(name) not in covered:
            raise EdgeError(
                f"--name {name}: not in {paths[1]}; remove {CA}, {CERTIFICATE} and {KEY} from that "
                "directory to regenerate them"
            )
    return paths


def _load_server_certificate(authority: Path, certificate: Path, key: Path) -> x509.Certificate:
    """Load the server certificate. Raise EdgeError unless the three files belong together."""
    fix = f"restore it; or remove {CA}, {CERTIFICATE} and {KEY}, and give every device the new {CA}"
    for path in (authority, certificate, key):
        if not os.path.lexists(path):
            raise EdgeError(f"{path}: missing; {CA}, {CERTIFICATE} and {KEY} are needed together; {fix}")
    secret = private_file(key, None)
    try:
        root = x509.load_pem_x509_certificate(_read_bytes(authority))
        leaf = x509.load_pem_x509_certificate(_read_bytes(certificate))
        leaf.verify_directly_issued_by(root)
        private_key = load_pem_private_key(secret, None)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm) as error:
        raise EdgeError(
            f"{authority.parent}: {CA}, {CERTIFICATE} or {KEY} is corrupt ({type(error).__name__}); {fix}"
        ) from None
    if private_key.public_key() != leaf.public_key():
        raise EdgeError(f"{key}: does not match the certificate {certificate.name}; {fix}")
    return leaf


def _read_bytes(path: Path) -> bytes:
    """Read a regular file. Raises EdgeError if it cannot be read."""
    try:
        return read_file(path)
    except OSError as error:
        raise EdgeError(f"{path}: cannot be read ({error.strerror})") from None


def _generate_certificates(paths: tuple[Path, Path, Path], names: Sequence[str]) -> None:
    """Write a new CA certificate, a server certificate for the hosts `names` and the server's key to `paths`."""
    authority = ec.generate_private_key(ec.SECP256R1())
    server = ec.generate_private_key(ec.SECP256R1())
    issuer = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "Symphony-FL network")])
    root = (
        _start_certificate(issuer, authority, issuer, authority)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_build_key_usage(signs=True), critical=True)
        .sign(authority, hashes.SHA256())
    )
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "Symphony-FL SuperLink")])
    alternatives = [_to_alternative_name(name) for name in dict.fromkeys(names)]
    leaf = (
        _start_certificate(subject, server, issuer, authority)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.SubjectAlternativeName(alternatives), critical=False)
        .add_extension(_build_key_usage(signs=False), critical=True)
        .sign(authority, hashes.SHA256())
    )
    # The authority's key is discarded, so that no second server can be signed.
    write_atomically(paths[0], root.public_bytes(Encoding.PEM))
    write_atomically(paths[1], leaf.public_bytes(Encoding.PEM))
    private_file(paths[2], server.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))


def _start_certificate(
    subject: x509.Name,
    key: ec.EllipticCurvePrivateKey,
    issuer: x509.Name,
    signing: ec.EllipticCurvePrivateKey,
) -> x509.CertificateBuilder:
    """Start a certificate with the fields that RFC 5280 requires. Python 3.13 rejects chains without key ids."""
    now = datetime.datetime.now(datetime.UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(days=1))  # devices' clocks differ
        .not_valid_after(now + datetime.timedelta(days=YEARS))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(signing.public_key()), critical=False
        )
    )


def _build_key_usage(*, signs: bool) -> x509.KeyUsage:
    """Return the key usage of a certificate authority if `signs`, or else that of a TLS server."""
    return x509.KeyUsage(
        digital_signature=not signs,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs,
        crl_sign=signs,
        encipher_only=False,
        decipher_only=False,
    )


def _to_alternative_name(name: str) -> x509.GeneralName:
    """Return a certificate's subject alternative name: an IP address if `name` is one, else a DNS name."""
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)
