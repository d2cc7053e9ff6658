"""The owner's declarations, which decide where a tool may run.

They stand in the file of the tools and never in a recipe, so that nobody else can make them for a device.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from fnmatch import fnmatchcase
from typing import Any

READ_ONLY = "READ_ONLY"
DISPOSABLE = "DISPOSABLE"


class Access(Enum):
    """The permission of one tool. A call that may not run is only validated."""

    READS = auto()  # runs everywhere
    DISPOSABLE = auto()  # runs in training and evaluation, and for a request only with consent
    WRITES = auto()  # runs only for a request, with consent
    UNDECLARED = auto()  # like `WRITES`, but its owner has not said so
    NEVER = auto()  # has no code, or is outside a server's `allow`

    @property
    def runs_in_training(self) -> bool:
        return self in (Access.READS, Access.DISPOSABLE)


@dataclass(frozen=True)
class Permissions:
    """The declarations of one file or server, each None if it is absent. `read_only` has names or patterns."""

    read_only: Sequence[str] | None = None
    disposable: bool | None = None

    @classmethod
    def read(cls, variables: Mapping[str, Any]) -> Permissions:
        """Return the declarations among a module's variables. Raises ValueError."""
        names = variables.get(READ_ONLY)
        is_list = isinstance(names, list | tuple | set | frozenset)
        if names is not None and not (is_list and all(isinstance(name, str) for name in names)):
            raise ValueError(f'{READ_ONLY} must list the names of tools, as in ["find_order"]')
        if not isinstance(variables.get(DISPOSABLE), bool | None):
            raise ValueError(f"{DISPOSABLE} must be True or False")
        return cls(None if names is None else sorted(names), variables.get(DISPOSABLE))

    def format_source(self) -> str:
        """Return the declarations as lines of Python."""
        values = {READ_ONLY: self.read_only, DISPOSABLE: self.disposable}
        return "".join(f"\n{name} = {value!r}" for name, value in values.items() if value is not None)

    def get_access(self, name: str) -> Access:
        """Return the permission of a tool."""
        if any(fnmatchcase(name, pattern) for pattern in self.read_only or ()):
            return Access.READS
        if self.disposable:
            return Access.DISPOSABLE
        return Access.UNDECLARED if self == Permissions() else Access.WRITES
