"""Answers against an expert's, in two ways, become feedback (section 5.3.2).

Pairwise comparison (as V-STaR's verifier ranks, arXiv 2402.06457) and content-based assessment (a rubric) look at the
same answers. A preference is recorded where the comparison names an answer and the grades do not contradict it: what
only one of the two ways sees is often a habit of the judge. The expert's own answer is one of those compared.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations

from symphony_fl.learning.feedback.contents import Content, Demonstration, Preference, Reward
from symphony_fl.learning.judges.rubric import Criterion, Rubric
from symphony_fl.learning.judges.verdicts import Pair, PairwiseJudge, ScoringJudge

DEFAULT_RUBRIC = Rubric((Criterion("correctness", "It answers the request correctly."),))


def build_known_pairs(ideals: Sequence[Demonstration]) -> tuple[list[Pair], list[str]]:
    """Pair each expert's answer with the answer to another prompt, to screen a judge.

    Returns the pairs, and the position of the right answer in each: "A" or "B" in turn.
    """
    pairs: list[Pair] = []
    truth: list[str] = []
    for index, ideal in enumerate(ideals):
        accepted = {other.completion for other in ideals if other.prompt == ideal.prompt}
        others = (other.completion for other in (*ideals[index:], *ideals[:index]))
        if wrong := next((text for text in others if text not in accepted), None):
            truth.append("AB"[len(pairs) % 2])
            answers = (ideal.completion, wrong) if truth[-1] == "A" else (wrong, ideal.completion)
            pairs.append(Pair(ideal.prompt, *answers))
    return pairs, truth


def evaluate(
    prompt: str, answers: Sequence[str], ideal: str, comparing: PairwiseJudge, grading: ScoringJudge
) -> list[Content]:
    """A reward for every answer, and preferences among them and the expert's.

    Parameters
    ----------
    answers : of agents; equal ones count once.
    ideal : the expert's; "" where there is none.
    """
    distinct = list(dict.fromkeys([*answers, ideal] if ideal else answers))
    grades = {
        text: score.value for text, score in zip(distinct, grading.score(prompt, distinct), strict=True)
    }
    pairs = [Pair(prompt, a, b) for a, b in combinations(distinct, 2)]
    found: list[Content] = [Reward(prompt, text, grades[text]) for text in distinct if text != ideal]
    for pair, said in zip(pairs, comparing.compare(pairs), strict=True):
        if said.preferred == "tie":
            continue
        chosen, rejected = (pair.a, pair.b) if said.preferred == "A" else (pair.b, pair.a)
        if grades[chosen] >= grades[rejected]:
            found.append(Preference(prompt, chosen, rejected))
    return found
