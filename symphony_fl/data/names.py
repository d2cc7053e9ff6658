"""Column names: matching them in any spelling, and quoting them in messages."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any

from symphony_fl.data.errors import DataError

_IDENTIFIER = re.compile(r"(.*_)?(id|idx|index|uuid)|(column|unnamed:)_\d+|_index_level_\d+_")
_MAX_NESTING = 4


@lru_cache(maxsize=256)
def normalize_name(name: str) -> str:
    """Return a column name in lower case, with one underscore for each run of spaces, hyphens and underscores."""
    return re.sub(r"[\s_-]+", "_", unicodedata.normalize("NFKC", name).strip().casefold())


def list_names(names: Iterable[object], limit: int = 20) -> str:
    """Return the first `limit` names quoted and comma-separated for a message, with a count of the rest."""
    quoted = [repr(str(name)[:60]) for name in names]
    return ", ".join(quoted[:limit]) + (f" and {len(quoted) - limit:,} more" if len(quoted) > limit else "")


def find_column(names: Sequence[str], name: str, option: str = "") -> str:
    """Return the table's spelling of a column name. Raises `DataError` unless exactly one column matches."""
    matches = [name] if name in names else select_names(names, normalize_name(name))
    if len(matches) != 1:
        origin = f" (named by `{option}`)" if option else ""
        raise DataError(f"no column {name!r}{origin}; the columns are {list_names(names)}")
    return matches[0]


def select_names(names: Iterable[str], *wanted: str) -> list[str]:
    """Return the names whose normalised form is one of `wanted`."""
    return [name for name in names if normalize_name(name) in wanted]


def drop_identifiers(names: Iterable[str]) -> list[str]:
    """Return the names that do not look like a row's identifier."""
    return [name for name in names if not _IDENTIFIER.fullmatch(normalize_name(name))]


def list_nested_names(rows: Iterable[Mapping[str, Any]]) -> list[str]:
    """Return the dotted names of the fields within the rows' objects, such as `reward_model.ground_truth`."""

    def walk(prefix: str, value: Any, depth: int) -> Iterator[str]:
        """Yield the dotted names of a dict's fields under `prefix`, down to `depth` levels; none for other values."""
        for key, item in value.items() if isinstance(value, dict) and depth else ():
            yield f"{prefix}.{key}"
            yield from walk(f"{prefix}.{key}", item, depth - 1)

    nested = (
        name for row in rows for column, value in row.items() for name in walk(column, value, _MAX_NESTING)
    )
    return list(dict.fromkeys(nested))
