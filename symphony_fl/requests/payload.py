"""What travels between who asks and who answers: a question to a skill, and its answer.

    question = [version, skill, question, constraints, document]
    answer   = [version, text, confidence]

Canonical msgpack, inside the signed award and answer of `society/beacons/contract.py`. The prompt does not travel: who
answers makes it from the question by its own code, so a stranger's words stand only where a question stands.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from symphony_fl import refusals
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.learning.generation import Generate, Generated
from symphony_fl.learning.judges.quoting import quoted
from symphony_fl.learning.prompts.guidance import RULE, Experts, guidance
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.base import ComputingSkill
from symphony_fl.learning.skills.requested import requested_task
from symphony_fl.learning.skipped import Unusable
from symphony_fl.requests.request import MAX_CONSTRAINTS, MAX_DOCUMENT, MAX_TEXT

logger = logging.getLogger(__name__)

_VERSION = 1


@dataclass(frozen=True)
class Question:
    """A question in a skill's own form, with what the requester sent along."""

    skill: str
    question: str
    constraints: tuple[str, ...] = ()
    document: str = ""

    def words(self, guidance: Mapping[str, str] | None = None) -> str:
        """The question with what belongs to it: constraints in the requester's words, and as data, between marks, what
        experts say of such questions and a document."""
        data = dict(guidance or {}) | ({"document": self.document} if self.document else {})
        asked = (*self.constraints, self.question)
        marked = quoted(data, asked) if data else ""
        return "\n".join(filter(None, (RULE if guidance else "", marked, *asked)))

    def to_bytes(self) -> bytes:
        return pack([_VERSION, self.skill, self.question, list(self.constraints), self.document])


def read_question(data: bytes) -> Question:
    """The question in a payload.

    Raises
    ------
    Refusal
        WrongVersion or Malformed.
    """
    fields = unpack(data, "question", _VERSION)
    if len(fields) != 5 or not isinstance(fields[3], list):
        raise refusals.Malformed("question: must have five fields")
    _, skill, question, constraints, document = fields
    texts = [
        (skill, 64),
        (question, MAX_TEXT),
        (document, MAX_DOCUMENT),
        *((one, MAX_TEXT) for one in constraints),
    ]
    if len(constraints) > MAX_CONSTRAINTS or any(
        type(text) is not str or len(text) > most for text, most in texts
    ):
        raise refusals.Malformed("question: a field is not a string, or is too long")
    return Question(skill, question, tuple(constraints), document)


def read_answer(data: bytes) -> tuple[str, float]:
    """(text, confidence in [0, 1]) of a payload. Raises Refusal as `read_question` does."""
    fields = unpack(data, "answer", _VERSION)
    if (
        len(fields) != 3
        or type(fields[1]) is not str
        or type(fields[2]) is not float
        or not 0 <= fields[2] <= 1
    ):
        raise refusals.Malformed("answer: must be a string and a confidence from 0 to 1")
    return fields[1], fields[2]


def solve(
    payload: bytes, skills: Sequence[str], generate: Generate, experts: Experts | None = None
) -> bytes | None:
    """Answer a question with any `Generate`, by the skill's plain prompt. See `answer_question`."""

    def answer(task: Task) -> Generated:
        skill = get_skill(task.skill)
        return generate([task.prompt], max_new_tokens=skill.max_new_tokens, stop=skill.stop)[0]

    return answer_question(payload, skills, answer, experts)


def answer_question(
    payload: bytes, skills: Sequence[str], answer: Callable[[Task], Generated], experts: Experts | None = None
) -> bytes | None:
    """The answer of an agent with these skills, as a payload; None where it does not take the question.

    ``experts``: say how open questions are to be answered. Where a question alone decides its answer, they do not.

    Raises
    ------
    Refusal
        The payload is malformed.
    """
    asked = read_question(payload)
    if asked.skill not in skills:
        return None
    skill = get_skill(asked.skill)
    computed = isinstance(skill, ComputingSkill) and skill.computes_answer
    guides = [] if experts is None or computed else experts.guides(asked.skill)
    task = requested_task(skill, asked.words(guidance(guides)))
    if task is None:
        return None
    try:
        written = answer(task)
    except Unusable as error:
        logger.warning("declined a request for %s: %s", skill.name, error)
        return None
    if experts is not None and guides:
        experts.check(guides, written.text)
    return pack([_VERSION, written.text, float(written.confidence)])
