"""The public text of errors, which may be sent over the network. Everything else stays on the device.

An error's message may include paths, environment values or file contents. So it is sent only if its class
allows that by inheriting from `PublicError`. For any other error the network gets the class's name and a
reference, with which the device's owner finds the details in the log.
"""

from __future__ import annotations

import secrets

MAX_TOLD = 1000  # characters


class PublicError(Exception):
    """An error whose message may be sent, because it mentions only received and allowed values.

    Parameters
    ----------
    message : for the log
    public : sent instead of a message that mentions something local; "" sends no text
    """

    def __init__(self, message: str, public: str | None = None) -> None:
        super().__init__(message)
        self.public = message if public is None else public


class LocalError(PublicError):
    """An error whose message is about this machine. Only its `public` text is sent."""

    def __init__(self, message: str, public: str = "") -> None:
        super().__init__(message, public)


def new_reference() -> str:
    """Return 8 random hex digits that identify a line of the log."""
    return secrets.token_hex(4)


def told(error: BaseException, reference: str) -> str:
    """Return an error's text for the network: one printable line of at most 1,000 characters.

    It is the class name with a `PublicError`'s public text, or otherwise with `reference`, which identifies the line
    of the local log that has the details.
    """
    name = type(error).__name__
    if isinstance(error, PublicError) and error.public:
        return printable(f"{name}: {error.public}")
    return printable(f"{name}; for details, search the device's log for {reference}")


def printable(text: str, most: int = MAX_TOLD) -> str:
    """Return `text` on one line without control characters, cut to `most` characters, for a log or a terminal."""
    line = "".join(character if character.isprintable() else "?" for character in " ".join(text.split()))
    return line if len(line) <= most else line[: most - 3] + "..."


def get_first_line(error: BaseException) -> str:
    """Return the first line of an error's message, or its type if it has none."""
    return (str(error).strip().splitlines() or [type(error).__name__])[0]
