"""The writer's examples as pairs of a prompt and its completion: those in `turns/`, and the corpus's users."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from itertools import takewhile
from typing import Any

from symphony_fl.sources.tools.cues import SEPARATOR, Cue, Fact, Wording, format_value_prompt, spell_value
from symphony_fl.sources.tools.starter.dialogues import Dialogue, Toolset, read_corpus
from symphony_fl.sources.tools.starter.location import find_data
from symphony_fl.sources.tools.values import is_free_text, list_properties, list_scalars
from symphony_fl.tools.grounding import MOMENT

MAX_WORDS = 20  # of a turn; longer ones add circumstances, which a small writer garbles
MIN_VALUES = 4
MAX_VALUES = 6
MAX_LIST_CHARACTERS = 120

Pair = tuple[str, str]


@cache
def read_plain_examples() -> list[Pair]:
    """Return the examples that were written for the writer. They are plainer than the corpus."""
    pairs = []
    for row in _read_rows("turns.jsonl"):
        facts = [Fact(name, words, words) for name, words in row["say"].items()]
        cue = Cue(_get_tool(row), facts, row.get("missing", ()), "question" in row)
        pairs.append((cue.format_prompt(), Wording(row["text"], row.get("question", "")).format_completion()))
    for row in _read_rows("values.jsonl"):
        pairs.append(_format_values(_get_tool(row), row["name"], row["note"], row["values"]))
    return pairs


def derive_examples() -> list[Pair]:
    """Return the examples that the corpus holds."""
    pairs: list[Pair] = []
    for toolset in read_corpus():
        pairs += _list_values(toolset)
        for dialogue in toolset.dialogues:
            pairs += _list_turns(toolset, dialogue)
    return pairs


def _read_rows(name: str) -> list[dict[str, Any]]:
    return list(map(json.loads, (find_data("turns") / name).read_bytes().splitlines()))


def _get_tool(row: dict[str, Any]) -> dict[str, Any]:
    return {"name": row["tool"], "description": row["description"]}


def _format_values(tool: dict[str, Any], name: str, note: str, values: list[str]) -> Pair:
    return format_value_prompt(tool, name, note), f" {SEPARATOR.join(values[:MAX_VALUES])}"


def _list_values(toolset: Toolset) -> Iterator[Pair]:
    """Yield the short values of each free text that has several."""
    values: dict[tuple[str, str], dict[str, None]] = defaultdict(dict)
    for dialogue in toolset.dialogues:
        for call in (call for message in dialogue.messages for call in message.calls):
            for name, value in call["arguments"].items():
                values[call["name"], name][str(value)] = None
    for tool in toolset.tools:
        for name, schema in list_properties(tool["parameters"]).items():
            own = list(values[tool["name"], name])
            if is_free_text(schema) and "format" not in schema and len(own) >= MIN_VALUES:
                pair = _format_values(tool, name, schema.get("description", ""), own)
                if len(pair[1]) <= MAX_LIST_CHARACTERS and pair[1].isprintable():
                    yield pair


def _list_turns(toolset: Toolset, dialogue: Dialogue) -> Iterator[Pair]:
    """Yield a dialogue's first request and the answers that complete it, unless they correct a value."""
    tools = {tool["name"]: tool for tool in toolset.tools}
    messages = dialogue.messages
    known: dict[str, Any] = {}
    asked: list[str] = []
    for index, message in enumerate(messages):
        if message.role != "user":
            continue
        turns = [one.calls for one in takewhile(lambda one: one.calls, messages[index + 1 :])]
        turns = turns or ([[dialogue.pending[index + 1]]] if index + 1 in dialogue.pending else [])
        if not turns or any(len(calls) > 1 for calls in turns):
            return
        calls = [call for (call,) in turns]
        if any(calls[0]["arguments"].get(name) != value for name, value in known.items()):
            return
        facts = [
            Fact(key, value, words if MOMENT.fullmatch(str(value)) else spell_value(value))
            for call in calls
            for name, whole in call["arguments"].items()
            if name not in known
            for key, value, _ in list_scalars(name, whole, {})
            for words in [dialogue.words.get(str(value), spell_value(value))]
            if words.casefold() in message.text.casefold()
        ]
        tool = tools[calls[-1]["name"]]
        missing = [
            name for name in tool["parameters"].get("required", ()) if name not in calls[-1]["arguments"]
        ]
        if len(message.text.split()) <= MAX_WORDS and message.text.isprintable() and (facts or not asked):
            wording = Wording(message.text, messages[index - 1].text if asked else "")
            yield Cue(tool, facts, asked or missing, bool(asked)).format_prompt(), wording.format_completion()
        if not missing:
            return
        known = calls[0]["arguments"]
        asked = missing
