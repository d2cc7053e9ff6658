"""Higher precedence is served first, and no request starves."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from examples import examples
from symphony_fl.society.offers.line import PASSED, Line


def test_precedence_decides_then_age() -> None:
    line: Line[str] = Line()
    for name, precedence in (("a", 0.0), ("b", 2.0), ("c", 1.0), ("d", 2.0)):
        line.add(name, precedence)
    assert [line.take() for _ in range(4)] == ["b", "d", "c", "a"]


@given(
    st.lists(st.floats(0, 1e9), min_size=1, max_size=30), st.lists(st.floats(0, 1e9), max_size=300), st.data()
)
@examples(200)
def test_a_request_waits_for_a_bounded_number_of_others(
    first: list[float], later: list[float], data: st.DataObject
) -> None:
    """However many come after it with however much precedence."""
    line: Line[int] = Line()
    for number, precedence in enumerate(first):
        line.add(number, precedence)
    mine, taken = len(first) - 1, 0
    coming = iter(later)
    while True:
        for _ in range(data.draw(st.integers(0, 3))):
            precedence = next(coming, None)
            if precedence is not None:
                line.add(-1, precedence)
        taken += 1
        if line.take() == mine:
            break
    assert taken <= len(first) * (PASSED + 1)
