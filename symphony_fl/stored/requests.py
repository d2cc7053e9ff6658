"""Requests in a gateway's database, as today's values."""

from __future__ import annotations

from typing import Any


def upgrade_chat(values: dict[str, Any]) -> dict[str, Any]:
    """Return a request's chat options with those that release 0.3 lacked."""
    return {"constrain": True, "tools": None} | values
