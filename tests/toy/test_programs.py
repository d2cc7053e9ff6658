"""Whatever the parser's weights say, only steps that a skill could take come out."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from examples import examples
from symphony_fl.toy.requests.parsing.programs import (
    MOST_STEPS,
    SKILLS,
    SUMS,
    SYMBOLS,
    ParsedStep,
    Program,
    symbols_of,
)


@examples(60)
@given(words=st.integers(1, 6), choices=st.data())
def test_every_choice_of_symbols_is_a_program_and_can_be_written_again(
    words: int, choices: st.DataObject
) -> None:
    program, written = Program(words), []
    while not program.ended:
        written.append(choices.draw(st.sampled_from(program.allowed())))
        program.add(written[-1])
    assert len(program.steps) <= MOST_STEPS
    for number, step in enumerate(program.steps):
        assert set(step.skills) <= set(SKILLS) and len(set(step.skills)) == len(step.skills)
        assert len(step.arguments) == (2 if set(step.skills) & set(SUMS) else 1)
        for argument in step.arguments:
            if isinstance(argument, str):
                assert 0 <= int(argument[1:]) < number
            else:
                assert argument is None or 0 <= argument < words
    assert symbols_of(program.steps) == written


def test_a_program_reads_as_its_steps() -> None:
    steps = [
        ParsedStep(("min",), (2,)),
        ParsedStep(("subtract",), (0, "#0")),
        ParsedStep(("next", "rotate"), (5,)),
        ParsedStep((), (None,)),
    ]
    written = [
        SYMBOLS[one] if one < len(SYMBOLS) else f"word {one - len(SYMBOLS)}" for one in symbols_of(steps)
    ]
    said = "min, word 2, subtract, word 0, -1, next, or, rotate, word 5, unclear, missing, end"
    assert ", ".join(written) == said


def test_no_skill_is_applied_to_the_same_word_twice() -> None:
    program = Program(2)
    word, reverse = len(SYMBOLS), SYMBOLS.index("reverse")
    for symbol in (reverse, word, reverse):
        program.add(symbol)
    allowed = program.allowed()
    assert word not in allowed and word + 1 in allowed and SYMBOLS.index("-1") in allowed


def test_no_skill_is_applied_to_a_sign() -> None:
    program = Program(2, signs=frozenset((0,)))
    program.add(SYMBOLS.index("reverse"))
    assert len(SYMBOLS) not in program.allowed() and len(SYMBOLS) + 1 in program.allowed()
