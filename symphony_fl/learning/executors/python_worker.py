"""The process in which untrusted functions run: reads calls from stdin, confines itself, writes a line per call.

    stdin    {"calls": [{"program": ..., "arguments": "(3, [1, 2])"}, ...], "cpu_seconds": ..., "memory_bytes": ...,
              "result_chars": ...}, to the end of the file
    stdout   {"layers": [...]} once confined, or {"broken": "why not"};
             then, for each call in order, {"value": "repr"} or {"error": "name"}

Programs have already passed python_syntax.py, and see only its builtins and modules.
"""

from __future__ import annotations

import builtins
import importlib
import json
import os
import sys
import types
from collections.abc import Mapping, Sequence

from symphony_fl.learning.executors.python_sandbox import confine
from symphony_fl.learning.executors.python_syntax import BUILTINS, MODULES, is_plain


def main() -> None:
    """Read the request, confine the process, and answer each call."""
    request = json.loads(sys.stdin.buffer.read())
    scope = builtins_of_programs()  # imports need file access, so they precede confinement
    try:
        layers = confine(request["cpu_seconds"], request["memory_bytes"])
    except OSError as error:
        _emit({"broken": str(error)})
        return
    _emit({"layers": layers})
    for call in request["calls"]:
        _emit(_run_call(call["program"], call["arguments"], request["result_chars"], scope))


def call_function(program: str, arguments: Sequence[object], scope: Mapping[str, object]) -> object:
    """Return ``f(*arguments)`` of a checked program, with ``scope`` as its only builtins. Exceptions propagate."""
    namespace: dict[str, object] = {"__builtins__": dict(scope), "__name__": "program"}
    exec(compile(program, "program", "exec", dont_inherit=True), namespace)
    function = namespace["f"]
    return function(*arguments)  # type: ignore[operator]


def builtins_of_programs() -> dict[str, object]:
    """Build the programs' builtins: ``BUILTINS``, and an import function restricted to ``MODULES``."""
    modules = {}
    for name, members in MODULES.items():
        module = importlib.import_module(name)
        modules[name] = types.SimpleNamespace(**{member: getattr(module, member) for member in members})

    def import_module(name: str, *_: object) -> types.SimpleNamespace:
        """Stand in for ``__import__``: return only a module's allowed members, or raise ImportError."""
        if name not in modules:
            raise ImportError(f"{name} is not allowed")
        return modules[name]

    return {name: getattr(builtins, name) for name in BUILTINS} | {"__import__": import_module}


def _run_call(program: str, arguments: str, result_chars: int, scope: Mapping[str, object]) -> dict[str, str]:
    """Run one call and return `{"value": repr}`, or `{"error": name}` for an exception or an unusable result."""
    try:
        # `arguments` is trusted: the parent wrote it as the repr of plain values.
        value = call_function(program, eval(arguments, {"__builtins__": {}}), scope)
        if not is_plain(value):
            return {"error": f"result of type {type(value).__name__}"}
        text = repr(value)
    except MemoryError:
        return {"error": "memory"}
    except RecursionError:
        return {"error": "recursion"}
    except Exception as error:  # the program's exception is its result
        return {"error": f"exception {type(error).__name__}"}
    return {"value": text} if len(text) <= result_chars else {"error": "result too long"}


def _emit(line: Mapping[str, object]) -> None:
    """Write one JSON line to stdout, unbuffered."""
    os.write(1, json.dumps(line).encode() + b"\n")


if __name__ == "__main__":
    main()
