"""Prompt templates: literal text with `{column}` fields. `{{` and `}}` stand for braces.

A field is a column name and nothing else: there is no attribute access, indexing or formatting.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from symphony_fl.data.errors import DataError

_TOKEN = re.compile(r"(\{\{|\}\}|\{[^{}]+\}|[{}])")


@dataclass(frozen=True)
class Template:
    """A parsed template. `literals` surround `fields`, so there is one more of them."""

    literals: tuple[str, ...]
    fields: tuple[str, ...]

    def render(self, values: Sequence[str]) -> str:
        """Fill in one value per field."""
        text = self.literals[0]
        for value, literal in zip(values, self.literals[1:], strict=True):
            text += value + literal
        return text


def parse_template(template: str) -> Template:
    """Parse a template. Raises `DataError` if it has an unmatched brace or no field."""
    literals = [""]
    fields = []
    for token in _TOKEN.split(template):
        if token in ("{{", "}}"):
            literals[-1] += token[0]
        elif token in ("{", "}"):
            raise DataError(
                f"template {template[:80]!r} has a stray {token!r}; "
                f"write {{column}} for a column and {token * 2} for a literal brace"
            )
        elif token.startswith("{"):
            fields.append(token[1:-1])
            literals.append("")
        else:
            literals[-1] += token
    if not fields:
        raise DataError(f"template {template[:80]!r} names no column; add one in braces, such as {{text}}")
    return Template(tuple(literals), tuple(fields))


def split_template(template: str) -> tuple[str, str]:
    """Return the literal text before the first field and after the last. Both are empty without a template."""
    literals = parse_template(template).literals if template else ("",)
    return literals[0], literals[-1]


def escape(text: str) -> str:
    """Escape text for use as a literal part of a template."""
    return text.replace("{", "{{").replace("}", "}}")
