"""The few tools of a large catalogue that the assistant's next turn most likely needs.

A text scores each tool by two cosines: of all-MiniLM-L6-v2 embeddings, and of character 4-grams weighted by their
inverse frequency in the catalogue. A tool's text is its split name, description, parameter names and enum members;
the 4-grams also cover the parameters' descriptions. A conversation's score is a weighted sum over its recent
messages, and favors tools that resemble those already called. The encoder is trained on English.

Among 150 tools, recall at 3, 5 and 8 is 82%, 88% and 90% on 400 turns of the starter corpus that did not set the
weights, and 97%, 99.6% and 100% on 228 tuning turns from Schema-Guided Dialogue. On the former, recall at 5 is 82%
with embeddings alone and 78% with 4-grams alone. Dropping improbable tools costs 0.3 points there.

Shapes: N tools, D embedding size, G 4-grams.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from functools import cache, lru_cache
from itertools import islice
from typing import TYPE_CHECKING, Any
from zlib import crc32

import numpy as np

from symphony_fl.learning.model.modules.hub import NotDownloaded

if TYPE_CHECKING:
    from symphony_fl.learning.model.encoder import SentenceEncoder
    from symphony_fl.tools.messages import Message
    from symphony_fl.tools.tool import Signature

MAX_SHOWN = 16  # tools, beyond which a turn shows only the retrieved ones
RETRIEVED = 5
MAX_CHARACTERS = 400  # of an encoded text
MAX_DESCRIPTION_CHARACTERS = 240  # leaves space for the parameters
MAX_LEXICAL_CHARACTERS = 1200
MAX_PARAMETERS = 32
MAX_ENUM_MEMBERS = 12  # of one parameter
CACHED_TOOLS = 8192
CACHED_TEXTS = 2048
CACHED_CATALOGUES = 4
BUCKETS = 1 << 18  # of hashed 4-grams

# Weights, relative to the embedding of the user's last message
LEXICAL_WEIGHT = 0.8
WISH_WEIGHT = 1.2  # earlier messages of the user, if the last one answers a question
HISTORY_WEIGHT = 0.3  # the same, otherwise
QUESTION_WEIGHT = 0.4
RESULT_WEIGHT = 0.3
SYSTEM_WEIGHT = 0.2
CURRENT_CALLS_WEIGHT = 0.4
EARLIER_CALLS_WEIGHT = 0.25

TEMPERATURE = 1 / 15  # turns scores into probabilities
NEW_TOPIC_PROBABILITY = 0.15
MIN_RELATIVE_PROBABILITY = 1e-3

_QUESTION_MARK = re.compile("[?\N{FULLWIDTH QUESTION MARK}\N{ARABIC QUESTION MARK}]")
_WORD_BOUNDARY = re.compile(r"_+|(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z]{2})")
_WORD = re.compile(r"[^\W\d_]+")


def select_tools(tools: Sequence[Signature], messages: Sequence[Message], count: int) -> list[Signature]:
    """Return at most `count` tools for the assistant's next turn, in the catalogue's order.

    A catalogue of at most `count` tools is returned whole. Otherwise, the tools called in the current request come
    first, and tools far less probable than the best other one are dropped.

    Raises
    ------
    NotDownloaded
        The encoder is needed, is not cached and cannot be downloaded.
    ValueError
        `count` is less than 1.
    """
    if len(tools) <= count:
        return list(tools)
    if count < 1:
        raise ValueError(f"count = {count}: must be at least 1")
    indices = {tool["name"]: index for index, tool in enumerate(tools)}
    probabilities = weigh_tools(tools, messages)
    called = _find_current_calls(indices, messages, count)
    probabilities[called] = -1
    best = np.argsort(-probabilities, kind="stable")[: count - len(called)]
    likely = best[probabilities[best] >= MIN_RELATIVE_PROBABILITY * probabilities.max()]
    return [tools[index] for index in sorted([*called, *likely])]


def weigh_tools(tools: Sequence[Signature], messages: Sequence[Message]) -> np.ndarray:
    """Return the probability [N] that the assistant's next turn needs each tool."""
    catalogue = _index_catalogue(tuple(map(_describe_tool, tools)))
    return _estimate_probabilities(
        catalogue, {tool["name"]: index for index, tool in enumerate(tools)}, messages
    )


class _Catalogue:
    """The representations of N tools. Each `compare` method returns N scores."""

    def __init__(self, texts: Sequence[tuple[str, str]]) -> None:
        embeddings, grams = zip(*(_represent_tool(*pair) for pair in texts), strict=True)
        self.embeddings = np.stack(embeddings)  # [N, D]
        self._grams = np.concatenate(grams)  # [G]
        self._owners = np.repeat(np.arange(len(texts)), [len(row) for row in grams])  # [G]
        frequencies = np.bincount(self._grams, minlength=BUCKETS)
        self._squared_idf = np.log((len(texts) + 1) / (frequencies + 0.5)) ** 2 * (frequencies > 0)
        self._norms = np.sqrt(np.bincount(self._owners, self._squared_idf[self._grams], len(texts)))

    def compare(self, text: str) -> np.ndarray:
        scores: np.ndarray = self.compare_meaning(text) + LEXICAL_WEIGHT * self.compare_spelling(text)
        return scores

    def compare_meaning(self, text: str) -> np.ndarray:
        scores: np.ndarray = self.embeddings @ _embed_text(_shorten(text, MAX_CHARACTERS))
        return scores

    def compare_spelling(self, text: str) -> np.ndarray:
        grams = _hash_text(_shorten(text, MAX_LEXICAL_CHARACTERS))
        is_in_text = np.zeros(BUCKETS, dtype=bool)
        is_in_text[grams] = True
        shared = np.flatnonzero(is_in_text[self._grams])
        products = np.bincount(self._owners[shared], self._squared_idf[self._grams[shared]], len(self._norms))
        scores: np.ndarray = products / np.maximum(
            self._norms * np.sqrt(self._squared_idf[grams].sum()), 1e-9
        )
        return scores


_index_catalogue = lru_cache(CACHED_CATALOGUES)(_Catalogue)


def _estimate_probabilities(
    catalogue: _Catalogue, indices: dict[str, int], messages: Sequence[Message]
) -> np.ndarray:
    """Return how likely the next turn needs each tool, [N]."""
    users = _find_user_messages(messages)
    last = users[-1] if users else 0
    alone = catalogue.compare(messages[last].text if users else "")
    scores = alone.copy()
    is_answer = _is_answer(messages, last)
    if is_answer:
        scores += QUESTION_WEIGHT * catalogue.compare(messages[last - 1].text)
    if earlier := [catalogue.compare(text) for text in _find_earlier_wishes(messages[:last])]:
        scores += (WISH_WEIGHT if is_answer else HISTORY_WEIGHT) * np.mean(earlier, axis=0)
    if system := next((message.text for message in messages if message.role == "system"), ""):
        scores += SYSTEM_WEIGHT * catalogue.compare_meaning(system)
    for weight, part in ((CURRENT_CALLS_WEIGHT, messages[last:]), (EARLIER_CALLS_WEIGHT, messages[:last])):
        if called := _list_called_tools(indices, part):
            scores += weight * (catalogue.embeddings @ catalogue.embeddings[called].mean(axis=0))
    if messages and messages[-1].results:  # their keys often name the next call's parameters
        results = " ".join(result[:MAX_CHARACTERS] for result in messages[-1].results)
        return _softmax(scores + RESULT_WEIGHT * catalogue.compare_spelling(results))
    return (1 - NEW_TOPIC_PROBABILITY) * _softmax(scores) + NEW_TOPIC_PROBABILITY * _softmax(alone)


def _softmax(scores: np.ndarray) -> np.ndarray:
    weights = np.exp((scores - scores.max()) / TEMPERATURE)
    return np.asarray(weights / weights.sum())


def _find_user_messages(messages: Sequence[Message]) -> list[int]:
    return [index for index, message in enumerate(messages) if message.role == "user"]


def _is_answer(messages: Sequence[Message], index: int) -> bool:
    """Return whether a message follows a question of the assistant."""
    if index == 0 or messages[index - 1].role != "assistant":
        return False
    return bool(_QUESTION_MARK.search(messages[index - 1].text[-MAX_CHARACTERS:]))


def _find_earlier_wishes(history: Sequence[Message]) -> list[str]:
    """Return the first and the last two of the user's texts that no call has followed, else of the latest request."""
    texts: list[str] = []
    for message in reversed(history):
        if message.calls and texts:
            break
        if message.role == "user":
            texts.append(message.text)
    return texts[:2] + texts[2:][-1:]


def _list_called_tools(indices: dict[str, int], messages: Sequence[Message]) -> list[int]:
    """Return the indices of the distinct tools that these messages call, the most recent first."""
    names = dict.fromkeys(call["name"] for message in reversed(messages) for call in message.calls)
    return [indices[name] for name in names if name in indices]


def _find_current_calls(indices: dict[str, int], messages: Sequence[Message], count: int) -> list[int]:
    """Return the indices of at most `count` tools called in the current request.

    An answer to a question continues a request. Since the question may only be an offer of more help, the calls
    before it fill at most half of the selection.
    """
    users = _find_user_messages(messages)
    start = next((index for index in reversed(users) if not _is_answer(messages, index)), 0)
    certain = _list_called_tools(indices, messages[users[-1] if users else 0 :])
    return _list_called_tools(indices, messages[start:])[: min(count, max(len(certain), count // 2))]


def _describe_tool(tool: Signature) -> tuple[str, str]:
    """Return the text to embed, and the further text for 4-grams. The pair is the tool's key in the caches."""
    schema = tool.get("parameters")
    properties = schema.get("properties") if isinstance(schema, dict) else None
    names: list[str] = []
    members: list[str] = []
    details: list[str] = []
    for name, parameter in islice(properties.items(), MAX_PARAMETERS) if isinstance(properties, dict) else ():
        names.append(name)
        if isinstance(parameter, dict):
            details.append(str(parameter.get("description") or ""))
            members += islice(_list_enum_members(parameter), MAX_ENUM_MEMBERS)
    description = str(tool.get("description") or "")
    summary = f"{tool['name']}: {description[:MAX_DESCRIPTION_CHARACTERS]} ({', '.join(names)}) {', '.join(members)}"
    details += summary[MAX_CHARACTERS:], description[MAX_DESCRIPTION_CHARACTERS:]
    return summary[:MAX_CHARACTERS], " ".join(details)[:MAX_LEXICAL_CHARACTERS]


def _list_enum_members(schema: Any, depth: int = 2) -> Iterator[str]:
    """Yield the allowed values of a parameter, also of a list or an optional one."""
    if not isinstance(schema, dict):
        return
    if isinstance(members := schema.get("enum"), list):
        yield from map(str, members)
    elif depth and "items" in schema:
        yield from _list_enum_members(schema["items"], depth - 1)
    elif depth and isinstance(options := schema.get("anyOf"), list):
        for option in options:
            yield from _list_enum_members(option, depth - 1)


@lru_cache(CACHED_TOOLS)
def _represent_tool(summary: str, details: str) -> tuple[np.ndarray, np.ndarray]:
    """Return a tool's embedding [D] and its 4-grams [G]."""
    return _embed(_WORD_BOUNDARY.sub(" ", summary)), _hash_grams(f"{summary} {details}")


def _shorten(text: str, limit: int) -> str:
    """Return at most `limit` characters from both ends of a text: a wish can precede or follow pasted material."""
    return text if len(text) <= limit else f"{text[: limit // 2 - 1]} {text[-limit // 2 :]}"


def _embed(text: str) -> np.ndarray:
    """Return a text's embedding [D]. JSON can hold lone surrogates, which the tokenizer rejects."""
    embedding: np.ndarray = load_encoder().embed([text.encode(errors="replace").decode()])[0]
    return embedding


def _hash_grams(text: str) -> np.ndarray:
    """Return the distinct buckets [G] of the 4-grams of a text's words, which are padded with spaces."""
    words = [f" {word} " for word in _WORD.findall(_WORD_BOUNDARY.sub(" ", text).casefold())]
    grams = {word[start : start + 4] for word in words for start in range(max(1, len(word) - 3))}
    return np.array(sorted({crc32(gram.encode()) % BUCKETS for gram in grams}), dtype=np.int32)


# Separate from the tools' cache, so that messages do not evict tools.
_embed_text = lru_cache(CACHED_TEXTS)(_embed)
_hash_text = lru_cache(CACHED_TEXTS)(_hash_grams)


@cache
def load_encoder() -> SentenceEncoder:
    """Return the sentence encoder, which is downloaded at first use. Raises NotDownloaded."""
    from symphony_fl.learning.model.encoder import SentenceEncoder  # loads torch

    try:
        return SentenceEncoder()
    except NotDownloaded as error:
        raise NotDownloaded(
            f"selecting among many tools needs a sentence encoder, but {error}. "
            "Run once with access to the Hugging Face hub, or offer fewer tools"
        ) from error
