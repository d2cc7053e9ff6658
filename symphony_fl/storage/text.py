"""Detection of text that UTF-8 cannot encode."""

from __future__ import annotations


def half_pair(text: str) -> bool:
    """Return whether text has a lone surrogate, which JSON can carry but UTF-8 cannot store or send."""
    return not text.isascii() and any("\ud800" <= letter <= "\udfff" for letter in text)
