"""Stop strings: text that ends a completion, found while its tokens are sampled.

A stop string may be part of a token (many tokenizers have one for two line ends, or for a full stop and a line end) or
spread over several. So it is looked for in text, not in token ids. Only a token that holds the last character of a stop
string can complete one; all others are passed over without decoding their row.

Shapes: B rows, T tokens sampled so far.
"""

from __future__ import annotations

from collections.abc import Sequence

import torch

from symphony_fl.learning.model.tokenizer import Tokenizer
from symphony_fl.learning.prompts.markers import decode_texts
from symphony_fl.learning.skills.base import Stop

_PART = "\ufffd"  # the decoding of a token that holds an incomplete character


class StopStrings:
    """Finds the rows of a batch that have just written one of their stop strings."""

    def __init__(self, tokenizer: Tokenizer, stops_B: Sequence[tuple[Stop, ...]]) -> None:
        self._tokenizer = tokenizer
        self._stops_B = stops_B
        self._last = {_get_end_text(stop)[-1] for stops in set(stops_B) for stop in stops} | {_PART}
        self._closing: dict[int, bool] = {}  # token -> whether it may complete a stop string

    def completed(self, ids: torch.Tensor, rows: torch.Tensor) -> torch.Tensor:
        """Return bool [R]: whether the last token in ``ids`` [B, T] completed a stop string in each of ``rows``."""
        tokens = ids[rows, -1].tolist()
        self._classify_tokens(set(tokens) - self._closing.keys())
        ended = torch.zeros(len(tokens), dtype=torch.bool, device=ids.device)
        candidates = [index for index, token in enumerate(tokens) if self._closing[token]]
        if candidates:
            candidate_rows = rows[candidates]
            texts = decode_texts(self._tokenizer, ids[candidate_rows].tolist())
            stopped = [
                is_stopped(text, self._stops_B[row])
                for row, text in zip(candidate_rows.tolist(), texts, strict=True)
            ]
            ended[candidates] = torch.tensor(stopped, device=ids.device)
        return ended

    def _classify_tokens(self, tokens: set[int]) -> None:
        """Cache for each token whether it may complete a stop string.

        Each token is decoded twice in a row, because some decoders drop a space at the beginning of a text.
        """
        pairs = [[token, token] for token in tokens]
        texts = decode_texts(self._tokenizer, pairs) if pairs else []
        self._closing |= {
            token: any(character in text for character in self._last)
            for token, text in zip(tokens, texts, strict=True)
        }


def before_stop(text: str, stop: Sequence[Stop]) -> str:
    """Truncate the text at its first stop string."""
    starts = [_find_stop(text, one) for one in stop]
    return text[: min((start for start in starts if start >= 0), default=len(text))]


def trim_unsettled(text: str, stop: Sequence[Stop]) -> str:
    """Return the part of an unfinished text that later tokens cannot change or turn into a stop string."""
    text = before_stop(text, stop).rstrip(_PART)
    begun = (
        size for end in map(_get_end_text, stop) for size in range(1, len(end)) if text.endswith(end[:size])
    )
    return text[: len(text) - max(begun, default=0)]


def is_stopped(text: str, stop: Sequence[Stop]) -> bool:
    """Return whether the text contains a stop string."""
    return any(_find_stop(text, one) >= 0 for one in stop)


def _find_stop(text: str, stop: Stop) -> int:
    """Return the index of a stop string, or -1. An `After` stop's `end` counts only after its `mark` and some text."""
    if isinstance(stop, str):
        return text.find(stop)
    _, mark, behind = text.partition(stop.mark)
    written = behind.lstrip()
    return text.find(stop.end, len(text) - len(written)) if mark and written else -1


def _get_end_text(stop: Stop) -> str:
    """Return the string that ends the completion: `stop` itself, or the ``end`` of an `After`."""
    return stop if isinstance(stop, str) else stop.end


def completion_texts(
    tokenizer: Tokenizer, ids: Sequence[Sequence[int]], stops: Sequence[tuple[Stop, ...]]
) -> list[str]:
    """Decode completions without special tokens, truncated at their stop strings."""
    texts = decode_texts(tokenizer, ids)
    return [before_stop(text, stop) for text, stop in zip(texts, stops, strict=True)]


def ending(tokenizer: Tokenizer, stop: Sequence[Stop]) -> str:
    """Return the first stop string that the tokenizer can encode.

    If there is none, return "": completions then end only with the end-of-sequence token.
    """
    return next((one for one in map(_get_end_text, stop) if _can_write(tokenizer, one)), "")


def _can_write(tokenizer: Tokenizer, text: str) -> bool:
    """Return whether the text survives encoding and decoding, with special tokens skipped."""
    try:
        ids = tokenizer([text], add_special_tokens=False)["input_ids"]
    except Exception:  # tokenizers raises nothing narrower where a character is unknown to it
        return False
    return text in tokenizer.batch_decode(ids, skip_special_tokens=True)[0]
