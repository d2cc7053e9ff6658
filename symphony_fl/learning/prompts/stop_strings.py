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

_PART = "\ufffd"  # what a token decodes to that holds part of a character


class StopStrings:
    """Finds the rows of a batch that have just written one of their stop strings."""

    def __init__(self, tokenizer: Tokenizer, stops_B: Sequence[tuple[Stop, ...]]) -> None:
        self._tokenizer = tokenizer
        self._stops_B = stops_B
        self._last = {_end(stop)[-1] for stops in set(stops_B) for stop in stops} | {_PART}
        self._closing: dict[int, bool] = {}  # token -> whether it may complete a stop string

    def completed(self, ids: torch.Tensor, rows: torch.Tensor) -> torch.Tensor:
        """Which of ``rows`` [R] have completed a stop string with their last token in ``ids`` [B, T]: bool [R]."""
        tokens = ids[rows, -1].tolist()
        self._learn(set(tokens) - self._closing.keys())
        ended = torch.zeros(len(tokens), dtype=torch.bool, device=ids.device)
        asked = [place for place, token in enumerate(tokens) if self._closing[token]]
        if asked:
            written = rows[asked]
            texts = decode_texts(self._tokenizer, ids[written].tolist())
            found = [
                is_stopped(text, self._stops_B[row])
                for row, text in zip(written.tolist(), texts, strict=True)
            ]
            ended[asked] = torch.tensor(found, device=ids.device)
        return ended

    def _learn(self, tokens: set[int]) -> None:
        """Decode each token twice in a row: some decoders drop a space at the beginning of a text."""
        pairs = [[token, token] for token in tokens]
        texts = decode_texts(self._tokenizer, pairs) if pairs else []
        self._closing |= {
            token: any(character in text for character in self._last)
            for token, text in zip(tokens, texts, strict=True)
        }


def before_stop(text: str, stop: Sequence[Stop]) -> str:
    """The text up to the first stop string in it."""
    found = [_place(text, one) for one in stop]
    return text[: min((place for place in found if place >= 0), default=len(text))]


def trim_unsettled(text: str, stop: Sequence[Stop]) -> str:
    """Return the part of an unfinished text that later tokens cannot change or turn into a stop string."""
    text = before_stop(text, stop).rstrip(_PART)
    begun = (size for end in map(_end, stop) for size in range(1, len(end)) if text.endswith(end[:size]))
    return text[: len(text) - max(begun, default=0)]


def is_stopped(text: str, stop: Sequence[Stop]) -> bool:
    """Whether a stop string is in the text."""
    return any(_place(text, one) >= 0 for one in stop)


def _place(text: str, stop: Stop) -> int:
    """Where a stop string begins, -1 if it does not."""
    if isinstance(stop, str):
        return text.find(stop)
    _, mark, behind = text.partition(stop.mark)
    written = behind.lstrip()
    return text.find(stop.end, len(text) - len(written)) if mark and written else -1


def _end(stop: Stop) -> str:
    return stop if isinstance(stop, str) else stop.end


def completion_texts(
    tokenizer: Tokenizer, ids: Sequence[Sequence[int]], stops: Sequence[tuple[Stop, ...]]
) -> list[str]:
    """What was written, without special tokens, stop strings and what follows them."""
    texts = decode_texts(tokenizer, ids)
    return [before_stop(text, stop) for text, stop in zip(texts, stops, strict=True)]


def ending(tokenizer: Tokenizer, stop: Sequence[Stop]) -> str:
    """The first stop string that a model with this tokenizer can write; "" where it can write none, and ends its texts
    by the end of sequence alone."""
    return next((one for one in map(_end, stop) if _can_write(tokenizer, one)), "")


def _can_write(tokenizer: Tokenizer, text: str) -> bool:
    try:
        ids = tokenizer([text], add_special_tokens=False)["input_ids"]
    except Exception:  # tokenizers raises nothing narrower where a character is unknown to it
        return False
    return text in tokenizer.batch_decode(ids, skip_special_tokens=True)[0]
