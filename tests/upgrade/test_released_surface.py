"""Commands, flags and routes of earlier releases still exist. tests/config/test_versions.py covers 0.2's keys."""

import json
from pathlib import Path

import pytest
from released_jobs import list_options
from released_surface import list_commands, list_routes


def read_snapshot(release):
    return json.loads((Path(__file__).parent / f"stored/surface-{release}.json").read_text())


@pytest.mark.parametrize("release", ["0.1", "0.2", "b85a6fcd", "0.3", "0.4"])
def test_commands_and_flags_still_exist(release):
    current = list_commands()
    missing = [
        (command, word)
        for command, words in read_snapshot(release)["commands"].items()
        for word in set(words.split()) - set(current[command].split())
    ]
    assert not missing


@pytest.mark.parametrize("release", ["0.2", "b85a6fcd", "0.3", "0.4"])
def test_routes_still_exist(unpack, release):
    released = read_snapshot(release)["routes"]
    assert "POST /v1/chat/completions" in released
    assert set(released) <= set(list_routes(unpack(release, "finished/default")))


@pytest.mark.parametrize("release", ["0.3", "0.4"])
def test_recipe_keys_still_exist(release):
    current = list_options()
    for section, keys in read_snapshot(release)["options"].items():
        assert set(keys.split()) <= set(current[section].split()), section
