"""The one tool of a large catalogue with which a turn is written.

Reading a tool's schema takes longer than a whole request, so each tool's own prompt is read once and cached. The model
chooses among the retrieved tools in a prompt that is assembled from those. That is too inexact for the arguments, which
it then writes in the chosen tool's own prompt.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from os.path import commonprefix

from symphony_fl.learning.model.sequence_reader import Piece, SequenceReader
from symphony_fl.tools.conversation import Conversation
from symphony_fl.tools.messages import Message
from symphony_fl.tools.retrieval import weigh_tools
from symphony_fl.tools.tool import Signature

PRIOR_WEIGHT = 1.0  # of the retrieval's log-probability, beside the model's
DOMINANT = 0.97  # share of the retrieved tools' probability from which the model is not asked


def narrow_conversation(reader: SequenceReader, conversation: Conversation) -> Conversation:
    """Prepare the reader for the conversation, and return it; with a large catalogue, with only the chosen tool."""
    shown = conversation.shown
    if len(shown) == len(conversation.tools):
        reader.assemble(())
        return conversation
    weights = weigh_tools(conversation.tools, conversation.messages)
    known = {tool["name"]: float(weight) for tool, weight in zip(conversation.tools, weights, strict=True)}
    priors = {tool["name"]: known[tool["name"]] for tool in shown}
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
    """Return the tool that a call would name. Each token in which the names differ is weighed by their priors."""
    starts = {name: conversation.format.start_call(name) for name in priors}
    while len(starts) > 1:
        shared = len(commonprefix(list(starts.values())))
        ids = [*conversation.ids, *next(iter(starts.values()))[:shared]]
        if any(len(start) == shared for start in starts.values()) or len(ids) > (reader.context or math.inf):
            break
        logprobs_V = reader.read(ids)[0]
        masses = dict.fromkeys((start[shared] for start in starts.values()), 1e-9)
        for name, start in starts.items():
            masses[start[shared]] += priors[name]
        scores = {
            token: float(logprobs_V[token]) + PRIOR_WEIGHT * math.log(mass) for token, mass in masses.items()
        }
        best = max(scores, key=scores.__getitem__)
        starts = {name: start for name, start in starts.items() if start[shared] == best}
    return max(starts, key=priors.__getitem__)
