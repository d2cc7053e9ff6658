"""Dual evaluation: turn judgements of an agent's and an expert's answers into feedback (section 5.3.2).

A pairwise comparison (as with V-STaR's verifier, arXiv 2402.06457) and a content-based rubric assess the same
answers, including the expert's. A preference is recorded when the comparison has a winner and the grades do
not contradict it, because a difference that only one method sees is often judge bias.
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
    """Return a `Reward` for each distinct answer other than the expert's, and `Preference`s among all answers.

    A pair gives a preference if ``comparing`` picks a winner and ``grading`` does not score that winner lower.

    Parameters
    ----------
    answers : the agents' answers; duplicates count once.
    ideal : the expert's answer, or "" if there is none.
    """
    distinct = list(dict.fromkeys([*answers, ideal] if ideal else answers))
    grades = {
        text: score.value for text, score in zip(distinct, grading.score(prompt, distinct), strict=True)
    }
    pairs = [Pair(prompt, a, b) for a, b in combinations(distinct, 2)]
    contents: list[Content] = [Reward(prompt, text, grades[text]) for text in distinct if text != ideal]
    for pair, comparison in zip(pairs, comparing.compare(pairs), strict=True):
        if comparison.preferred == "tie":
            continue
        chosen, rejected = (pair.a, pair.b) if comparison.preferred == "A" else (pair.b, pair.a)
        if grades[chosen] >= grades[rejected]:
            contents.append(Preference(prompt, chosen, rejected))
    return contents
