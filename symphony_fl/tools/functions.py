"""Python functions as tools. Pydantic validates and converts their arguments."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Annotated, Any, get_args, get_origin, get_type_hints

from pydantic import ConfigDict, Field, ValidationError, create_model
from pydantic.fields import FieldInfo

from symphony_fl.tools.tool import (
    Arguments,
    Signature,
    Tool,
    ToolkitError,
    build_signature,
    describe_problem,
)

SHOWN_PROBLEMS = 3


class FunctionSchema:
    """The parameters of a function or a bound method. It serves the same method of every instance."""

    def __init__(self, name: str, function: Callable[..., Any]) -> None:
        try:
            self._read_parameters(function)
            self.signature = self._describe(name, function)
        except Exception as error:
            reason = str(error).partition("\n")[0].rstrip(".")
            raise ToolkitError(
                f"tool {name!r}: {reason}. A tool needs a docstring, and parameters that JSON can hold; "
                "start the name of any other function with an underscore"
            ) from None

    def bind(self, function: Callable[..., Any]) -> Tool:
        """Return the tool that calls `function`."""
        return Tool(self.signature, partial(self._call, function), self._convert, function=function)

    def _read_parameters(self, function: Callable[..., Any]) -> None:
        """Build the model of the arguments. Its fields have aliases, since Pydantic reserves some names."""
        parameters = inspect.signature(function).parameters.values()
        fixed = function.keywords if isinstance(function, partial) else {}
        named = [one for one in parameters if one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD)]
        self._parameters = {f"field_{one.name}": one for one in named if one.name not in fixed}
        self._hints = get_type_hints(_find_definition(function), include_extras=True)
        fields: dict[str, Any] = {}
        for key, parameter in self._parameters.items():
            hint = Annotated[self._hints.get(parameter.name, Any), Field(alias=parameter.name)]  # type: ignore[valid-type]
            fields[key] = (hint, ... if parameter.default is parameter.empty else parameter.default)
        takes_any = any(one.kind is one.VAR_KEYWORD for one in parameters)
        config = ConfigDict(
            extra="allow" if takes_any else "forbid", coerce_numbers_to_str=True, arbitrary_types_allowed=True
        )
        self._model = create_model("Arguments", __config__=config, **fields)

    def _describe(self, name: str, function: Callable[..., Any]) -> Signature:
        """Return Transformers' schema if it has one, which keeps TRL's prompt, and otherwise Pydantic's."""
        import docstring_parser
        from transformers.utils.chat_template_utils import get_json_schema

        with suppress(Exception):
            if not isinstance(function, partial):
                return dict(get_json_schema(function)["function"], name=name)
        text = inspect.getdoc(function.func if isinstance(function, partial) else function)
        if not text:
            raise ValueError("it has no docstring")
        docstring = docstring_parser.parse(text)
        notes = {one.arg_name: one.description for one in docstring.params}
        schema = self._model.model_json_schema()
        schema.pop("additionalProperties", None)
        for key, entry in schema["properties"].items():
            if note := _find_note(self._hints.get(key)) or notes.get(key):
                entry.setdefault("description", " ".join(note.split()))
        return build_signature(name, docstring.description, schema)

    def _call(self, function: Callable[..., Any], arguments: Arguments) -> Any:
        positional, keywords = self._convert(arguments)
        return function(*positional, **keywords)

    def _convert(self, arguments: Arguments) -> tuple[list[Any], Arguments]:
        """Return the function's positional and keyword arguments. Raises ValueError if they are invalid."""
        optional = {one.name for one in self._parameters.values() if one.default is None}
        given = {key: value for key, value in arguments.items() if value is not None or key not in optional}
        try:
            values = self._model.model_validate(given)
        except ValidationError as error:
            raise ValueError(describe_validation(error)) from None
        positional = []
        keywords = dict(values.model_extra or {})
        for key, parameter in self._parameters.items():
            if parameter.kind is parameter.POSITIONAL_ONLY:
                positional.append(getattr(values, key))
            elif parameter.name in given or isinstance(parameter.default, FieldInfo):
                keywords[parameter.name] = getattr(values, key)
        for name, schema in self.signature["parameters"][
            "properties"
        ].items():  # a docstring may list choices
            is_listed = name in given and "enum" in schema and self._hints.get(name) in (str, int)
            if is_listed and keywords.get(name, given[name]) not in schema["enum"]:
                raise ValueError(describe_problem([name], f"must be one of {schema['enum']}"))
        return positional, keywords


def describe_validation(error: ValidationError) -> str:
    """Return the first problems that Pydantic found, without the values."""
    return "; ".join(describe_problem(one["loc"], one["msg"]) for one in error.errors()[:SHOWN_PROBLEMS])


def _find_definition(function: Any) -> Any:
    """Return the function that holds the type hints of a partial or a callable object."""
    function = inspect.unwrap(function.func if isinstance(function, partial) else function)
    return function if inspect.isroutine(function) else function.__call__


def _find_note(hint: Any) -> str:
    """Return the text of `Annotated[type, "text"]`, or an empty one."""
    extras = get_args(hint)[1:] if get_origin(hint) is Annotated else ()
    return next((one for one in extras if isinstance(one, str)), "")
