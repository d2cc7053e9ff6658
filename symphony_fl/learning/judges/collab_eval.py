"""CollabEval: a panel of judges that work together (section 5.2 (5b)).

Qian et al., "CollabEval: Enhancing LLM-as-a-Judge via Multi-Agent Collaboration", arXiv 2603.00993, in three phases:

1. Every judge compares the answers independently.
2. If they disagree, each reads the others' opinions in shuffled order and decides again, until they agree or
   for at most three rounds.
3. A final judge reads all opinions and decides the remaining pairs.

Departures. Every comparison is repeated with the answers swapped (`pairwise.py`). Opinions carry no
confidence, because a dishonest judge would overstate it. The panel's plurality wins; the final judge decides
only without one, and only for an answer that a panel member prefers. So no judge decides alone, including the
final one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from symphony_fl.learning.judges.pairwise import SwappedJudge
from symphony_fl.learning.judges.verdicts import Choice, Comparison, JudgeError, Pair

_STREAM = 0x4A  # separates the opinion shuffle from other streams of the same seed


@dataclass
class _Case:
    """The state of one pair: each judge's current opinion, the final judge's if asked, and the tokens used."""

    pair: Pair
    opinions: list[Comparison]
    tokens: int
    rounds: int = 0
    final: Comparison | None = None

    @property
    def votes(self) -> list[Choice]:
        """Each panel judge's currently preferred choice, without the final judge's."""
        return [opinion.preferred for opinion in self.opinions]

    @property
    def prevailing(self) -> Choice | None:
        """The choice with a strict plurality of at least two votes, or None."""
        (first, votes), *others = Counter(self.votes).most_common()
        return first if votes > 1 and (not others or votes > others[0][1]) else None

    def verdict(self) -> Comparison:
        """Return the panel's plurality, or else the final judge's choice if a member shares it, or else a tie.

        The confidence is the mean over all judges asked, with 0 for dissenters.
        """
        preferred = self.prevailing
        consulted = list(self.opinions)
        if self.final is not None:
            preferred = self.final.preferred if self.final.preferred in self.votes else "tie"
            consulted.append(self.final)
        assert preferred is not None  # otherwise the final judge was asked
        confidence = sum(opinion.confidence for opinion in consulted if opinion.preferred == preferred) / len(
            consulted
        )
        return Comparison(preferred, confidence, self.tokens, rounds=self.rounds)


class CollabEval:
    """A pairwise judge made of a panel of judges.

    Parameters
    ----------
    panel : at least two judges.
    final : decides when the panel stays divided; ideally a different model from the panel's.
    rounds : maximum number of discussion rounds.
    seed : seeds the order in which opinions are shown.

    Raises
    ------
    JudgeError
        Fewer than two judges, or a negative number of rounds.
    """

    def __init__(
        self, panel: Sequence[SwappedJudge], final: SwappedJudge, *, rounds: int = 3, seed: int = 0
    ) -> None:
        if len(panel) < 2:
            raise JudgeError(f"a panel needs at least 2 judges, got {len(panel)}")
        if rounds < 0:
            raise JudgeError(f"rounds = {rounds}: must be at least 0")
        self.panel = tuple(panel)
        self.final = final
        self.rounds = rounds
        self.seed = seed

    def compare(self, pairs: Sequence[Pair]) -> list[Comparison]:
        """Return the panel's verdict on each pair, after any discussion rounds and the final judge's tie-break.

        All pairs advance together, so the models answer in a few large batches.
        """
        by_judge = [judge.compare(pairs) for judge in self.panel]
        cases = [
            _Case(pair, list(opinions), sum(opinion.tokens for opinion in opinions))
            for pair, *opinions in zip(pairs, *by_judge, strict=True)
        ]
        for round in range(1, self.rounds + 1):
            self._discuss([case for case in cases if len(set(case.votes)) > 1], round)
        self._ask_final_judge([case for case in cases if case.prevailing is None])
        return [case.verdict() for case in cases]

    def _discuss(self, cases: Sequence[_Case], round: int) -> None:
        """Run one round, in which every judge reads the others' previous opinions and decides again."""
        pairs = [case.pair for case in cases]
        before = [case.votes for case in cases]
        for index, judge in enumerate(self.panel):
            rng = np.random.default_rng([self.seed, _STREAM, round, index])
            others = [_shuffle_opinions(votes[:index] + votes[index + 1 :], rng) for votes in before]
            for case, opinion in zip(cases, judge.reconsider(pairs, others), strict=True):
                case.opinions[index] = opinion
                case.tokens += opinion.tokens
                case.rounds = round

    def _ask_final_judge(self, cases: Sequence[_Case]) -> None:
        """Show the final judge the panel's votes, and record its opinion and token cost in each case."""
        opinions = self.final.reconsider([case.pair for case in cases], [case.votes for case in cases])
        for case, opinion in zip(cases, opinions, strict=True):
            case.final = opinion
            case.tokens += opinion.tokens


def _shuffle_opinions(opinions: Sequence[Choice], rng: np.random.Generator) -> list[Choice]:
    return [opinions[index] for index in rng.permutation(len(opinions)).tolist()]
