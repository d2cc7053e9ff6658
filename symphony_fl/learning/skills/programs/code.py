"""Reasoning about small pure functions, the three modes of Absolute Zero (Zhao et al., arXiv 2505.03335, Section 3.2).

    skill            asked                                        answered by       judged by
    code_deduction   program, input                               the output        comparing literals
    code_abduction   program, output                              an input          running the program on it
    code_induction   half of the (input, output) pairs            a program         running it on all pairs

    def f(x): return 3 * x + 1          def f(x): return 3 * x + 1         f(1) = 4
    f(4) =                              f(?) = 13                          f(2) = 7
                                        ? =                                Program:

Any input and any program that give the right values are right. All pairs of an induction task, the hidden ones too,
stand behind the program in ``Task.answer``, as comments: ``# f(5) == 16``.

A proposal is a program and, behind `#`, calls: ``def f(x): return 3 * x + 1  # f(4)`` (six calls for induction). It
must be within the difficulty's number of operations, read all its parameters, and give the same plain results in two
processes with different hash seeds. Departures from Absolute Zero: no message with an induction task; programs may use
the subset of Python in executors/python_syntax.py; results of an induction task that are all equal are rejected.
"""

from __future__ import annotations

import ast
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import numpy as np

from symphony_fl.learning.executors.allowance import Allowance
from symphony_fl.learning.executors.python import Call, PythonLimits, run_calls, run_twice
from symphony_fl.learning.executors.python_syntax import PythonError, parse_program, read_literals, same_value
from symphony_fl.learning.skills.base import (
    After,
    ProposalError,
    ProposalReason,
    SkillError,
    Stop,
    Task,
    draw_difficulty,
)
from symphony_fl.learning.skills.programs.functions import (
    OPERATIONS,
    PROGRAM_CHARS,
    SHOTS,
    VALUE_CHARS,
    Draw,
    Example,
    arguments_text,
    canonical,
    draw_template,
    operations,
    unused_parameters,
)
from symphony_fl.learning.skills.text import BLANK, answer_block, answer_line, question_of

_SHOWN = 3  # of the pairs of an induction task; as many are hidden
_PROPOSAL_CHARS = PROGRAM_CHARS + 6 * (VALUE_CHARS + 10)
_PROPOSAL_LIMITS = PythonLimits(
    seconds=1.0, batch_seconds=2.0
)  # half of what a judged program gets, so that none is near the limit
_REASONS: dict[str, ProposalReason] = {
    "too_long": "too_long",
    "unparsable": "unparsable",
    "forbidden": "refused",
}


@dataclass(frozen=True)
class CodeSkill:
    """A skill for one of the three modes of reasoning about a program.

    ``write`` turns an example into (question, answer), and ``read`` recovers the program and its inputs from them.
    ``judge(question, answer, completion)`` returns whether a completion is correct.
    """

    name: str
    write: Callable[[Example], tuple[str, str]]
    read: Callable[[str, str], tuple[str, tuple[str, ...]]]
    judge: Callable[[str, str, str], bool]
    instruction: str
    examples: str
    calls: int
    max_new_tokens: int
    stop: tuple[Stop, ...]
    draw: Draw = draw_template
    difficulties: range = range(1, 4)

    proposal_stop = ("\nTask:",)
    proposal_tokens = 160

    @property
    def computes_answer(self) -> bool:
        """True: the executor runs the proposed program, and its outputs determine the answer."""
        return True

    def generate(self, rng: np.random.Generator, difficulty: int | None = None) -> Task:
        level = draw_difficulty(rng, self.difficulties, difficulty, self.name)
        return self.task(self.draw(rng, level, self.calls), level)

    def task(self, example: Example, difficulty: int, origin: str = "generated") -> Task:
        """Build the task of a program with its inputs and outputs, posed in this skill's mode after its examples."""
        question, answer = self.write(example)
        return Task(self.name, self.examples + question, answer, difficulty, origin)

    def verify(self, task: Task, completion: str) -> float:
        """Return 1 if the completion's output, input or program is right, else 0.

        Inputs and programs are run in the sandbox, which can take seconds for a malicious one.

        Raises
        ------
        SandboxError
            Nothing can be run safely on this machine.
        """
        return float(self.judge(question_of(task.prompt), task.answer, completion))

    def chat(self, task: Task) -> list[dict[str, str]]:
        """Return one user message: the instruction and the task's question, without the few-shot examples."""
        return [{"role": "user", "content": f"{self.instruction}{BLANK}{question_of(task.prompt)}"}]

    def propose_prompt(self, examples: Sequence[Task], difficulty: int) -> str:
        """Return a prompt that lists built-in programs and ``examples`` with their calls, and asks for one more."""
        level = OPERATIONS[self._level(difficulty)]
        shown = [(program, inputs[: self.calls]) for program, inputs in SHOTS[difficulty]]
        lines = [
            f"Write a new Python function f with {level[0]} to {level[-1]} operations and, after #, "
            f"{self.calls} different call{'s' if self.calls > 1 else ''} of it."
        ]
        for task in examples:
            if task.skill != self.name:
                raise SkillError(f"skill {self.name!r}: the example belongs to skill {task.skill!r}")
            shown.append(self.read(question_of(task.prompt), task.answer))
        for program, inputs in shown:
            lines.append(f"Task: {program}  # {', '.join(f'f({text})' for text in inputs)}")
        return "\n".join([*lines, "Task:"])

    def parse_proposal(self, text: str, difficulty: int) -> Task:
        """Parse a proposed program and its calls into a task, running it in the sandbox with a new time allowance.

        Raises ProposalError if it is invalid; see `parse_within`.
        """
        return self.parse_within(text, difficulty, Allowance(2 * _PROPOSAL_LIMITS.batch_seconds))

    def parse_within(self, text: str, difficulty: int, allowance: Allowance) -> Task:
        """Parse `program  # f(...), ...` into a task, computing its outputs in the sandbox within the allowance.

        Raises ProposalError if it is malformed, forbidden, of another difficulty, trivial, failing or nondeterministic.
        """
        level = self._level(difficulty)
        block = answer_block(text).removeprefix("Task:").strip()
        if len(block) > _PROPOSAL_CHARS:
            raise ProposalError("too_long", f"{len(block)} characters exceed the limit of {_PROPOSAL_CHARS}")
        source, mark, rest = block.rpartition("# f(")
        if not mark:
            raise ProposalError("unparsable", "the calls are missing; expected '# f('")
        try:
            tree = parse_program(source.strip(), PROGRAM_CHARS)
            count = operations(tree)
            unused = unused_parameters(tree)
            program = canonical(tree)
            arguments = [
                read_literals(call, VALUE_CHARS) for call in _parse_calls(f"f({rest}".partition("\n")[0])
            ]
        except PythonError as error:
            raise ProposalError(_REASONS[error.reason], str(error)) from None
        if count not in OPERATIONS[level]:
            raise ProposalError("out_of_bounds", f"{count} operations at difficulty {level}")
        inputs = tuple(map(arguments_text, arguments))
        if len(inputs) != self.calls or len(set(inputs)) != self.calls:
            raise ProposalError(
                "out_of_bounds", f"{len(set(inputs))} different calls, {self.calls} are needed"
            )
        if unused:
            raise ProposalError("trivial", f"f does not read {', '.join(unused)}")
        outputs = _compute_outputs([Call(program, values) for values in arguments], allowance)
        return self.task(Example(program, inputs, outputs), level, "proposed")

    def _level(self, difficulty: int) -> int:
        """Return the difficulty unchanged. Raises SkillError if it is out of range."""
        if difficulty not in self.difficulties:
            first = self.difficulties[0]
            last = self.difficulties[-1]
            raise SkillError(f"skill {self.name!r}: difficulty {difficulty} is outside {first}..{last}")
        return difficulty


def _compute_outputs(calls: Sequence[Call], allowance: Allowance) -> tuple[str, ...]:
    """Run the calls and return their results as literals.

    Raises
    ------
    ProposalError
        A call fails, or the results are too long, differ between two runs or are all equal.
    """
    outcomes = run_twice(calls, _PROPOSAL_LIMITS, allowance, all_or_none=True)
    for outcome in outcomes:
        if outcome.error == "non_deterministic":
            raise ProposalError("non_deterministic", "the program is not deterministic")
        if outcome.error:
            raise ProposalError("executor", outcome.error)
    texts = tuple(repr(outcome.value) for outcome in outcomes)
    if max(map(len, texts)) > VALUE_CHARS:
        raise ProposalError(
            "too_long", f"a result has {max(map(len, texts))} characters; the limit is {VALUE_CHARS}"
        )
    if len(texts) > 1 and len(set(texts)) == 1:
        raise ProposalError("trivial", "all results are equal")
    return texts


def _parse_calls(text: str) -> list[str]:
    """Return the argument lists in ``f(1), f(2, 'a')``.

    Raises
    ------
    PythonError
        The text is not a list of calls.
    """
    try:
        node = ast.parse(text.strip().rstrip(".,;"), mode="eval").body
    except SyntaxError, ValueError, RecursionError, MemoryError:
        raise PythonError("unparsable", f"{text[:80]!r} is not a list of calls to f") from None
    calls = node.elts if isinstance(node, ast.Tuple) else [node]
    argument_lists = []
    for call in calls:
        if not isinstance(call, ast.Call) or ast.unparse(call.func) != "f" or call.keywords:
            raise PythonError("unparsable", f"{text[:80]!r} is not a list of calls to f")
        argument_lists.append(", ".join(map(ast.unparse, call.args)))
    return argument_lists


def _passes_cases(program: str, pairs: Sequence[tuple[str, str]]) -> bool:
    """Return whether an untrusted program produces the trusted output for every (arguments, output) pair."""
    try:
        calls = [Call(program, read_literals(arguments, VALUE_CHARS)) for arguments, _ in pairs]
    except PythonError:
        return False
    outcomes = run_calls(calls, all_or_none=True)
    wanted = [ast.literal_eval(output) for _, output in pairs]
    return all(not o.error and same_value(o.value, value) for o, value in zip(outcomes, wanted, strict=True))


def _write_deduction(example: Example) -> tuple[str, str]:
    """Return the question that shows a program and a call, and the call's output as its answer."""
    return f"{example.program}\nf({example.inputs[0]}) =", example.outputs[0]


def _read_deduction(question: str, answer: str) -> tuple[str, tuple[str, ...]]:
    """Recover the program and its one argument list from a question of `_write_deduction`."""
    program, _, call = question.rpartition("\n")
    return program, (call.removeprefix("f(").removesuffix(") ="),)


def _judge_deduction(question: str, answer: str, completion: str) -> bool:
    """Return whether the completion's first line is a literal equal to the expected output."""
    try:
        values = read_literals(answer_line(completion), VALUE_CHARS)
    except PythonError:
        return False
    return same_value(values, (ast.literal_eval(answer),))


def _write_abduction(example: Example) -> tuple[str, str]:
    """Return the question that shows a program and an output, and the input that gave it as its answer."""
    return f"{example.program}\nf(?) = {example.outputs[0]}\n? =", example.inputs[0]


def _read_abduction(question: str, answer: str) -> tuple[str, tuple[str, ...]]:
    """Recover the program and its one argument list from the result of `_write_abduction`."""
    return question.rpartition("\nf(?) = ")[0], (answer,)


def _judge_abduction(question: str, answer: str, completion: str) -> bool:
    """Return whether the completion is the stored input, or another that gives the output in the sandbox."""
    program, _, rest = question.rpartition("\nf(?) = ")
    arguments = answer_line(completion)
    if arguments.startswith("f(") and arguments.endswith(")"):
        arguments = arguments[2:-1]
    return arguments == answer or _passes_cases(program, [(arguments, rest.removesuffix("\n? ="))])


def _write_induction(example: Example) -> tuple[str, str]:
    """Return a question with the first `_SHOWN` input-output pairs, and an answer with the program and all pairs."""
    pairs = list(zip(example.inputs, example.outputs, strict=True))
    shown = [f"f({arguments}) = {output}" for arguments, output in pairs[:_SHOWN]]
    checks = [f"# f({arguments}) == {output}" for arguments, output in pairs]
    return "\n".join([*shown, "Program:"]), "\n".join([example.program, *checks])


def _parse_pairs(answer: str) -> list[tuple[str, str]]:
    """Parse the (arguments, output) pairs that follow the program."""
    lines = [line.removeprefix("# ") for line in answer.split("\n") if line.startswith("# f(")]
    nodes = [ast.parse(line, mode="eval").body for line in lines]
    return [
        (_parse_calls(ast.unparse(node.left))[0], ast.unparse(node.comparators[0]))
        for node in nodes
        if isinstance(node, ast.Compare)
    ]


def _read_induction(question: str, answer: str) -> tuple[str, tuple[str, ...]]:
    """Recover the program and all argument lists from an answer of `_write_induction`."""
    return answer.partition("\n# f(")[0], tuple(arguments for arguments, _ in _parse_pairs(answer))


def _judge_induction(question: str, answer: str, completion: str) -> bool:
    """Return whether the completion's program reproduces all pairs, hidden ones included, in the sandbox."""
    return _passes_cases(answer_block(completion), _parse_pairs(answer))


CODE: tuple[CodeSkill, ...] = (
    CodeSkill(
        "code_deduction",
        _write_deduction,
        _read_deduction,
        _judge_deduction,
        "What does the last call return? Answer with one Python literal and nothing else.",
        "def f(x): return 2 * x + 3\nf(5) = 13\n\ndef f(x): return x[::-1] + 'z'\nf('abc') = 'cbaz'\n\n"
        "def f(x): return [y + 1 for y in x]\nf([4, 0]) = [5, 1]\n\n",
        calls=1,
        max_new_tokens=64,
        stop=(After("```", "```"), "\n\ndef "),
    ),
    CodeSkill(
        "code_abduction",
        _write_abduction,
        _read_abduction,
        _judge_abduction,
        "Which argument, put in place of ?, gives this result? Answer with Python literals and nothing else.",
        "def f(x): return 2 * x + 3\nf(?) = 13\n? = 5\n\ndef f(x): return x[::-1] + 'z'\nf(?) = 'cbaz'\n? = 'abc'\n\n"
        "def f(x): return [y + 1 for y in x]\nf(?) = [5, 1]\n? = [4, 0]\n\n",
        calls=1,
        max_new_tokens=64,
        stop=(After("```", "```"), "\n\ndef "),
    ),
    CodeSkill(
        "code_induction",
        _write_induction,
        _read_induction,
        _judge_induction,
        "Write a Python function f that gives these results and continues them. Answer with the code and nothing else.",
        "f(5) = 13\nf(1) = 5\nf(2) = 7\nProgram: def f(x): return 2 * x + 3\n\n"
        "f('abc') = 'cbaz'\nf('k') = 'kz'\nf('to') = 'otz'\nProgram: def f(x): return x[::-1] + 'z'\n\n",
        calls=2 * _SHOWN,
        max_new_tokens=160,
        stop=(After("```", "```"), "\n\nf("),  # PROGRAM_CHARS are some 130 tokens
    ),
)
