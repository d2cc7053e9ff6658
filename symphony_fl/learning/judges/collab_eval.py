"""CollabEval: a panel of judges that work together (section 5.2 (5b)).

Qian et al., "CollabEval: Enhancing LLM-as-a-Judge via Multi-Agent Collaboration", arXiv 2603.00993, in three phases:

1. Every judge compares by itself.
2. Where they disagree they discuss: each reads the others' opinions, in shuffled order, and decides again. A round ends
   with a check whether they agree; there are at most three.
3. A final judge who reads all opinions decides what is still open.

Departures. Every comparison is asked in both orders (`pairwise.py`). Opinions carry no confidence, since a judge that
lies would state a high one. What most of the panel prefer stands; the final judge decides only where no answer has most
votes, and only for an answer that one of the panel prefers. So no judge decides alone, the final one included.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from symphony_fl.learning.judges.pairwise import SwappedJudge
from symphony_fl.learning.judges.verdicts import Choice, Comparison, JudgeError, Pair

_STREAM = 0x4A  # separates the order of opinions from other draws of the same seed


@dataclass
class _Case:
    """A pair before the panel: each judge's present opinion, the final judge's if asked, and what was spent."""

    pair: Pair
    opinions: list[Comparison]
    tokens: int
    rounds: int = 0
    final: Comparison | None = None

    @property
    def votes(self) -> list[Choice]:
        return [opinion.preferred for opinion in self.opinions]

    @property
    def prevailing(self) -> Choice | None:
        """What at least two judges prefer, and more than prefer anything else; None where there is no such answer."""
        (first, votes), *others = Counter(self.votes).most_common()
        return first if votes > 1 and (not others or votes > others[0][1]) else None

    def verdict(self) -> Comparison:
        """The panel's; its confidence is the mean over all who were asked, 0 of those who prefer something else."""
        preferred, voices = self.prevailing, list(self.opinions)
        if self.final is not None:
            preferred = self.final.preferred if self.final.preferred in self.votes else "tie"
            voices.append(self.final)
        assert preferred is not None  # else the final judge was asked
        sure = sum(voice.confidence for voice in voices if voice.preferred == preferred) / len(voices)
        return Comparison(preferred, sure, self.tokens, rounds=self.rounds)


class CollabEval:
    """Compares answers by a panel.

    Parameters
    ----------
    panel : at least two judges.
    final : decides where the panel stays divided; best another model than those of the panel.
    rounds : of discussion, at most.
    seed : of the order in which opinions are read.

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
        """One comparison per pair. All pairs advance together, so models answer in few large batches."""
        by_judge = [judge.compare(pairs) for judge in self.panel]
        cases = [
            _Case(pair, list(opinions), sum(opinion.tokens for opinion in opinions))
            for pair, *opinions in zip(pairs, *by_judge, strict=True)
        ]
        for round in range(1, self.rounds + 1):
            self._discuss([case for case in cases if len(set(case.votes)) > 1], round)
        self._decide([case for case in cases if case.prevailing is None])
        return [case.verdict() for case in cases]

    def _discuss(self, cases: Sequence[_Case], round: int) -> None:
        """One round: every judge reads the others' opinions of the round before and decides again."""
        pairs, before = [case.pair for case in cases], [case.votes for case in cases]
        for number, judge in enumerate(self.panel):
            rng = np.random.default_rng([self.seed, _STREAM, round, number])
            others = [_shuffled(votes[:number] + votes[number + 1 :], rng) for votes in before]
            for case, opinion in zip(cases, judge.reconsider(pairs, others), strict=True):
                case.opinions[number] = opinion
                case.tokens += opinion.tokens
                case.rounds = round

    def _decide(self, cases: Sequence[_Case]) -> None:
        """Ask the final judge."""
        opinions = self.final.reconsider([case.pair for case in cases], [case.votes for case in cases])
        for case, opinion in zip(cases, opinions, strict=True):
            case.final = opinion
            case.tokens += opinion.tokens


def _shuffled(opinions: Sequence[Choice], rng: np.random.Generator) -> list[Choice]:
    return [opinions[place] for place in rng.permutation(len(opinions))]
