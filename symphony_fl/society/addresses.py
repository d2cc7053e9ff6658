"""Validation of the addresses that agents advertise in beacons and leases."""

from __future__ import annotations

MAX_ADDRESSES = 8
MAX_ADDRESS = 64  # characters


def check_addresses(values: object) -> None:
    """Raise ValueError unless `values` is a short list of short ASCII strings. The transport parses them."""
    if type(values) is not list or len(values) > MAX_ADDRESSES:
        raise ValueError(f"addresses: must be a list of at most {MAX_ADDRESSES}")
    if not all(type(one) is str and len(one) <= MAX_ADDRESS and one.isascii() for one in values):
        raise ValueError(f"addresses: must be ASCII strings of at most {MAX_ADDRESS} characters")
