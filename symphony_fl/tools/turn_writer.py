"""The assistant's next turn in a conversation with tools, for `chat`, `predict`, `eval`, `load` and the gateway.

1. The turn's first token gives the model's probability of a call.
2. Unless that is negligible, the model writes one. It can only start with an offered tool and one of its parameters.
3. `grounding.py` keeps the arguments that were stated.
4. `decision.py` chooses between the call and a reply. If the model wanted to call, but a required
   value is missing, the reply asks for it.

Shapes: V vocabulary.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from functools import lru_cache
from os.path import commonprefix
from typing import NamedTuple

import torch

from symphony_fl.learning.model.sequence_reader import SequenceReader
from symphony_fl.tools.call_author import CallAuthor
from symphony_fl.tools.conversation import Conversation, encode_call, encode_turn
from symphony_fl.tools.decision import MIN_LOG_ODDS, Findings, estimate_call
from symphony_fl.tools.evidence import Evidence
from symphony_fl.tools.formats import ToolFormat, Turn
from symphony_fl.tools.grounding import CheckedCall
from symphony_fl.tools.guesses import Guesser
from symphony_fl.tools.messages import DECLINE, Message
from symphony_fl.tools.short_calls import Call
from symphony_fl.tools.speculation import Choose, Draft, extend_draft
from symphony_fl.tools.tool import Arguments
from symphony_fl.tools.tool_choice import Openings, narrow_conversation, weigh_shown

MAX_NAMED = 3  # missing values in one question
MAX_CHOICES = 6  # that a question lists
MAX_REMINDERS = 2  # required parameters that the model has skipped, and is made to write
REMINDER_LOG_ODDS = -4.0  # of a call, from which that is worth its time


class WrittenTurn(NamedTuple):
    """A turn's tokens. `confidence` estimates the probability that calling, or not calling, is right."""

    ids: list[int]
    confidence: float


@dataclass(frozen=True)
class Decoding:
    """The settings of a turn.

    Attributes
    ----------
    limit : the most tokens, which must fit into the model's context after the prompt.
    ends : the tokens that end it.
    sample : draws a token of a reply. Checked calls are always greedy.
    observe : receives a reply's tokens after each new one, and returns whether to stop.
    """

    limit: int
    ends: Collection[int]
    sample: Choose = lambda logprobs_V, ids: int(logprobs_V.argmax())
    observe: Callable[[Sequence[int]], bool] = lambda ids: False


class TurnWriter:
    """Writes the next turn of one conversation."""

    def __init__(self, reader: SequenceReader, conversation: Conversation, decoding: Decoding) -> None:
        conversation = narrow_conversation(reader, conversation)
        self._reader = reader
        self._conversation = conversation
        self._decoding = decoding
        self._format = conversation.format
        self._prompt = conversation.ids
        self._tools = {tool["name"]: tool for tool in conversation.shown}
        self._after_results = bool(conversation.messages[-1].calls)
        self._evidence = Evidence(conversation.messages, conversation.today)
        self._guess = Guesser(self._format, conversation.shown, self._evidence)

    def write_freely(self) -> WrittenTurn:
        """Return the turn as the model writes it, with the geometric mean of its tokens' probabilities."""
        draft = self._write_reply(Draft())
        return WrittenTurn(draft.ids, math.exp(sum(draft.logprobs) / len(draft.logprobs)))

    def write_required(self, names: Collection[str], *, is_checked: bool) -> WrittenTurn:
        """Return a call of one of these tools. Its required values stay, even if nobody stated them."""
        starts = {}
        for tool in (self._tools[name] for name in names if name in self._tools):
            empty, *others = _list_starts(self._format, json.dumps(tool))
            starts[tool["name"]] = (
                others if others and tool["parameters"].get("required") else [empty, *others]
            )
        openings = Openings(starts, weigh_shown(self._conversation))
        draft = self._write_call(openings, Draft())
        written = self._read_calls(draft)
        for name, (start, *_) in () if written else starts.items():
            is_named = draft.ids[: len(start)] == start[: len(draft.ids)]
            if is_named and not self._tools[name]["parameters"]["properties"]:  # its name is all of the call
                return WrittenTurn(encode_call(self._format, name, {}), 1.0)
        if not (is_checked and written):
            return WrittenTurn(draft.ids, 1.0)
        calls = []
        for call, check in zip(written, self._check_calls(written, draft), strict=True):
            guessed = {name: value for name, value in call["arguments"].items() if name in check.missing}
            calls.append({"name": call["name"], "arguments": check.arguments | guessed})
        return WrittenTurn(self._encode(calls=calls), 1.0)

    def write_checked(self) -> WrittenTurn:
        """Return checked calls, a question about their missing values, or the model's reply."""
        if not self._tools:
            return self.write_freely()
        starts = {name: _list_starts(self._format, json.dumps(tool)) for name, tool in self._tools.items()}
        openings = Openings(starts, weigh_shown(self._conversation))
        first_V, draft = self._open_call(openings)
        openers = list({rest[0] for _, rest in openings.list_rests([])})
        replying_V = first_V.index_fill(0, torch.tensor(openers, device=first_V.device), -math.inf)
        findings = Findings(float(first_V[openers].logsumexp(0) - replying_V.logsumexp(0)))
        if findings.log_odds > (0 if self._after_results else MIN_LOG_ODDS):
            turn, findings = self._decide(self._write_call(openings, draft), findings)
            if turn:
                return turn
        reply = Draft()
        reply.add(self._decoding.sample(replying_V, []), first_V)
        reading = self._read_turn(self._write_reply(reply))
        if not (reading.calls or reading.problem):
            return self._rate_turn(reply.ids, findings, is_call=False)
        turn, findings = self._decide(reply, Findings(-MIN_LOG_ODDS))  # a call after some text
        return turn or self._rate_turn(self._encode(DECLINE), findings, is_call=False)

    def _rate_turn(self, ids: list[int], findings: Findings, *, is_call: bool) -> WrittenTurn:
        probability = estimate_call(findings, after_results=self._after_results)
        return WrittenTurn(ids, probability if is_call else 1 - probability)

    def _encode(self, text: str = "", calls: Sequence[Call] = ()) -> list[int]:
        return encode_turn(self._format, Message("assistant", text, calls))

    def _decide(self, draft: Draft, findings: Findings) -> tuple[WrittenTurn | None, Findings]:
        """Return the turn that follows from a written call, or None if the model shall reply, and all findings."""
        is_wanted = findings.log_odds > 0
        if is_wanted and draft.ids[-1] not in self._decoding.ends:  # the caller reports the token limit
            return self._rate_turn(draft.ids, findings, is_call=True), findings
        checks = self._check_calls(self._read_calls(draft), draft)
        if len(checks) == 1 and findings.log_odds > REMINDER_LOG_ODDS:
            checks = [self._remind(checks[0])]
        if incomplete := next((check for check in checks if check.missing), None):
            question = self._rate_turn(self._encode(_ask_for(incomplete)), findings, is_call=False)
            return question if is_wanted else None, findings
        calls = [{"name": check.tool["name"], "arguments": check.arguments} for check in checks]
        earlier = [call for message in self._conversation.messages for call in message.calls]
        if not calls or (not is_wanted and any(call in earlier for call in calls)):
            return None, findings
        findings = Findings(findings.log_odds, True, any(check.is_inferred for check in checks))
        turn = self._rate_turn(self._encode(calls=calls), findings, is_call=True)
        return turn if turn.confidence >= 0.5 else None, findings

    def _remind(self, check: CheckedCall) -> CheckedCall:
        """Return a call with the required values that the model has skipped, if it copies them when made to go on."""
        if len(check.missing) > MAX_REMINDERS or set(check.missing) & check.written.keys():
            return check
        current = check
        for name in check.missing:
            if name not in current.missing:
                continue
            start = _start_value(self._format, check.tool["name"], current.arguments, name)
            if len(start) >= self._decoding.limit:
                return check
            draft = self._write_call(Openings({}, {}), Draft(start, [0.0] * len(start)))
            calls = self._read_calls(draft)[:1]
            if not calls or not (current := self._check_calls(calls, draft)[0]).is_copied(name):
                return check
        return current

    def _open_call(self, openings: Openings) -> tuple[torch.Tensor, Draft]:
        """Return the log-probabilities [V] of the turn's first token, and the tokens with which all calls start."""
        shared = commonprefix([start[:-1] for _, start in openings.list_rests([])])
        opening = list(shared[: self._decoding.limit - 1])
        if not (opening and self._reader.can_crop):
            return self._reader.read(self._prompt)[0], Draft()
        states = self._reader.read_states([*self._prompt, *opening], len(opening) + 1)
        first_V, next_V = self._reader.project(states[[0, -1]])
        draft = Draft(opening, [0.0] * len(opening))
        draft.add(openings.choose(next_V, opening), next_V)
        return first_V, draft

    def _write_call(self, openings: Openings, draft: Draft) -> Draft:
        def guess(ids: Sequence[int]) -> Sequence[int]:
            rests = [rest for _, rest in openings.list_rests(ids)]
            return (
                rests[min(1, len(rests) - 1)] if any(rests) else self._guess(ids)
            )  # the first has no arguments

        extend_draft(self._reader, self._prompt, draft, openings.choose, guess, self._is_finished)
        return draft

    def _write_reply(self, draft: Draft) -> Draft:
        def is_finished(ids: Sequence[int]) -> bool:
            return self._decoding.observe(ids) or self._is_finished(ids)

        extend_draft(self._reader, self._prompt, draft, self._decoding.sample, self._guess, is_finished)
        return draft

    def _is_finished(self, ids: Sequence[int]) -> bool:
        return ids[-1] in self._decoding.ends or len(ids) >= self._decoding.limit

    def _read_turn(self, draft: Draft) -> Turn:
        """Return the reading of a turn; an empty one if it was cut off."""
        if draft.ids[-1] not in self._decoding.ends:
            return Turn("")
        return self._format.read_turn(draft.ids, self._prompt, list(self._tools.values()))

    def _read_calls(self, draft: Draft) -> list[Call]:
        """Return a turn's calls of offered tools, without repetitions."""
        calls = self._read_turn(draft).calls
        return [
            one for index, one in enumerate(calls) if one["name"] in self._tools and one not in calls[:index]
        ]

    def _check_calls(self, calls: Sequence[Call], draft: Draft) -> list[CheckedCall]:
        checks = []
        start = 0
        for call in calls:
            author = CallAuthor(self._reader, self._conversation, draft, call["name"], start)
            checks.append(CheckedCall(self._evidence, author, self._tools[call["name"]], call["arguments"]))
            start = author.start
        return checks


@lru_cache(maxsize=1024)
def _list_starts(tool_format: ToolFormat, signature: str) -> list[list[int]]:
    """Return a tool's call without arguments, and then its starts up to the value of each parameter."""
    tool = json.loads(signature)

    required = tool["parameters"].get("required", ())
    names = sorted(tool["parameters"]["properties"], key=lambda name: name not in required)
    empty = encode_call(tool_format, tool["name"], {})
    return [empty[:-1], *(_start_value(tool_format, tool["name"], {}, name) for name in names)]


def _start_value(tool_format: ToolFormat, tool: str, before: Arguments, name: str) -> list[int]:
    """Return the tokens of a call up to a parameter's value, which may be of any type."""
    values: list[object] = ["text", 1, []]
    return list(commonprefix([encode_call(tool_format, tool, before | {name: value}) for value in values]))


def _ask_for(check: CheckedCall) -> str:
    """Return a question about a call's missing values."""
    schemas = check.tool["parameters"]["properties"]
    parts = []
    for name in check.missing[:MAX_NAMED]:
        choices = schemas.get(name, {}).get("enum", ())
        listed = f" ({', '.join(map(str, choices))})" if 0 < len(choices) <= MAX_CHOICES else ""
        parts.append(f"the {name.replace('_', ' ')}{listed}")
    return f"Could you tell me {' and '.join(parts)}?"
