"""Removal of the plug-ins that a test file registers."""

import sys

import pytest

from symphony_fl import registry
from symphony_fl.config.recipe import recipe_from_json
from symphony_fl.learning.skills import SKILLS


@pytest.fixture(autouse=True, scope="module")
def isolate_plugins():
    yield
    for kind, entries in (registry._COMPONENTS | registry._ITEMS).items():
        for name in [name for name in entries if registry.providers(kind, name) != registry.OWN]:
            entry = entries.pop(name)
            if kind == "skills" and SKILLS.get(name) is entry[0]:
                del SKILLS[name]
    for name in [name for name in sys.modules if name.startswith("symphony_plugin_")]:
        del sys.modules[name]
    recipe_from_json.cache_clear()  # a cached recipe would not load its plug-ins again
