"""A network namespace with only loopback, from which iroh, Flower and Ray reach no router or outside service.

It needs Linux and CAP_SYS_ADMIN. A process reuses one namespace, because iroh's threads stay in the one they began in.
"""

import ctypes
import fcntl
import os
import socket
import struct
from contextlib import contextmanager
from functools import cache

OWN = "/proc/thread-self/ns/net"
CLONE_NEWNET, SIOCSIFFLAGS, IFF_UP = 0x40000000, 0x8914, 1
LIBC = ctypes.CDLL(None, use_errno=True)


def identify_namespace():
    return os.readlink(OWN) if os.path.exists(OWN) else ""


def enter(descriptor):
    if LIBC.setns(descriptor, CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "setns failed")


@cache
def create_namespace():
    """Return descriptors of the current namespace and of a new one, or None if the machine does not allow it."""
    if not identify_namespace():
        return None
    outer = os.open(OWN, os.O_RDONLY)
    if LIBC.setns(outer, CLONE_NEWNET) or LIBC.unshare(CLONE_NEWNET):
        os.close(outer)
        return None
    try:
        with socket.socket() as control:
            fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sh22x", b"lo", IFF_UP))
        return outer, os.open(OWN, os.O_RDONLY)
    finally:
        enter(outer)


def require_namespace():
    """Exit a script if `loopback_only` would leave its servers on the machine's network."""
    if create_namespace() is None:
        raise SystemExit("cannot create a network namespace for the servers; run as root on Linux")


@contextmanager
def loopback_only():
    """Move this thread, and thus the threads and processes that it starts, into the namespace."""
    if (descriptors := create_namespace()) is None:
        yield
        return
    enter(descriptors[1])
    try:
        yield
    finally:
        enter(descriptors[0])


@contextmanager
def original_namespace():
    """Move this thread back to the process's first namespace, for the download of a model."""
    if (descriptors := create_namespace()) is None:
        yield
        return
    current = os.open(OWN, os.O_RDONLY)
    enter(descriptors[0])
    try:
        yield
    finally:
        enter(current)
        os.close(current)
