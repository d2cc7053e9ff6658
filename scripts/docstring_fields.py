"""A Griffe extension for the API reference.

Docstrings here write `name : description` and leave types to the annotations, but the NumPy parser reads the text
after the colon as a type. This moves it to the next line.
"""

import re
from typing import Any

from griffe import Extension, Object

_SECTION = re.compile(r"^(?:Parameters|Attributes)\n-+\n.*?(?=^\w+\n-+$|\Z)", re.MULTILINE | re.DOTALL)
_FIELD = re.compile(r"^(\*{0,2}\w+(?:, \w+)*) : (.*(?:\n .*)*)", re.MULTILINE)


def _expand_field(field: re.Match[str]) -> str:
    # The parser would give all names of a group the type of the first.
    return "\n".join(f"{name}\n    {field[2]}" for name in field[1].split(", "))


class DocstringFields(Extension):
    """Rewrites the fields of each docstring before it is parsed."""

    def on_instance(self, *, obj: Object, **kwargs: Any) -> None:
        if obj.docstring is not None:
            obj.docstring.value = _SECTION.sub(
                lambda section: _FIELD.sub(_expand_field, section[0]), obj.docstring.value
            )
