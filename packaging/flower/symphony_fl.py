"""Imports `symphony_fl` from the full distribution if it is installed, and otherwise from the light one.

A package takes precedence over this module in the same directory, so only a later path entry needs the search.
"""

import sys
from importlib.machinery import PathFinder
from importlib.util import module_from_spec
from pathlib import Path


def _load_package() -> None:
    for entry in (*sys.path, str(Path(__file__).with_name("_symphony_fl_flower"))):
        spec = PathFinder.find_spec(__name__, [entry])
        if spec is not None and spec.loader is not None and spec.submodule_search_locations:
            sys.modules[__name__] = package = module_from_spec(spec)
            spec.loader.exec_module(package)
            return
    raise ImportError("the files of symphony-fl-flower are missing; install it again")


_load_package()
