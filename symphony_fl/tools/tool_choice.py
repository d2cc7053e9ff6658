"""The choice of a tool. A small model commits to a name by its first word, such as "find" or "search", so each token is
weighed by the retrieval's probability of the tools that it leads to.

In a large catalogue, reading a tool's schema takes longer than a whole request, so each tool's own prompt is read once
and cached. The model chooses among the retrieved tools in a prompt that is assembled from those. That is too inexact
for the arguments, which it then writes in the chosen tool's own prompt.

Shapes: V vocabulary.
"""

from __future__ import annotations

import logging
import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from os.path import commonprefix

import torch

from symphony_fl.learning.model.modules.hub import NotDownloaded
from symphony_fl.learning.model.sequence_reader import Piece, SequenceReader
from symphony_fl.tools.conversation import Conversation
from symphony_fl.tools.messages import Message
from symphony_fl.tools.retrieval import load_encoder, weigh_tools
from symphony_fl.tools.tool import Signature

logger = logging.getLogger(__name__)

PRIOR_WEIGHT = 0.5  # of the retrieval's log-probability, beside the model's
DOMINANT = 0.97  # share of the retrieved tools' probability from which the model is not asked


@dataclass(frozen=True)
class Openings:
    """The token sequences with which a call may start, and the prior probability of each, by its tool's name."""

    starts: Mapping[str, Sequence[list[int]]]
    priors: Mapping[str, float]

    def list_rests(self, ids: Sequence[int]) -> list[tuple[str, list[int]]]:
        """Return the remainder of each start that begins with `ids`, with its tool, the likeliest tool first."""
        names = sorted(self.starts, key=lambda name: -self.priors[name])
        return [
            (name, one[len(ids) :])
            for name in names
            for one in self.starts[name]
            if one[: len(ids)] == list(ids)
        ]

    def choose(self, logprobs_V: torch.Tensor, ids: Sequence[int]) -> int:
        """Return the best token that continues one of the starts, or the likeliest of all after a whole one."""
        rests = self.list_rests(ids)
        if not rests or not all(rest for _, rest in rests):
            return int(logprobs_V.argmax())
        masses: dict[int, float] = defaultdict(lambda: 1e-9)
        for name, token in dict.fromkeys((name, rest[0]) for name, rest in rests):
            masses[token] += self.priors[name]
        return max(
            masses, key=lambda token: float(logprobs_V[token]) + PRIOR_WEIGHT * math.log(masses[token])
        )


def weigh_shown(conversation: Conversation) -> dict[str, float]:
    """Return the retrieval's probability of each tool in the prompt, by its name."""
    names = [tool["name"] for tool in conversation.shown]
    if not conversation.retrieves or len(names) < 2 or not _has_encoder():
        return dict.fromkeys(names, 1.0)
    weights = weigh_tools(conversation.tools, conversation.messages).tolist()
    pairs = zip(conversation.tools, weights, strict=True)
    return {tool["name"]: weight for tool, weight in pairs if tool["name"] in names}


@cache
def _has_encoder() -> bool:
    try:
        load_encoder()
    except NotDownloaded:
        logger.warning(
            "the sentence encoder cannot be downloaded, so the model chooses among tools without its help"
        )
        return False
    return True


def narrow_conversation(reader: SequenceReader, conversation: Conversation) -> Conversation:
    """Prepare the reader for the conversation, and return it; with a large catalogue, with only the chosen tool."""
    shown = conversation.shown
    if len(shown) == len(conversation.tools):
        reader.assemble(())
        return conversation
    priors = weigh_shown(conversation)
    name = max(priors, key=priors.__getitem__)
    if priors[name] < DOMINANT * sum(priors.values()):
        reader.assemble(_list_pieces(conversation, shown))
        name = _choose_name(reader, conversation, priors)
    narrowed = replace(conversation, tools=[tool for tool in shown if tool["name"] == name])
    reader.assemble(_list_pieces(conversation, narrowed.tools))
    return narrowed


def _list_pieces(conversation: Conversation, tools: Sequence[Signature]) -> list[Piece]:
    """Return the prompt with these tools up to the user's words, as pieces of each tool's own prompt."""
    systems = [message for message in conversation.messages if message.role == "system"]

    def encode(tools: Sequence[Signature], request: str = "a") -> list[int]:
        return conversation.encode([*systems, Message("user", request)], tools)

    def count_shared(*prompts: list[int]) -> int:
        return len(commonprefix(prompts))

    first = tools[0]
    other = first | {"name": "0"}
    own = [encode([tool]) for tool in tools]
    request = len(own[0]) - count_shared(own[0], encode([first], "0"))
    sources = [tuple(ids[:-request]) for ids in own]
    if len(tools) == 1:
        return [(sources[0], 0, len(sources[0]))]
    pair = encode([first, other])
    end = count_shared(own[0], pair)
    before_name = count_shared(pair, encode([first, first])) - end
    start = count_shared(own[0], encode([other])) - before_name
    closing = len(sources[0]) - end
    pieces = [(source, start, len(source) - closing) for source in sources]
    if not all(0 <= start < stop for _, _, stop in pieces) or closing < 0:  # such as tools after the request
        return []
    return [(sources[0], 0, start), *pieces, (sources[-1], len(sources[-1]) - closing, len(sources[-1]))]


def _choose_name(reader: SequenceReader, conversation: Conversation, priors: Mapping[str, float]) -> str:
    """Return the tool that a call would name."""
    starts = {name: conversation.format.start_call(name) for name in priors}
    openings = Openings({name: [start] for name, start in starts.items()}, priors)
    while len(starts) > 1:
        shared = len(commonprefix(list(starts.values())))
        ids = next(iter(starts.values()))[:shared]
        if ids in starts.values() or len(conversation.ids) + shared > (reader.context or math.inf):
            break
        token = openings.choose(reader.read([*conversation.ids, *ids])[0], ids)
        starts = {name: start for name, start in starts.items() if start[shared] == token}
    return max(starts, key=priors.__getitem__)
