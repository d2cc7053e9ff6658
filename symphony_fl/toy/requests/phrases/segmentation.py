"""Where the steps of a text begin and end, what each asks for, and which words are arguments.

A semi-Markov conditional random field (Sarawagi and Cohen, "Semi-Markov conditional random fields for information
extraction", NIPS 2004): every way to cut the text into segments and to label them has a score, a sum of weights of
features, and the best one is found by dynamic programming. Labels are skills, several skills where a phrase may mean
each of them ("max|min"), AGAIN, CHATTER and OTHER. `scripts/reader/train.py` fits the weights to `examples.jsonl`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from functools import cache
from pathlib import Path
from typing import NamedTuple

import numpy as np

from symphony_fl.toy.requests.phrases.features import ARGUMENT, Vocabulary, argument_features, step_features
from symphony_fl.toy.requests.words import Word

WEIGHTS = Path(__file__).with_name("reader.npz")
CHATTER = "chatter"
"""Context, greetings and what tries to give orders to the agents: nothing that a step is made of."""
OTHER = "other"
"""A request for what none of the skills does."""
AGAIN = "again"
"""The last step once more, or for something else."""
LIKELY = {"word": 0.07, "number": 0.5, "sign": 1.0}
"""From this chance on something counts as an argument: most words are none, and missing one costs more."""
POSSIBLE = 0.005
"""From this chance on, where an argument is missing."""
LONGEST = 64  # words of one segment
COST = 1.0  # of a segment: else words that no example has become steps of their own
REFERENCES = frozenset(
    "it its that this them their those these result answer outcome output both thing lot total".split()
)
_EMPTY = frozenset(
    "hey hi so oh ok and also then separately please first second third finally next now take "
    "however though thanks thx thank you cheers pls bye".split()
)
"""Words that ask for nothing."""
_SHOWING = frozenset(
    "show tell give send write print say let hand me us know see i you we want need would like can could what is are "
    "the a new final word words number letters get comes out down back to of in just only for looks look "
    "be will all great nice good help helps appreciate much very too well if do not don't".split()
)
"""Words that ask to be told a result, or are polite."""
_RESULTS = frozenset(("result", "answer", "outcome", "output"))
_JOINTS = frozenset(("and", "then", ",", ";", "."))
_LEADING = frozenset("after once when before but only and then".split())
"""Words that begin a step, and end none."""
_ONCE_MORE = re.compile(
    r"(?:(?:and|then|now|please) )*(?:do|repeat) (?:that|it|this|the same)(?: thing| step)?"
    r"(?: again| once more| one more time| a second time)?"
)
_SUMS = {"add": "add", "sum": "add", "subtract": "subtract", "deduct": "subtract"}
"""Words that begin a step of their own before "the largest digit of 741"."""
_NEW_STEP = re.compile(r"(?:and )?(?:then |(?:also )?tell me )")
_NAMED = re.compile(
    r"(?:(?:and|then|now|also|next|finally) )*"
    r"(?:take|use|using|with|for|from|(?:go |going )?back to|start with|starting (?:with|from)) "
    r"(?:the |that )?(?:original|same|first|initial|starting)(?: word| one| number)?(?: again)?"
    r"|(?:what's|what is|how much is) \d+"
)
"""Says only what the next step is applied to: "then take the original word", "what's 27" before "take away 4"."""


class Segment(NamedTuple):
    """Words `start` to `end`, exclusive, and what they ask for."""

    start: int
    end: int
    label: str


class Segmenter:
    """The trained part of the reader.

    Parameters
    ----------
    vocabulary : what it knows of English words.
    arguments : weights of argument features, float32 [ARGUMENT_SIZE].
    steps : of step features, float32 [SIZE, C]; bias : float32 [C].
    labels : C names.
    """

    def __init__(
        self,
        vocabulary: Vocabulary,
        arguments: np.ndarray,
        steps: np.ndarray,
        bias: np.ndarray,
        labels: Sequence[str],
    ) -> None:
        self.vocabulary = vocabulary
        self._arguments = arguments
        self._steps = steps
        self._bias = bias
        self.labels = tuple(labels)

    def arguments(self, words: Sequence[Word]) -> np.ndarray:
        """How likely each word is what a skill is applied to, [n]; a word in quotation marks is."""
        features = argument_features(words, self.vocabulary)
        scores = [self._arguments[[*one.around, *one.own]].sum() for one in features]
        signs = np.array([word.kind == "sign" or word.text == "and" or "'" in word.text for word in words])
        quoted = np.array([word.quoted for word in words])
        return np.where(signs, 0.0, np.where(quoted, 1.0, 1 / (1 + np.exp(-np.array(scores, np.float64)))))

    def segments(
        self, words: Sequence[Word], arguments: np.ndarray, breaks: Sequence[int] = ()
    ) -> list[Segment]:
        """The best way to cut these words, with a cut at each of the breaks."""
        shown = [
            ARGUMENT if chance > LIKELY[word.kind] else word.text
            for word, chance in zip(words, arguments, strict=True)
        ]
        features = step_features(shown, self.vocabulary)
        own, pairs, gaps, starts, ends = (
            np.stack([self._steps[names].sum(0) for names in feature]) for feature in features
        )
        own, pairs, gaps = (np.vstack([np.zeros_like(one[:1]), one.cumsum(0)]) for one in (own, pairs, gaps))
        best = np.zeros(len(words) + 1)
        found: list[Segment] = []
        cuts = frozenset(breaks)
        cut_at = 0
        for end in range(1, len(words) + 1):
            cut_at = end - 1 if end - 1 in cuts else cut_at
            start = np.arange(max(cut_at, end - LONGEST), end)
            within = (
                own[end]
                - own[start]
                + pairs[end]
                - pairs[start + 1]
                + gaps[end]
                - gaps[np.minimum(start + 2, end)]
            )
            scores = (
                best[start][:, None] - COST + self._bias + starts[start] + ends[end - 1] + within
            )  # [starts, C]
            place, label = np.unravel_index(scores.argmax(), scores.shape)
            best[end] = scores[place, label]
            found.append(Segment(int(start[place]), end, self.labels[label]))
        cut: list[Segment] = []
        end = len(words)
        while end:
            cut.append(found[end - 1])
            end = cut[-1].start
        return cut[::-1]

    def steps(
        self, words: Sequence[Word], arguments: np.ndarray, breaks: Sequence[int] = ()
    ) -> list[Segment]:
        """The segments, without steps that ask for nothing, each with the value and the words that belong to it."""
        cut = [
            part
            for segment in self.segments(words, arguments, breaks)
            for part in self._cut(segment, words, arguments)
        ]
        found: list[Segment] = []
        start = 0
        for _, end, label in cut:
            if end < len(words):
                while end > start + 1 and words[end - 1].text in _LEADING:
                    end -= 1
                end = next(
                    (i for i in range(start + 1, end - 3) if _NAMED.fullmatch(_said(words[i:end]))), end
                )
            said = _said(words[start:end])
            if end < len(words) and _NAMED.fullmatch(said):
                continue
            label = AGAIN if _ONCE_MORE.fullmatch(said) else label
            last = found[-1] if found else None
            if last and (named := _named_result(words, start, end)):
                found[-1] = last = last._replace(end=named)  # "add 3 to" "the answer, and ..."
                start = named
            if _EMPTY.issuperset(said.split()) or said in _RESULTS:
                label = CHATTER
            elif label == CHATTER and last and _lacks(last, words, arguments) and arguments[start] > POSSIBLE:
                found[-1] = last._replace(end=start + 1)  # "sort" "cab; thanks"
                start += 1
            elif last and label != AGAIN and _lists_more(words[start:end], arguments[start:end]):
                found[-1] = last._replace(end=end)  # "sort cab" "and dog"
                start = end
            elif label == CHATTER and found and words[start].text in _JOINTS and _asks_more(words[start:end]):
                label = OTHER
            if start < end and not _goes_on(found, Segment(start, end, label), words, arguments):
                found.append(Segment(start, end, label))
            start = end
        return _with_opening_sum(found, words)

    def _cut(self, segment: Segment, words: Sequence[Word], arguments: np.ndarray) -> list[Segment]:
        """Cuts off what is asked for after the value and no skill does, and sums of more than two numbers."""
        start, end, label = segment
        if label in (CHATTER, OTHER, AGAIN):
            return [segment]
        opening = next((i for i in range(start, end - 1) if words[i].text not in _EMPTY | _JOINTS), start)
        if label in ("max", "min") and (outer := _SUMS.get(words[opening].text)):
            return [Segment(start, opening + 1, outer), Segment(opening + 1, end, label)]
        given = [i for i in range(start, end) if arguments[i] > LIKELY[words[i].kind]]
        given = [i for i in given if words[i].quoted] or given
        numbers = [i for i in given if words[i].kind == "number"]
        several = label in ("add", "subtract") and len(numbers) > 2
        if several:
            first = numbers[1]
        elif given:
            first = given[-1]
        else:
            first = end
        for place in range(first + 1, end - 1):
            if words[place].text not in _JOINTS or _lists_more(words[place:end], arguments[place:end]):
                continue
            rest = self.segments(words[place:end], arguments[place:end])
            labels = {part.label for part in rest}
            new = labels == {CHATTER} or _NEW_STEP.match(_said(words[place:end]))
            if not several and new and _asks_more(words[place:end]):
                return [Segment(start, place, label), Segment(place, end, OTHER)]
            if several or labels == {OTHER}:
                before = self.segments(words[start:place], arguments[start:place]) if several else []
                label = before[0].label if len(before) == 1 else label
                rest = [Segment(place + part.start, place + part.end, part.label) for part in rest]
                return [Segment(start, place, label), *rest]
        return [segment]


def _with_opening_sum(found: list[Segment], words: Sequence[Word]) -> list[Segment]:
    """The sum of "add the largest digit of 741 to the smallest of 352", where no later words ask for it."""
    sums = {segment.label for segment in found} & {"add", "subtract"}
    return [
        segment._replace(label=_SUMS[words[segment.end - 1].text])
        if segment.label == CHATTER and not sums and words[segment.end - 1].text in _SUMS
        else segment
        for segment in found
    ]


def _named_result(words: Sequence[Word], start: int, end: int) -> int:
    """Where the result ends that words before `start` are applied to; 0 if none is named there."""
    place = start + (words[start].text == "the")
    named = place < end - 1 and words[place].text in REFERENCES and words[place + 1].text != "of"
    return place + 1 if named and words[start - 1].text in ("to", "from") else 0


def _goes_on(
    found: Sequence[Segment], segment: Segment, words: Sequence[Word], arguments: np.ndarray
) -> bool:
    """Whether this is the end of the step before the last: "rotate" "the reverse of cab" "one place to the left"."""
    outer = found[-2] if len(found) > 1 and found[-1].label not in (CHATTER, OTHER, AGAIN) else None
    return (
        outer is not None
        and outer.label == segment.label
        and words[segment.start].text not in _JOINTS | _EMPTY
        and _lacks(outer, words, arguments)
        and _lacks(segment, words, arguments)
    )


def names_only(words: Sequence[Word]) -> Word | None:
    """The only word that is neither a sign nor there for politeness."""
    said = [word for word in words if word.kind != "sign" and word.text not in _EMPTY]
    return said[0] if len(said) == 1 else None


def _said(words: Sequence[Word]) -> str:
    """The words without signs."""
    return " ".join(word.text for word in words if word.kind != "sign")


def _asks_more(words: Sequence[Word]) -> bool:
    """Whether something is to be done with a result beside showing it: "and explain it"."""
    said = set(_said(words).split())
    return bool(said & {*REFERENCES, "word"}) and not said <= REFERENCES | _EMPTY | _SHOWING


def _lists_more(words: Sequence[Word], arguments: np.ndarray) -> bool:
    """Whether these are only more words that a step is applied to."""
    named = [i for i, word in enumerate(words) if word.kind != "sign" and word.text != "and"]
    if any(words[i].kind == "number" for i in named):
        return False
    least = LIKELY["word"] if len(named) > 1 else 2 * POSSIBLE
    return words[0].text in ("and", ",", "&") and bool(named) and all(arguments[named] > least)


def _lacks(segment: Segment, words: Sequence[Word], arguments: np.ndarray) -> bool:
    """Whether a step names nothing that it is applied to."""
    places = range(segment.start, segment.end)
    given = any(arguments[i] > LIKELY[words[i].kind] for i in places)
    return segment.label not in (CHATTER, OTHER) and not given and not refers_to_result(words, places)


def refers_to_result(words: Sequence[Word], places: Iterable[int]) -> bool:
    """Whether these words name a result; "the result of sorting cab" names none that is there already."""
    return any(
        words[i].text in REFERENCES and not (i + 1 < len(words) and words[i + 1].text == "of") for i in places
    )


@cache
def shipped_segmenter() -> Segmenter:
    """With the weights that ship."""
    with np.load(WEIGHTS, allow_pickle=False) as stored:
        arguments, steps = (
            stored[name].astype(np.float32) * stored[f"{name}_scale"] for name in ("arguments", "steps")
        )
        vocabulary = Vocabulary(stored["english"], stored["known"])
        labels = [str(label) for label in stored["labels"]]
        return Segmenter(vocabulary, arguments, steps, stored["bias"], labels)
