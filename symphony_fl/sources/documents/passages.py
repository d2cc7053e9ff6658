"""Sentence-aware chunking, and detection of passages that share text."""

from __future__ import annotations

import re
import textwrap
import unicodedata
from collections.abc import Iterable, Iterator

MAX_PASSAGE = 2000
"""Longest passage, in characters. A longer sentence is cut between words."""
MIN_WORDS = 5
"""Shortest sentence that is asked about, or that counts as shared text."""
OVERLAP_WORDS = 13

_WORD = re.compile(r"[\u3040-\u9fff]|[^\s\u3040-\u9fff]+")


def count_words(text: str) -> int:
    """Count words. Each Chinese or Japanese character counts as one."""
    return len(_WORD.findall(text))


def split_sentences(paragraph: str) -> list[str]:
    """Return a paragraph's sentences, each of at most `MAX_PASSAGE` characters."""
    from sentencex import segment

    sentences: list[str] = []
    for text in filter(None, map(str.strip, segment("en", paragraph))):
        sentences += (
            [text] if len(text) <= MAX_PASSAGE else textwrap.wrap(text, MAX_PASSAGE, break_on_hyphens=False)
        )
    return sentences


def split_passages(paragraphs: Iterable[str], words: int) -> Iterator[list[str]]:
    """Yield runs of one paragraph's sentences with up to `words` words. A longer sentence stands alone."""
    for paragraph in paragraphs:
        passage: list[str] = []
        for sentence in split_sentences(paragraph):
            joined = " ".join([*passage, sentence])
            if passage and (len(joined) > MAX_PASSAGE or count_words(joined) > words):
                yield passage
                passage = []
            passage.append(sentence)
        if passage:
            yield passage


class OverlapIndex:
    """A set of texts to compare passages with, ignoring case, spacing and punctuation."""

    def __init__(self, texts: Iterable[str]) -> None:
        self._fragments = {fragment for text in set(texts) for fragment in _hash_fragments(text)}

    def overlaps(self, passage: str) -> bool:
        """Return whether a passage shares a sentence or `OVERLAP_WORDS` consecutive words with any text."""
        return not self._fragments.isdisjoint(_hash_fragments(passage))


def _hash_fragments(text: str) -> Iterator[int]:
    """Yield hashes of the whole text, each sentence of at least `MIN_WORDS` words, and each `OVERLAP_WORDS`-gram."""
    words = _fold_words(text)
    yield hash(words)
    for sentence in split_sentences(" ".join(text.split())):
        if count_words(sentence) >= MIN_WORDS:
            yield hash(_fold_words(sentence))
    for start in range(len(words) - OVERLAP_WORDS + 1):
        yield hash(words[start : start + OVERLAP_WORDS])


def _fold_words(text: str) -> tuple[str, ...]:
    """Return a text's words without punctuation, NFKC-normalized and case-folded."""
    return tuple(re.findall(r"\w+", unicodedata.normalize("NFKC", text).casefold()))
