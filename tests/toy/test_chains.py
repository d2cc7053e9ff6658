"""Long chains are read part by part. The parser is a stand-in: it knows short requests and loses steps of long ones."""

from __future__ import annotations

from collections.abc import Sequence
from typing import cast

import numpy as np
import pytest

from symphony_fl.toy.requests.parsing.chains import chained
from symphony_fl.toy.requests.parsing.parser import Parsed, Parser
from symphony_fl.toy.requests.parsing.programs import ParsedStep
from symphony_fl.toy.requests.words import Word, words_of

MEANT = {
    "mirror it": "reverse",
    "order it": "sort",
    "first letter last": "rotate",
    "mirror it again": "reverse",
}
DROPPED = (ParsedStep(("reverse",), (0,)), ParsedStep(("sort",), ("#0",)))


class Short:
    """Understands a word, a colon and one of the orders above."""

    def parse(self, words: Sequence[Word]) -> Parsed:
        said = " ".join(word.text for word in words[2:])
        steps = (ParsedStep((MEANT[said],), (0,)),) if said in MEANT else ()
        asks = np.full(len(words), float(not steps and said != "thanks"))
        return Parsed(((0.0, steps),), asks)


def skills(text: str) -> list[str]:
    """Of the chain that is read, each step applied to the last one's result."""
    steps = chained(cast(Parser, Short()), text, words_of(text), DROPPED)
    assert [step.arguments for step in steps] == [(0,), *((f"#{n}",) for n in range(len(steps) - 1))]
    return [step.skills[0] for step in steps]


@pytest.mark.parametrize(
    "text",
    [
        "cab -> mirror it -> first letter last -> order it -> rotate",
        "cab\n1. mirror it\n2. first letter last\n3. order it\n4. rotate\nthanks",
        "cab. Mirror it, then first letter last. Then order it, and rotate.",
    ],
)
def test_no_step_of_a_long_chain_is_lost(text: str) -> None:
    assert skills(text) == ["reverse", "rotate", "sort", "rotate"]


@pytest.mark.parametrize(
    "text",
    [
        "cab -> mirror it -> order it",  # short enough for the parser
        "cab -> mirror it -> first letter last -> sing it -> order it",  # a part is not understood
        "cab: mirror it, first letter last, order it, but before that rotate",  # told in another order
    ],
)
def test_other_requests_keep_the_parsers_result(text: str) -> None:
    assert skills(text) == ["reverse", "sort"]
