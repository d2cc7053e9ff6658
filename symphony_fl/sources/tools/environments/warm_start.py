"""Supervised steps on made-up episodes, which teach a model the format of tool calls.

An episode is built from tools' signatures alone: a request with arbitrary values, one to three calls in a random order,
and invented results. It shows that arguments come from the request or from a result, but not which tool a task needs.
No tool runs, and no row is read. The word lists are model-written and in English.
"""

from __future__ import annotations

import logging
import random
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.prompts.context import prompt_tokens
from symphony_fl.learning.prompts.targets import close_reasoning
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.demonstrations import compute_episode_losses
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.tools.episode import Target
from symphony_fl.tools.formats import Signature, Turn, choose_tool_format
from symphony_fl.tools.short_calls import Call

logger = logging.getLogger(__name__)

BATCH = 6
RATE = 2e-3  # that of a small model
_WORDS = (
    "Amber Arlo Autumn Bay Birch Bright Canyon Cedar Clara Copper Crown Delta Dmitri Eastwood Elm Falcon Farida Garden "
    "Golden Harbor Hollow Imani Iron Jasper Juniper Kenji Lantern Last Linden Little Maple Marek Meadow Midnight North "
    "Okafor Orchard Paper Quill Ridge River Rosa Salt Silver Sparrow Stone Summer Tanaka Tide Valley Vera Willow"
).split()
_LEADS = ("", "", "Please", "Can you", "I want to", "I would like to", "Help me", "Could you", "I need to")
_LINKS = ("", "", "for", "called", "in", "from", "with", "the {name}", "the {name}", "{name}")
_TAILS = ("", "", "", "please", "for me", "today", "right now", "next week", "at noon", "if you can")
_RESULTS = ("{value}", "{name} {value}", "{name}: {value}", "Found {name} {value}", "{other}, {name} {value}")
_OUTCOMES = ("Done", "ok", "{other}", "{number}", "{other}: {number}", "Saved {number}")
_FAILURES = (
    *("Not found", "No results", "None", "No {name} found", "Invalid {name}", "Unknown {name}"),
    *("There is no such {name}", "{{'error': 'bad {name}'}}"),
)
FAILURE_RATE = 0.25
_FORMATS = {"date": "%Y-%m-%d", "time": "%H:%M:%S", "date-time": "%Y-%m-%dT%H:%M:%S"}
_FIRST_DAY = datetime(2020, 1, 1)
_HOURS = 10 * 365 * 24
_NOUNS = ("invoice", "room", "parcel", "ticket", "device", "contact", "course", "recipe", "vehicle", "report")
_VERBS = ("open", "close", "update", "share", "archive", "book", "check", "send")

# Probabilities
_P_OMIT_OPTIONAL = 0.5  # of an optional argument
_P_CAPITALIZED = 0.7
_P_TRUE = 0.5
_P_NAME = 0.85  # rather than a code such as AM42


@dataclass(frozen=True)
class WarmStart:
    """`steps` steps, each on one list of `toolsets` in turn; without any, on made-up tools."""

    toolsets: Sequence[Sequence[Signature]]
    steps: int
    seed: int
    rate: float

    def describe(self, base: Base, form: TaskForm) -> dict[str, object]:
        """Return everything that determines the steps, for the cache key."""
        return {"episodes": list(self._build_batches(base, form)), "rate": self.rate}

    def teach(self, gradient: PolicyGradient) -> None:
        """Train the adapter in place on the made-up turns, at a rate that decays linearly."""
        for step, batch in enumerate(self._build_batches(gradient.policy.base, gradient.settings.form)):
            gradient.optimizer.rate = self.rate * min((step + 1) / 2, 1 - step / self.steps)
            gradient.step(compute_episode_losses(gradient, [Target(*row) for row in batch]), Meter())
            logger.info("warm start: step %d of %d", step + 1, self.steps)

    def _build_batches(
        self, base: Base, form: TaskForm
    ) -> Iterator[list[tuple[list[int], list[int], list[int]]]]:
        """Yield each step's episodes as the prompt's ids, the further ids, and a 1 for each that the model writes."""
        rng = random.Random(self.seed)
        tool_format = choose_tool_format(base.transformers_tokenizer(), form.thinking)
        for step in range(self.steps):
            tools = self.toolsets[step % len(self.toolsets)] if self.toolsets else invent_tools(rng)
            batch = []
            for _ in range(BATCH):
                request, turns = invent_episode(rng, tools)
                messages = form.add_context([{"role": "user", "content": request}], ())
                text = close_reasoning(
                    form.render_messages(base, *tool_format.offer_tools(messages, tools)).text
                )
                ids = []
                written = []
                for turn, result in turns:
                    own = tool_format.write_turn(turn)
                    shown = (
                        tool_format.encode_results([(call["name"], result) for call in turn.calls])
                        if turn.calls
                        else []
                    )
                    ids += own + shown
                    written += [1] * len(own) + [0] * len(shown)
                batch.append((prompt_tokens(base.tokenizer, [(text, True)])[0], ids, written))
            yield batch


def invent_episode(rng: random.Random, tools: Sequence[Signature]) -> tuple[str, list[tuple[Turn, str]]]:
    """Return a request for one of the tools, and turns with their results that end in a call of it and a reply.

    Sometimes the first call fails, and the reply follows. Otherwise a model would continue with invented values.
    """
    chain = rng.sample(list(tools), min(len(tools), rng.choice((1, 2, 2, 2, 3))))
    mentions: list[str] = []
    calls: list[Call] = []
    results: list[str] = []
    for tool in chain:
        schemas = tool["parameters"]["properties"]
        arguments = {}
        for name, schema in schemas.items():
            if name not in tool["parameters"].get("required", ()) and rng.random() < _P_OMIT_OPTIONAL:
                continue
            arguments[name] = value = invent_value(rng, schema)
            if len(results) < len(calls):  # the first argument comes from the previous call
                results.append(rng.choice(_RESULTS).format(name=name, value=value, other=_invent_name(rng)))
            else:
                mentions.append(f"{rng.choice(_LINKS).format(name=name.replace('_', ' '))} {value}")
        results += ["ok"] * (len(calls) - len(results))
        calls.append({"name": tool["name"], "arguments": arguments})
    results.append(rng.choice(_OUTCOMES).format(other=_invent_name(rng), number=rng.randrange(1000)))
    purpose = rng.choice(
        [chain[-1]["name"].replace("_", " "), chain[-1]["description"].lower().partition(".")[0]]
    )
    request = " ".join(" ".join([rng.choice(_LEADS), purpose, *mentions, rng.choice(_TAILS)]).split())
    turns = [(Turn("", [call]), result) for call, result in zip(calls, results, strict=True)]
    if rng.random() < FAILURE_RATE:
        turns = [(turns[0][0], rng.choice(_FAILURES).format(name=next(iter(calls[0]["arguments"]), "item")))]
    return request[:1].upper() + request[1:] + rng.choice(("", ".", "?")), [*turns, (Turn(turns[-1][1]), "")]


def invent_tools(rng: random.Random) -> list[Signature]:
    """Return a search and one or two actions on a made-up kind of record."""
    noun = rng.choice(_NOUNS)
    key = rng.choice(("name", "title", "query", "email"))

    def declare(name: str, description: str, kinds: Mapping[str, str]) -> Signature:
        properties = {
            one: {"type": kind, "description": f"The {one.replace('_', ' ')}."} for one, kind in kinds.items()
        }
        parameters = {"type": "object", "properties": properties, "required": list(kinds)}
        return {"name": name, "description": description, "parameters": parameters}

    tools = [
        declare(f"{rng.choice(('find', 'search', 'get'))}_{noun}", f"Look up the {noun}.", {key: "string"})
    ]
    for verb in rng.sample(_VERBS, rng.choice((1, 2))):
        extra = rng.choice(({}, {}, {"count": "integer"}, {"note": "string"}))
        kinds = {f"{noun}_id": rng.choice(("integer", "string"))} | extra
        tools.append(declare(f"{verb}_{noun}", f"{verb.title()} the {noun}.", kinds))
    return rng.sample(tools, len(tools))


def _invent_name(rng: random.Random) -> str:
    """Return one to four words, capitalized or not."""
    name = " ".join(rng.sample(_WORDS, rng.choice((1, 1, 2, 2, 3, 4))))
    return name if rng.random() < _P_CAPITALIZED else name.lower()


def invent_value(rng: random.Random, schema: Any) -> Any:
    """Return an arbitrary value of a JSON schema."""
    if not isinstance(schema, Mapping):  # `true`, or the items of a tuple
        schema = {}
    if "const" in schema:
        return schema["const"]
    if options := schema.get("anyOf") or schema.get("oneOf"):
        return invent_value(rng, options[0])
    if schema.get("properties"):
        return {name: invent_value(rng, one) for name, one in schema["properties"].items()}
    if schema.get("format") in _FORMATS:
        moment = _FIRST_DAY + timedelta(hours=rng.randrange(_HOURS))
        return moment.strftime(_FORMATS[schema["format"]])
    if schema.get("enum"):
        return rng.choice(schema["enum"])
    kind = schema.get("type", "string")
    match kind if isinstance(kind, str) else kind[0]:
        case "integer" | "number":
            return rng.randrange(1, 10 ** rng.choice((1, 2, 3, 3)))
        case "boolean":
            return rng.random() < _P_TRUE
        case "array":
            return [invent_value(rng, schema.get("items", {})) for _ in range(rng.choice((1, 2)))]
        case "object":
            return {rng.choice(_NOUNS): _invent_name(rng)}
    if rng.random() < _P_NAME:
        return _invent_name(rng)
    return f"{rng.choice(_WORDS)[:2].upper()}{rng.randrange(1000)}"
