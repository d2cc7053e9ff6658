"""A request becomes a graph of subtasks.

What is asked for is put into the order in which it can be done: what follows "after" or "once" comes first, and so does
what another step is applied to ("reverse the sorted letters of dbca"). A step without a value of its own uses the
answer of the step before, or what was told before if it says so ("the original word").
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

from symphony_fl.requests.interpretation import Clause, not_offered
from symphony_fl.requests.skill_cards import Takes
from symphony_fl.requests.task_graph import Part
from symphony_fl.toy.requests.phrases.reading import Operation, Reader, Reading
from symphony_fl.toy.requests.subtraction import check_subtractions

_DONE = (
    r"(?:that|this|which|(?:you are |you're |it is |it's |that's |that is )?(?:done|finished)"
    r"|doing (?:so|that|this))"
)
_FIRST = re.compile(
    r"^ (?:(?:but|only|just|though|please|not|before|of|course|[.] (?:only|but)"
    r"|(?:only |just |but )*do (?:that|this|it)) )*"
    rf"(?:after|once|when|following|having|as soon as) (?!{_DONE} )"
)
"""What is told second and done first: "reverse it, but only after sorting it"."""
_BEFOREHAND = re.compile(
    r" (?:before|prior to) (?:that|this|it|doing (?:so|that|it|this)|you (?:do|start|begin)) | beforehand "
    r"| but (?:\w+ ){0,2}first | (?:it|that|them|this) first "
    r"|^ (?:[.!?] |but |oh |and )*first (?!letter |char|word |with |to )"
    r"|(?<!the) first (?:please |though |of all )?(?:[.!?] )?$"
)
_BEFORE = re.compile(rf"^ (?:\S+ )?before (?!{_DONE} |it |you (?:do|start|begin) )")
_ONE_OF_TWO = re.compile(
    r" the (?:(?:first|1st|(second|2nd|other)) (?:(?:one|word|name|string|of them) |(?:[.!?] )?$)|former |(latter) )"
)
"""One of two words that were told: "sort the second one"."""
_SEQUENCE = frozenset(", ; : . ! ? > + -> => \u2192 & then after next finally afterwards".split())
_LIST_SIGNS = frozenset(".):")
_SENTENCE_ENDS = frozenset(".!?")


class Decomposer:
    """Understands requests by phrases. See `interpretation.Interpreter`."""

    name = "phrases"

    def __init__(self, reader: Reader) -> None:
        self.reader = reader

    def values(self, takes: Takes, text: str) -> tuple[str, ...]:
        return self.reader.values(takes, text)

    def clauses(self, text: str) -> list[Clause]:
        reading = self.reader.read(text)
        if reading.refused or not reading.operations:
            raise not_offered(reading.refused or text)
        clauses: list[Clause] = []
        undone = list(reading.undone)
        unused: list[int] = []  # clauses whose answers nothing is made of yet
        for operation in _with_first_value(_in_order(reading), reading):
            said = reading.said(operation.start, operation.end)
            sums = operation.cards[0].takes == "numbers" and not operation.values
            if sums and clauses and clauses[-1].cards[0].takes == "word":
                undone.append(said)  # no sum is made of words
                continue
            for values in _inputs(operation, clauses, unused):
                unused = [*(number for number in unused if number not in values), len(clauses)]
                clauses.append(Clause(said, operation.cards, values))
                if operation.twice:
                    clauses.append(Clause(said, operation.cards, (unused[-1],)))
                    unused[-1] += 1
        check_subtractions(text, clauses)
        return [*clauses, *(Clause(said, ()) for said in undone)]


def _inputs(operation: Operation, clauses: Sequence[Clause], unused: list[int]) -> list[tuple[Part, ...]]:
    """What the operation is applied to, once for each time that it is done."""
    takes = operation.cards[0].takes
    values = operation.values
    if takes == "text":
        return [values]
    if takes == "numbers":
        missing = 2 - len(values)
        used = unused[-missing:] if missing > 0 else []
        if used and clauses[used[-1]].text.lower().startswith("from "):
            used.reverse()  # "subtract the smallest digit of 352 from the largest of 741"
        return [(*values, *used) if operation.from_value else (*used, *values)]
    if values:
        return [(value,) for value in values]
    if clauses and takes == "digits" == clauses[-1].cards[0].takes:
        return [clauses[-1].values]  # "the largest digit of 741 and the smallest one"
    if clauses and operation.original:
        first = clauses[-1]
        while first.values and isinstance(first.values[0], int):
            first = clauses[first.values[0]]
        return [first.values]
    if operation.both and len(unused) > 1:
        return [(number,) for number in unused]
    return [tuple(unused[-1:])]


def _needs(operation: Operation) -> int:
    return 2 if operation.cards[0].takes == "numbers" else 1


def _in_order(reading: Reading) -> list[Operation]:
    """The operations in the order in which they can be done."""
    operations = _with_inner_sums(_with_told_numbers(reading), reading)
    order = operations[:1]
    waiting = order[0]
    missing = _missing(order[0])
    for before, operation in pairwise(operations):
        said = _joined(reading, before.end, operation.end)
        started = before is operations[0] or reading.words[before.start - 1].text in _SENTENCE_ENDS
        if (
            _FIRST.search(said)
            or _BEFOREHAND.search(said)
            or (started and _BEFORE.search(_joined(reading, before.start, before.end)))
        ):
            order.insert(order.index(before), operation)
            continue
        numbered = (
            reading.words[operation.start].kind == "number" and reading.words[operation.start + 1 :][:1]
        )
        between = reading.words[before.end - 1 : operation.start + 3]
        apart = any(word.text in _SEQUENCE for word in between[:2])
        apart = apart or any(word.text in _LIST_SIGNS for word in numbered or ())
        apart = apart or (_needs(waiting) == 1 and any(word.text == "and" for word in between))
        if missing > 0 and not apart:
            order.insert(order.index(waiting), operation)
            missing -= 1
            continue
        order.append(operation)
        waiting = operation
        missing = _missing(operation)
    return order


def _missing(operation: Operation) -> int:
    """How many results of later operations it may wait for."""
    return _needs(operation) - len(operation.values) - operation.refers


def _with_told_numbers(reading: Reading) -> list[Operation]:
    """The first number may be told in a clause of its own: "I have 24 apples, buy 3 more"."""
    operations = list(reading.operations)
    first = operations[0]
    second = operations[min(1, len(operations) - 1)]
    if (
        first is not second
        and _needs(first) == _needs(second) == 2
        and len(first.values) == len(second.values) == 1
        and not first.refers
        and not reading.told["numbers"]
    ):
        operations[:2] = [replace(second, start=first.start, values=first.values + second.values)]
    return operations


def _with_inner_sums(operations: list[Operation], reading: Reading) -> list[Operation]:
    """The largest digit of 36 + 3 is that of their sum."""
    for place, (outer, inner) in enumerate(pairwise(operations)):
        last = reading.words[outer.end - 1]
        sign = reading.words[inner.start].text
        if (
            outer.cards[0].takes == "digits"
            and outer.values == (last.whole,)
            and _needs(inner) == 2
            and len(inner.values) == 1
            and sign in ("+", "-", "plus", "minus")
        ):
            whole = replace(inner, values=(*outer.values, *inner.values))
            operations[place : place + 2] = [whole, replace(outer, values=(), refers=True)]
    return operations


def _with_one_of_two(operation: Operation, reading: Reading) -> Operation:
    """Applied to cab in "I have two words, cab and dog. Reverse the first one"."""
    told = reading.told["word"]
    named = _ONE_OF_TWO.search(_joined(reading, operation.start, operation.end))
    if len(told) != 2 or not named or operation.values or operation.cards[0].takes != "word":
        return operation
    return replace(operation, values=(told[bool(named[1] or named[2])],))


def _with_first_value(operations: list[Operation], reading: Reading) -> list[Operation]:
    """What the first step is applied to, where it stands elsewhere: "take dbca", or in a later step."""
    operations = [_with_one_of_two(operation, reading) for operation in operations]
    first, *later = operations
    takes = first.cards[0].takes
    missing = _needs(first) - len(first.values)
    if takes == "text" or missing <= 0:
        return operations
    if told := reading.told[takes]:
        values = told[:missing] if takes == "numbers" else told
        return [replace(first, values=(*values, *first.values)), *later]
    for place, other in enumerate(later):
        if other.values and not first.values and other.cards[0].takes == takes != "numbers":
            later[place] = replace(other, values=())
            return [replace(first, values=other.values), *later]
    if reading.undone and reading.text.index(reading.undone[0]) < reading.words[first.start].start:
        raise not_offered(reading.undone[0])  # "translate dog and reverse it": the rest needs it
    return operations


def _joined(reading: Reading, start: int, end: int) -> str:
    """These words with a space at both ends; of signs only those that end sentences."""
    words = [
        word.text
        for word in reading.words[max(0, start) : end]
        if word.kind != "sign" or word.text in _SENTENCE_ENDS
    ]
    return f" {' '.join(words)} "
