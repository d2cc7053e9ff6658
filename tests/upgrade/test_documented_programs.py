"""The names in the manual of 0.5.0 keep working, or have their step in docs/upgrading.md."""

import json
import re
from pathlib import Path
from pkgutil import resolve_name

import pytest
from documented_names import accepts_calls, list_arguments, list_commands, list_options, list_routes

HERE = Path(__file__).parent
DOCUMENTED = json.loads((HERE / "stored/documented-0.5.json").read_text())
UPGRADING = (HERE.parents[1] / "docs/upgrading.md").read_text(encoding="utf-8")


def test_python_calls_bind_as_before():
    changed = [
        path.partition(":")[2]
        for path, arguments in DOCUMENTED["python"].items()
        if not accepts_calls(arguments.split(), list_arguments(resolve_name(path)) or [])
    ]
    assert [name for name in changed if f"`{name}`" not in UPGRADING] == []


@pytest.mark.parametrize("new", ["a * c=", "b a= * c=", "a b * c=", "a * b= c=", "a b= * c= d", "a b="])
def test_incompatible_signatures_are_detected(new):
    old = ["a", "b=", "*", "c="]
    assert accepts_calls(old, ["a=", "b=", "c=", "d="])
    assert not accepts_calls(old, new.split())


@pytest.mark.parametrize(("kind", "list_names"), [("commands", list_commands), ("options", list_options)])
def test_flags_and_recipe_keys_exist_or_have_a_step(kind, list_names):
    current = list_names()
    for owner, words in DOCUMENTED[kind].items():
        removed = set(words.split()) - set(current[owner].split())
        assert [name for name in removed if not re.search(rf"`[\w. ]*\b{name}`", UPGRADING)] == [], owner


def test_routes_exist(unpack):
    assert "POST /v1/chat/completions" in DOCUMENTED["routes"]
    assert set(DOCUMENTED["routes"]) <= set(list_routes(unpack("0.5", "finished/default")))
