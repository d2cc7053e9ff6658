"""One key of a recipe: its default, its meaning and the values it admits. The base of all classes of options."""

from __future__ import annotations

from typing import Any, ClassVar

from pydantic import BaseModel, ConfigDict, Field, GetCoreSchemaHandler, GetJsonSchemaHandler, ValidationInfo
from pydantic.fields import FieldInfo
from pydantic.json_schema import JsonSchemaValue
from pydantic_core import CoreSchema, PydanticCustomError, core_schema

from symphony_fl import registry

_STORED: dict[str, Any] = {"readOnly": True}


def option(
    default: Any, doc: str, *, low: float | None = None, high: float | None = None, above: float | None = None
) -> Any:
    """Declare a pydantic field with its default and description, bounded by >= `low`, <= `high` and > `above`.

    A list default is copied for each instance and takes no bounds.
    """
    if isinstance(default, list):
        return Field(default_factory=lambda: list(default), description=doc)
    return Field(default=default, description=doc, ge=low, le=high, gt=above)


def stored_value(default: Any) -> Any:
    """Declare a field that recipes store, but that is not an option: only stored runs have another value."""
    return Field(default=default, json_schema_extra=_STORED)


class Options(BaseModel):
    """An immutable recipe section. Rejects unknown fields, wrong types and non-finite numbers."""

    model_config = ConfigDict(extra="forbid", frozen=True, strict=True, allow_inf_nan=False, defer_build=True)

    @classmethod
    def explain_rejected(cls, key: str) -> str | None:
        """Return the reason why a key that users may expect is not an option; None for any other key."""
        return None


def get_options(schema: type[Options]) -> dict[str, FieldInfo]:
    """Return the fields of a section that a user can set."""
    fields = schema.model_fields.items()
    return {
        name: field for name, field in fields if not (field.exclude or field.json_schema_extra == _STORED)
    }


class ComponentOptions(Options):
    """The options of a component that a recipe chooses by name. Each subclass sets `name`.

    For a strategy, `unread` lists the recipe sections that it does not use.
    """

    unread: ClassVar[tuple[str, ...]] = ()
    name: str


class Chosen:
    """Marks a field whose value is a component of `kind`: `Annotated[ComponentOptions, Chosen("rules")]`."""

    def __init__(self, kind: str) -> None:
        self.kind = kind

    def options_of(self, name: str) -> type[ComponentOptions]:
        """Return the options class of the named component.

        Raises
        ------
        KeyError
            No component of this kind has the name.
        """
        options: type[ComponentOptions] = registry.components(self.kind)[name].options
        return options

    def __get_pydantic_core_schema__(self, source: Any, handler: GetCoreSchemaHandler) -> CoreSchema:
        return core_schema.with_info_plain_validator_function(
            self._validate,
            serialization=core_schema.plain_serializer_function_ser_schema(lambda value: value.model_dump()),
        )

    def __get_pydantic_json_schema__(
        self, schema: CoreSchema, handler: GetJsonSchemaHandler
    ) -> JsonSchemaValue:
        components = registry.components(self.kind)
        return {
            "anyOf": [
                {"enum": list(components)},
                *(handler(component.options.__pydantic_core_schema__) for component in components.values()),
            ]
        }

    def _validate(self, value: Any, info: ValidationInfo) -> ComponentOptions:
        """Parse a dict with the options class of the component that its `name` selects; pass an instance through."""
        if isinstance(value, ComponentOptions):
            return value
        if not isinstance(value, dict):
            raise PydanticCustomError("mapping", "must be a mapping of keys to values")
        name = value.get("name")
        if not isinstance(name, str) or name not in registry.components(self.kind):
            raise PydanticCustomError("component", "unknown", {"name": name, "kind": self.kind})
        return self.options_of(name).model_validate(value, context=info.context)
