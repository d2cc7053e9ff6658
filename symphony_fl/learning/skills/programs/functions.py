"""Small pure functions with inputs and outputs, written from templates.

difficulty    operations of the program (calls, operators, comparisons, loops, comprehensions, subscripts)
1             1-2
2             3-5
3             6-40
"""

from __future__ import annotations

import ast
from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from symphony_fl.learning.executors.python_syntax import PythonError, parse_program
from symphony_fl.learning.executors.python_worker import builtins_of_programs, call_function

OPERATIONS = {1: range(1, 3), 2: range(3, 6), 3: range(6, 41)}
PROGRAM_CHARS = 400
VALUE_CHARS = 60

_OPERATIONS = (
    ast.Call,
    ast.BinOp,
    ast.BoolOp,
    ast.Compare,
    ast.IfExp,
    ast.Subscript,
    ast.For,
    ast.While,
    ast.If,
    ast.ListComp,
    ast.SetComp,
    ast.DictComp,
    ast.GeneratorExp,
    ast.JoinedStr,
    ast.AugAssign,
)

# Constants: A, B, C are drawn from 2..9, each time anew.
_TEMPLATES: dict[int, dict[str, tuple[str, ...]]] = {
    1: {
        "int": (
            "A * x + B",
            "(x + A) * B",
            "x % A + B",
            "x // A - B",
            "abs(x - A)",
            "x * x + A",
            "max(x, A) - B",
        ),
        "list": (
            "[y + A for y in x]",
            "sorted(x)[:A]",
            "x[::-1] + [A]",
            "[y for y in x if y > A]",
            "sum(x) + A",
            "len(x) * A",
            "max(x) - A",
            "x + [len(x)]",
        ),
        "str": ("x[::-1] + 'ab'", "x.upper() * A", "len(x) + A", "x.replace('a', 'e') + '!'", "x[A:]"),
    },
    2: {
        "int": ("(A * x + B) % C", "x // A + x % B", "[x * y for y in range(A)]", "sum(range(x)) + A * x"),
        "list": (
            "sum([y for y in x if y % A == B])",
            "[y * A for y in sorted(x)[:B]]",
            "sorted(x[A:])[::-1]",
            "max(x) - min(x) + A",
            "x[A:] + x[:A]",
            "[i * y + A for i, y in enumerate(x)]",
            "[y - min(x) for y in x] + [A]",
        ),
        "str": (
            "''.join([c for c in x if c not in 'aeiou'])",
            "x[A:] + x[:A]",
            "''.join(sorted(x))[::-1]",
            "x[0].upper() + x[1:]",
            "[ord(c) % A for c in x]",
            "x[::-1].upper() + str(A)",
        ),
    },
    3: {
        "int": (
            "(A * x + B) % C + x // A - (x - B)",
            "sum([y * y for y in range(x) if y % A != 0]) + B * x",
            "[(x + y) % A for y in range(B) if y % 2 == 0]",
        ),
        "list": (
            "sum([A * y for y in sorted(x)[1:] if y % B != 0])",
            "[y - A for y in sorted(x) if y > B][:C] + [len(x)]",
            "sum([(i + A) * y for i, y in enumerate(sorted(x)) if y % B == 0])",
            "[max(y - A, 0) for y in x[::-1]] + [sum(x) % B]",
            "sorted(x, key=lambda y: (y % A, y))[:B] + [max(x) - min(x)]",
        ),
        "str": (
            "''.join([c.upper() if c in 'aeiou' else c for c in x[::-1]]) + str(len(x))",
            "''.join([c for i, c in enumerate(x) if i % 2 == 0]) + x[::-1][:A] + str(B)",
            "sorted(x.replace('a', 'o'))[:A] + [str(len(x) * B)]",
        ),
    },
}

SHOTS: dict[int, tuple[tuple[str, tuple[str, ...]], ...]] = {
    1: (
        ("def f(x): return 3 * x + 4", ("5", "1", "8", "0", "12", "7")),
        ("def f(x): return x[::-1] + 'm'", ("'abc'", "'k'", "'tone'", "'ru'", "'selo'", "'ib'")),
    ),
    2: (
        ("def f(x): return (5 * x + 2) % 7 - 1", ("4", "9", "1", "6", "20", "13")),
        (
            "def f(x): return sum(x[1:]) * 2",
            ("[3, 4]", "[1, 9, 2]", "[8, 0, 0, 5]", "[7, 7]", "[2, 6]", "[5, 1, 1]"),
        ),
    ),
    3: (
        (
            "def f(x): return sorted(x)[:2] + [max(x) - min(x), len(x) * 3]",
            ("[4, 1, 9]", "[2, 2]", "[8, 0, 5, 6]", "[7, 3]", "[1, 6, 2]", "[9, 5, 5]"),
        ),
    ),
}
"""The proposer's few-shot programs by difficulty, each with six inputs."""

_ONSETS = "bcdfglmnprst"
_VOWELS = "aeiou"


@dataclass(frozen=True)
class Example:
    """A program that defines ``f``, argument lists as text (``3, [1]``), and the results' literals."""

    program: str
    inputs: tuple[str, ...]
    outputs: tuple[str, ...]


Draw = Callable[[np.random.Generator, int, int], Example]
"""``draw(rng, difficulty, calls)``: an example with that many different inputs."""


def draw_template(rng: np.random.Generator, difficulty: int, calls: int) -> Example:
    """Draw a one-line program of this difficulty with `calls` distinct inputs and their outputs.

    Retries until the outputs are short and, if there are several, not all equal.
    """
    kinds = _TEMPLATES[difficulty]
    kind = str(rng.choice(list(kinds)))
    source = str(rng.choice(kinds[kind]))
    for letter in "ABC":
        source = source.replace(letter, str(rng.integers(2, 10)))
    program = f"def f(x): return {source}"
    values = [_draw_value(rng, kind) for _ in range(calls)]
    # our own text with small constants: it needs no process of its own
    scope = builtins_of_programs()
    outputs = [repr(call_function(program, (value,), scope)) for value in values]
    inputs = [repr(value) for value in values]
    distinct = len(set(inputs)) == calls and (calls == 1 or len(set(outputs)) > 1)
    if not distinct or max(map(len, outputs)) > VALUE_CHARS:
        return draw_template(rng, difficulty, calls)
    return Example(program, tuple(inputs), tuple(outputs))


def operations(tree: ast.AST) -> int:
    """Count a program's calls, operators, comparisons, branches, loops, comprehensions and subscripts, at any depth."""
    return sum(isinstance(node, _OPERATIONS) for node in ast.walk(tree))


def unused_parameters(tree: ast.Module) -> list[str]:
    """Return the parameters of ``f`` that its body never reads."""
    (function,) = [node for node in tree.body if isinstance(node, ast.FunctionDef) and node.name == "f"][-1:]
    arguments = function.args
    named = [
        *arguments.posonlyargs,
        *arguments.args,
        *arguments.kwonlyargs,
        arguments.vararg,
        arguments.kwarg,
    ]
    read = {
        node.id
        for node in ast.walk(function)
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)
    }
    return [argument.arg for argument in named if argument is not None and argument.arg not in read]


def canonical(tree: ast.Module) -> str:
    """Return the program without comments, docstrings and blank lines; a single statement goes on one line.

    The docstrings are also removed from ``tree``, in place.

    Raises
    ------
    PythonError
        That would change it, or an f-string of several lines, which prompts could not tell from code.
    """
    for function in [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)]:
        if ast.get_docstring(function) is not None and len(function.body) > 1:
            del function.body[0]
    lines = [line for line in ast.unparse(tree).split("\n") if line.strip()]
    program = f"{lines[0]} {lines[1].strip()}" if len(lines) == 2 else "\n".join(lines)
    parts = [part for node in ast.walk(tree) if isinstance(node, ast.JoinedStr) for part in ast.walk(node)]
    several_lines = any(isinstance(part, ast.Constant) and "\n" in str(part.value) for part in parts)
    if several_lines or ast.dump(parse_program(program, PROGRAM_CHARS)) != ast.dump(tree):
        raise PythonError("unparsable", "multi-line strings are not supported")
    return program


def arguments_text(values: tuple[object, ...]) -> str:
    """Format values as the argument list of a call."""
    return ", ".join(map(repr, values))


def _draw_value(rng: np.random.Generator, kind: str) -> object:
    """Draw a small argument of `kind`: an `int` below 30, a `list` of 2 to 5 integers, or else a pseudo-word."""
    if kind == "int":
        return int(rng.integers(1, 30))
    if kind == "list":
        return [int(item) for item in rng.integers(0, 20, size=rng.integers(2, 6))]
    syllables = rng.integers(2, 4)
    return "".join(rng.choice(list(_ONSETS)) + rng.choice(list(_VOWELS)) for _ in range(syllables))
