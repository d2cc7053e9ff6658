"""Entry points of the toy. Imports are deferred, so that checking a recipe loads neither torch nor the parser."""

from __future__ import annotations

from pathlib import Path

from symphony_fl.registry import ModelSpec, register

SHIPPED = Path(__file__).parent / "shipped"


def _locate_model() -> Path:
    """Return the toy model's folder, unpacking or building it on first use."""
    from symphony_fl.toy.tiny import build_tiny

    return build_tiny()


def _can_read(text: str) -> bool:
    """Return whether the toy model's vocabulary covers a text."""
    from symphony_fl.toy.symbolic import is_readable

    return is_readable(text)


MODEL = ModelSpec(_locate_model, can_read=_can_read, pretrained=False, parameters=189_120, shipped=SHIPPED)


def register_model() -> None:
    """Register the model `tiny`."""
    register("models", MODEL, name="tiny")


def register_skills() -> None:
    """Register the ten skills and their longer variants."""
    from symphony_fl.toy.symbolic import FAR, LONG, SYMBOLIC

    for skill in (*SYMBOLIC, *LONG, *FAR):
        register("skills", skill)


def register_parser() -> None:
    """Register the request parser."""
    from symphony_fl.toy.requests.readers import PARSER

    register("request_parsers", PARSER)


def register_raters() -> None:
    """Register the feedback source `taste`."""
    from symphony_fl.config.feedback import TasteOptions
    from symphony_fl.toy.taste import TasteRaters

    register("feedback_sources", lambda options: TasteRaters(options.records), options=TasteOptions)
