"""The default limits of an episode, from the tools' schemas, the logged results and the model's context.

Without logs, results are unknown until the tools run. Larger interfaces return larger records, so the room grows with
the schemas. That also keeps an episode's cost in proportion to its prompt's.
"""

from __future__ import annotations

import json
import random
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from symphony_fl.data.examples import Example
from symphony_fl.sources.tools.environments.logs import get_demonstration, list_follow_ups
from symphony_fl.tools.episode import Limits

if TYPE_CHECKING:
    from symphony_fl.learning.model.text_model import TextModel
    from symphony_fl.tools.formats import Signature, ToolFormat, Turn

EPISODE_TOKENS = 512  # at least
THINKING_TOKENS = 512  # per turn
THINKING_TURNS = 3
TOKEN_CHARACTERS = 4
SCHEMA_STEP = 512  # tokens to which the schemas' size is rounded down
RESULT_SHARE = 0.75  # of the schemas' size
EPISODE_SHARE = 2
MAX_TOOL_TURNS = 30
SPARE_TURNS = 2  # for a mistake and the reply
MARGIN = 1.5  # on the longest known call, result and episode
MAX_TOKENS = 32768
MAX_TURNS = 1000


def choose_limits(
    model: TextModel,
    form: ToolFormat,
    toolsets: Collection[Sequence[Signature]],
    sample: Sequence[Example],
    thinking: bool,
) -> dict[str, int]:
    """Return the limits as options of `tasks.rows`."""

    def count(text: str) -> int:
        return len(model.tokenizer(text, add_special_tokens=False)["input_ids"])

    def cover(floor: float, lengths: Sequence[int]) -> int:
        return round(max(floor, MARGIN * max(lengths, default=0)))

    characters = max(len(json.dumps(tools, default=str)) for tools in toolsets)
    size = characters // TOKEN_CHARACTERS // SCHEMA_STEP * SCHEMA_STEP
    logs = [log for one in sample if (log := get_demonstration(one.columns))]
    requests = 1 + max(len(list_follow_ups(one.columns)) for one in sample)
    calls = [len(form.write_turn(_invent_call(tool))) for tools in toolsets for tool in tools]
    replies = [count(one["content"]) for log in logs for one in log if one["role"] == "assistant"]
    results = [count(one["content"]) for log in logs for one in log if one["role"] == "tool"]
    episodes = [len(form.encode_episode(log)[0]) for log in logs]

    chain = min(MAX_TOOL_TURNS, max(map(len, toolsets)))
    logged_turns = max((sum(one["role"] == "assistant" for one in log) for log in logs), default=0)
    turns = max(Limits.max_turns * requests, max(chain, logged_turns) + SPARE_TURNS)
    tokens = cover(max(EPISODE_TOKENS * requests, EPISODE_SHARE * size), episodes)
    tokens = max(EPISODE_TOKENS, min(tokens, (model.context or MAX_TOKENS) // 4))
    thoughts = THINKING_TOKENS if thinking else 0
    result_tokens = cover(max(Limits.observation_tokens, RESULT_SHARE * size), results)
    limits = {
        "max_new_tokens": tokens + THINKING_TURNS * thoughts,
        "max_turns": min(turns, MAX_TURNS),
        "turn_tokens": min(tokens, cover(Limits.turn_tokens, calls + replies)) + thoughts,
        "observation_tokens": min(round(RESULT_SHARE * tokens), result_tokens),
    }
    return {name: min(value, MAX_TOKENS) for name, value in limits.items()}


def _invent_call(tool: Signature) -> Turn:
    """Return a call with a value for every parameter."""
    from symphony_fl.sources.tools.environments.warm_start import invent_value  # loads torch
    from symphony_fl.tools.formats import Turn

    return Turn("", [{"name": tool["name"], "arguments": invent_value(random.Random(0), tool["parameters"])}])
