"""The choice of a tool. A small model commits to a name by its first word, such as "find" or "search", so each token is
weighed by the retrieval's probability of the tools that it leads to.

In a large catalogue, reading a tool's schema takes longer than a whole request, so a prompt shows one tool, and stays
cached. If the retrieval is unsure, the model's readiness to call in each candidate's prompt decides.

Shapes: V vocabulary.
"""

from __future__ import annotations

import json
import logging
import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache

import torch

from symphony_fl.learning.model.modules.hub import NotDownloaded
from symphony_fl.learning.model.sequence_reader import SequenceReader
from symphony_fl.tools.conversation import Conversation
from symphony_fl.tools.retrieval import load_encoder, weigh_tools

logger = logging.getLogger(__name__)

MIN_PRIOR = 0.03  # lets a sure model overrule the retrieval, which cannot know that a search must come first
CANDIDATES = 3  # of a large catalogue, each of which costs a reading of the conversation
MIN_SHARE = 0.1  # of the likeliest tool's probability, from which another is a candidate
CALL_WEIGHT = 0.5  # of the model's log-odds of calling a candidate, beside the retrieval's log-probability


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
        masses: dict[int, float] = defaultdict(lambda: MIN_PRIOR)
        for name, token in dict.fromkeys((name, rest[0]) for name, rest in rests):
            masses[token] += self.priors[name]
        return max(masses, key=lambda token: float(logprobs_V[token]) + math.log(masses[token]))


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
    """Return the conversation, with only the chosen tool of a large catalogue, and prepare the reader for it."""
    if len(conversation.shown) < len(conversation.tools):
        priors = weigh_shown(conversation)
        likeliest = sorted(conversation.shown, key=lambda tool: -priors[tool["name"]])[:CANDIDATES]
        candidates = [
            replace(conversation, tools=[tool])
            for tool in likeliest
            if priors[tool["name"]] >= MIN_SHARE * max(priors.values())
        ]
        conversation = candidates[0]
        if len(candidates) > 1:
            conversation = max(candidates, key=lambda one: _rate_candidate(reader, one, priors))
    _select_sequence(reader, conversation)
    return conversation


def _rate_candidate(reader: SequenceReader, conversation: Conversation, priors: Mapping[str, float]) -> float:
    """Return the score of a conversation's only tool."""
    name = conversation.tools[0]["name"]
    _select_sequence(reader, conversation)
    probability = reader.read(conversation.ids)[0, conversation.format.start_call(name)[0]].exp()
    return math.log(priors[name]) + CALL_WEIGHT * float(probability.logit(eps=1e-6))


def _select_sequence(reader: SequenceReader, conversation: Conversation) -> None:
    """Continue the last sequence with the same start."""
    systems = [message.text for message in conversation.messages if message.role == "system"]
    reader.select(json.dumps([systems, conversation.shown]))
