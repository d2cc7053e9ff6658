"""The framed protocol between the ClientApp and the agent process, over a Unix socket.

    frame = "SFL1" | u8 length of the word | word (ASCII) | u64 length of the body, big-endian | body

A request's word is the message kind or "health"; a reply's is "ok" or "error". Bodies are protobuf or UTF-8
text, never pickle. Both ends check that the peer runs as the same user, and the socket's folder must be
private. "SFL1" is the version. Any other is rejected, so a device must be updated as a whole.
"""

from __future__ import annotations

import os
import socket
import stat
import struct
import sys
from pathlib import Path

MAGIC = b"SFL1"
OK = "ok"
ERROR = "error"
HEALTH = "health"
MAX_WORD = 64  # bytes
MAX_BODY = 1 << 30  # bytes; fits a message with an adapter of 100 M parameters
MAX_PATH = 100  # bytes of a socket path; systems allow 104 to 108
_LENGTH = struct.Struct(">Q")


class FrameError(ConnectionError):
    """The received bytes are not a valid frame, or the peer is not allowed to connect."""


class Disconnected(FrameError):
    """The peer disconnected in the middle of a frame."""


def encode_head(word: str, size: int) -> bytes:
    """Encode the header of a frame whose body has `size` bytes.

    Raises
    ------
    FrameError
        The word or the body is too long, or the word is not ASCII.
    """
    raw = word.encode("ascii", "replace")
    if not 0 < len(raw) <= MAX_WORD or size > MAX_BODY or raw.decode() != word:
        raise FrameError(
            f"frame: command {word!r:.80} must be 1 to {MAX_WORD} ASCII bytes, and the body ({size} bytes) "
            f"at most {MAX_BODY}"
        )
    return MAGIC + bytes([len(raw)]) + raw + _LENGTH.pack(size)


def send_frame(connection: socket.socket, word: str, body: bytes) -> None:
    """Send a command or reply status (`word`) with its body. Raises FrameError if either is too long."""
    connection.sendall(encode_head(word, len(body)))
    if body:  # the peer may reply and close as soon as it has the header of an empty frame
        connection.sendall(body)


def receive_frame(connection: socket.socket) -> tuple[str, bytes]:
    """Read one frame and return (command or reply status, body). Raises FrameError as `receive_head` does."""
    word, size = receive_head(connection)
    return word, receive_body(connection, size)


def receive_head(connection: socket.socket) -> tuple[str, int]:
    """Read a frame's header and return (command or reply status, body size in bytes).

    Raises
    ------
    FrameError
        The version differs, a length is out of bounds, or the connection ended (Disconnected).
    """
    magic = _receive_exactly(connection, len(MAGIC))
    if magic != MAGIC:
        raise FrameError(f"frame: starts with {magic!r}, expected {MAGIC!r}")
    length = _receive_exactly(connection, 1)[0]
    if not 0 < length <= MAX_WORD:
        raise FrameError(f"frame: command has {length} bytes, must be 1 to {MAX_WORD}")
    raw = _receive_exactly(connection, length)
    if not raw.isascii():
        raise FrameError("frame: command is not ASCII")
    (size,) = _LENGTH.unpack(_receive_exactly(connection, _LENGTH.size))
    if size > MAX_BODY:
        raise FrameError(f"frame: body of {size} bytes exceeds the limit of {MAX_BODY}")
    return raw.decode(), size


def receive_body(connection: socket.socket, size: int) -> bytes:
    """Read the body that follows a header. Raise Disconnected if the connection ends early."""
    return _receive_exactly(connection, size)


def check_peer(connection: socket.socket) -> None:
    """Reject a peer that runs as another user. Outside Linux, only the private folder protects the socket.

    Raises
    ------
    FrameError
        The peer belongs to another user.
    """
    if sys.platform != "linux":
        return
    raw = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    _, user, _ = struct.unpack("3i", raw)
    if user != os.getuid():
        raise FrameError(f"socket: the peer process belongs to user {user}, expected user {os.getuid()}")


def check_place(path: Path) -> None:
    """Check that a socket's folder is owned by this user and closed to all others.

    Raises
    ------
    FrameError
        The folder is not private, or the path is too long for a Unix socket.
    """
    if len(os.fsencode(path)) > MAX_PATH:
        raise FrameError(f"socket {path}: the path has more than {MAX_PATH} bytes; choose a shorter folder")
    folder_stat = path.parent.stat()
    mode = stat.S_IMODE(folder_stat.st_mode)
    if folder_stat.st_uid != os.getuid() or mode & 0o077:
        raise FrameError(
            f"{path.parent}: mode {mode:04o}, owner {folder_stat.st_uid}; must be 0700 and owned by user {os.getuid()}"
        )


def connect(path: Path, timeout: float | None) -> socket.socket:
    """Connect to the agent process and check the peer. `timeout` applies to every later call; None disables it.

    Raises
    ------
    FrameError, OSError
        The folder or the peer belongs to another user, or no process is listening.
    """
    check_place(path)
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        connection.settimeout(timeout)
        connection.connect(str(path))
        check_peer(connection)
    except BaseException:
        connection.close()
        raise
    return connection


def _receive_exactly(connection: socket.socket, size: int) -> bytes:
    """Read exactly `size` bytes, or raise Disconnected. Memory grows with the received data, not with `size`."""
    data = bytearray()
    while len(data) < size:
        chunk = connection.recv(min(size - len(data), 1 << 20))
        if not chunk:
            raise Disconnected(f"frame: the connection ended after {len(data)} of {size} bytes")
        data += chunk
    return bytes(data)
