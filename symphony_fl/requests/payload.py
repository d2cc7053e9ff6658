"""The wire format of a question to a skill and of its answer.

    question = [1, skill, question, constraints, document], and for a chat request its options as JSON
    answer   = [1, text, confidence]
    reply    = [1, [[text, tokens, truncated], ...], confidence, prompt tokens, source]

With tools, a reply ends with two more fields: `[[[[name, arguments], ...], invalid call], ...]` and a problem.

An agent sends the longer `reply` only to a chat request, with a source or with a replaced answer. A text without
tokens, after a prompt with tokens, is a replaced answer.
The encoding is canonical msgpack, inside the signed award and answer of
`society/beacons/contract.py`. No prompt is sent: the answering agent builds it with its own code, so
untrusted text appears only in the question's slot.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any

from symphony_fl import refusals
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.learning.feedback.records import Record
from symphony_fl.learning.generation import Generate
from symphony_fl.learning.judges.quoting import quoted
from symphony_fl.learning.prompts.guidance import RULE, Experts, guidance
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.base import ComputingSkill
from symphony_fl.learning.skills.requested import requested_task
from symphony_fl.learning.skipped import Unusable
from symphony_fl.requests.aggregation import Completion
from symphony_fl.requests.request import MAX_COMPLETIONS, MAX_CONSTRAINTS, MAX_DOCUMENT, MAX_TEXT, Chat
from symphony_fl.requests.tool_use import MAX_CALLS, ToolCall, ToolUse

logger = logging.getLogger(__name__)

MAX_SOURCE = 300  # characters of a document's name
MAX_PROBLEM = 300  # characters of the reason for a rejection
_VERSION = 1


@dataclass(frozen=True)
class Question:
    """A question in a skill's own form, with the requester's constraints, document and chat options."""

    skill: str
    question: str
    constraints: tuple[str, ...] = ()
    document: str = ""
    chat: Chat | None = None

    @property
    def tools(self) -> ToolUse | None:
        """The client's tools and conversation, if it sent any."""
        return None if self.chat is None else self.chat.tools

    def words(self, guidance: Mapping[str, str] | None = None) -> str:
        """Return the text to prompt with: `guidance` and the document quoted as data, then constraints and question.

        `guidance` maps labels to the texts of expert guides.
        """
        data = dict(guidance or {}) | ({"document": self.document} if self.document else {})
        asked = (*self.constraints, self.question)
        marked = quoted(data, asked) if data else ""
        return "\n".join(filter(None, (RULE if guidance else "", marked, *asked)))

    def to_bytes(self) -> bytes:
        """Serialize the question for `read_question`."""
        chat = [] if self.chat is None else [json.dumps(asdict(self.chat), ensure_ascii=False)]
        return pack([_VERSION, self.skill, self.question, list(self.constraints), self.document, *chat])


@dataclass(frozen=True)
class Reply:
    """An agent's completions of one prompt.

    There are none if the prompt exceeds the model's context, or if there is a `problem` with a client's tools.
    """

    completions: tuple[Completion, ...]
    confidence: float = 0.0
    prompt_tokens: int = 0
    source: str = ""
    problem: str = ""

    def to_bytes(self, question: Question) -> bytes:
        """Serialize the reply for `read_reply`.

        Without chat options in `question`, a source or a replacement, only the first text and confidence are encoded.
        """
        if (
            question.chat is None
            and not self.source
            and self.completions
            and not self.completions[0].replaced
        ):
            return pack([_VERSION, self.completions[0].text, self.confidence])
        completions = [[one.text, one.tokens, one.truncated] for one in self.completions]
        fields = [_VERSION, completions, self.confidence, self.prompt_tokens, self.source[:MAX_SOURCE]]
        if question.tools is not None:
            fields += [list(map(_write_calls, self.completions)), self.problem[:MAX_PROBLEM]]
        return pack(fields)


def read_question(data: bytes) -> Question:
    """Decode and validate the output of `Question.to_bytes`.

    Raises
    ------
    Refusal
        WrongVersion or Malformed.
    """
    fields = unpack(data, "question", _VERSION)
    if len(fields) not in (5, 6) or not isinstance(fields[3], list):
        raise refusals.Malformed("question: must have five fields, and may have chat options")
    _, skill, question, constraints, document, *options = fields
    texts = [
        (skill, 64),
        (question, MAX_TEXT),
        (document, MAX_DOCUMENT),
        *((constraint, MAX_TEXT) for constraint in constraints),
    ]
    if len(constraints) > MAX_CONSTRAINTS or any(
        type(text) is not str or len(text) > limit for text, limit in texts
    ):
        raise refusals.Malformed("question: a field is not a string, or is too long")
    try:
        chat = Chat.from_dict(json.loads(options[0])) if options else None
    except (TypeError, ValueError, RecursionError) as error:
        raise refusals.Malformed(f"question: {error}") from None
    return Question(skill, question, tuple(constraints), document, chat)


def read_reply(data: bytes) -> Reply:
    """Decode the short or long form of `Reply.to_bytes`. Raises WrongVersion or Malformed."""
    _, *fields = unpack(data, "answer", _VERSION)
    if [type(field) for field in fields] == [str, float]:
        fields = [[[fields[0], 0, False]], fields[1], 0, ""]
    extension = fields[4:]
    fields = fields[:4]
    if [type(field) for field in fields] != [list, float, int, str] or not 0 <= fields[1] <= 1:
        raise refusals.Malformed("answer: must be a string and a confidence from 0 to 1")
    rows, confidence, prompt_tokens, source = fields
    if (
        len(rows) > MAX_COMPLETIONS
        or len(source) > MAX_SOURCE
        or any(type(row) is not list or list(map(type, row)) != [str, int, bool] for row in rows)
        or not all(0 <= count < 1 << 31 for count in (prompt_tokens, *(row[1] for row in rows)))
    ):
        raise refusals.Malformed("answer: a completion, token count or source is out of range")
    completions = (
        Completion(text, tokens, cut, prompt_tokens > 0 and not tokens) for text, tokens, cut in rows
    )
    reply = Reply(tuple(completions), confidence, prompt_tokens, source)
    return _extend_reply(reply, extension) if extension else reply


def _write_calls(completion: Completion) -> list[Any]:
    return [[[call.name, call.arguments] for call in completion.calls], completion.invalid_call]


def _extend_reply(reply: Reply, extension: Sequence[Any]) -> Reply:
    """Add the calls and the problem of a reply to a question with tools. Raises Malformed."""
    if list(map(type, extension)) != [list, str] or len(extension[1]) > MAX_PROBLEM:
        raise refusals.Malformed("answer: must end with its tool calls and a short problem")
    rows, problem = extension
    completions = []
    try:
        for completion, (pairs, is_invalid) in zip(reply.completions, rows, strict=True):
            if len(pairs) > MAX_CALLS or type(is_invalid) is not bool:
                raise ValueError("out of range")
            calls = tuple(ToolCall(name, arguments) for name, arguments in pairs)
            completions.append(replace(completion, calls=calls, invalid_call=is_invalid))
    except TypeError, ValueError:
        raise refusals.Malformed("answer: a tool call is malformed") from None
    return replace(reply, completions=tuple(completions), problem=problem)


def read_answer(data: bytes) -> tuple[str, float]:
    """Decode the output of `Reply.to_bytes` as (first completion's text, confidence in [0, 1]).

    Raises WrongVersion, or Malformed if the reply is invalid or has no completion.
    """
    reply = read_reply(data)
    if not reply.completions:
        raise refusals.Malformed("answer: has no text")
    return reply.completions[0].text, reply.confidence


def computes_answer(skill: str) -> bool:
    """Return whether a skill's question alone decides its answer, so that guides and history cannot apply."""
    owner = get_skill(skill)
    return isinstance(owner, ComputingSkill) and owner.computes_answer


def prepare_task(
    asked: Question, skills: Sequence[str], experts: Experts | None
) -> tuple[Task | None, Sequence[Record]]:
    """Return the task for a question, and the guides of `experts` that its prompt includes.

    The task is None if the question's skill is not among `skills` or does not accept it.
    """
    if asked.skill not in skills:
        return None, ()
    guides = [] if experts is None or computes_answer(asked.skill) else experts.guides(asked.skill)
    return requested_task(get_skill(asked.skill), asked.words(guidance(guides))), guides


def solve(
    payload: bytes, skills: Sequence[str], generate: Generate, experts: Experts | None = None
) -> bytes | None:
    """Generate an answer to a serialized question from its skill's plain prompt, and return the serialized reply.

    Returns None for a question that these skills do not take, and for a chat request.

    Raises
    ------
    Refusal
        The payload is malformed.
    """
    asked = read_question(payload)
    task, guides = prepare_task(asked, skills, experts)
    if task is None or asked.chat is not None:
        return None
    skill = get_skill(task.skill)
    try:
        (written,) = generate([task.prompt], max_new_tokens=skill.max_new_tokens, stop=skill.stop)
    except Unusable as error:
        logger.warning("declined a request for %s: %s", skill.name, error)
        return None
    if experts is not None and guides:
        experts.check(guides, written.text)
    return Reply((Completion(written.text),), float(written.confidence)).to_bytes(asked)
