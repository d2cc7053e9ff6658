"""Clarification and decomposition of a request by a language model (section 5.3).

The model names the type of an ambiguity before its question, as in AT-CoT (see `clarification.py`). Decomposition is
least-to-most prompting (Zhou et al., arXiv 2205.10625): the last step is the whole request, after the sub-questions
and their answers. A plan can therefore add context, but cannot drop a part of the request.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Annotated, Any, Literal, Protocol

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from symphony_fl.errors import printable
from symphony_fl.requests.clarification import ClarifyingQuestion
from symphony_fl.requests.request import MAX_TEXT
from symphony_fl.requests.task_graph import Part, Step, TaskGraph

MAX_SUBQUESTIONS = 4
MAX_QUESTION_LENGTH = 200  # characters
MAX_PLAN_TOKENS = 256
_REFERENCE = re.compile(r"#([0-9]+)")

logger = logging.getLogger(__name__)

Messages = Sequence[Mapping[str, str]]
_Question = Annotated[str, Field(max_length=MAX_QUESTION_LENGTH)]


class PlanError(Exception):
    """The planner's model returned no usable plan."""


class CompleteJson(Protocol):
    """A chat model whose output follows a JSON schema."""

    def __call__(self, messages: Messages, schema: Mapping[str, Any], max_tokens: int) -> str:
        """Return the reply, which is untrusted. Raises PlanError."""
        ...


class Plan(BaseModel):
    """A clarifying question, or the sub-questions of a request, or neither."""

    model_config = ConfigDict(extra="forbid", frozen=True, strict=True)

    ambiguity: Literal["none", "semantic", "specify", "generalise"]
    question: _Question
    steps: Annotated[tuple[_Question, ...], Field(max_length=MAX_SUBQUESTIONS)]

    def to_question(self) -> ClarifyingQuestion | None:
        """Return the clarifying question, if the plan has one."""
        if self.ambiguity == "none" or not self.question.strip():
            return None
        return ClarifyingQuestion(self.ambiguity, 0, printable(self.question))


def _decompose(*steps: str) -> Plan:
    """Return a plan with these sub-questions and no clarifying question."""
    return Plan(ambiguity="none", question="", steps=steps)


_WHOLE = _decompose()
_INSTRUCTION = (
    "Plan how to answer the user's request; do not answer it. Reply in JSON. If it cannot be answered without more "
    "information, name the ambiguity (semantic: several meanings, specify: a detail is missing, generalise: too "
    "narrow) and ask one question. If it needs several facts, list simple questions as steps, where #1 stands for "
    "the answer to step 1. Otherwise leave both empty. The steps go to agents with these skills: "
)
_DEMONSTRATIONS = (  # model-written
    (
        "In which city was the director of Alien born?",
        _decompose("Who directed Alien?", "In which city was #1 born?"),
    ),
    (
        "When did he win it?",
        Plan(ambiguity="specify", question="Who do you mean, and which prize?", steps=()),
    ),
    ("What is the capital of Peru?", _WHOLE),
    (
        "Which was founded first, Nokia or Siemens?",
        _decompose("When was Nokia founded?", "When was Siemens founded?"),
    ),
    (
        "The author of Dracula managed a theatre that stands on which street?",
        _decompose("Who wrote Dracula?", "Which theatre did #1 manage?", "On which street is #2?"),
    ),
)


class Planner:
    """Ask a language model for plans.

    Parameters
    ----------
    complete : the model.
    summaries : descriptions of the skills that answer the steps.
    """

    def __init__(self, complete: CompleteJson, summaries: Sequence[str]) -> None:
        self._complete = complete
        self._messages = [{"role": "system", "content": f"{_INSTRUCTION}{'; '.join(summaries)}."}]
        for request, plan in _DEMONSTRATIONS:
            self._messages.append({"role": "user", "content": request})
            self._messages.append({"role": "assistant", "content": plan.model_dump_json()})
        self._get_plan = lru_cache(maxsize=256)(self._request_plan)  # a dialogue is replayed with every reply

    def plan(self, text: str) -> Plan:
        """Return the model's clarifying question or sub-questions for a request, cached by text.

        On failure, log the reason and return an empty plan, which is not cached.
        """
        try:
            return self._get_plan(text)
        except PlanError as error:
            logger.warning("the planner failed, so the request is answered whole: %s", printable(str(error)))
            return _WHOLE

    def _request_plan(self, text: str) -> Plan:
        """Ask the model for a plan, and validate it.

        Raises PlanError if it breaks the schema, a step is blank, unprintable or refers to no earlier step, or the
        request with its steps exceeds half of `MAX_TEXT`.
        """
        messages = [*self._messages, {"role": "user", "content": text}]
        try:
            plan = Plan.model_validate_json(
                self._complete(messages, Plan.model_json_schema(), MAX_PLAN_TOKENS)
            )
        except ValidationError as error:
            raise PlanError(f"its reply does not match the schema ({error.errors()[0]['type']})") from None
        for index, step in enumerate(plan.steps):
            if not step.strip() or not step.isprintable():
                raise PlanError(f"step {index + 1} is blank or has control characters")
            if any(not 1 <= int(reference) <= index for reference in _REFERENCE.findall(step)):
                raise PlanError(f"step {index + 1} refers to a step that does not precede it")
        if plan.steps and len(text) + sum(map(len, plan.steps)) > MAX_TEXT // 2:
            raise PlanError("the request is too long to add the answers of its steps")
        return plan


def build_graph(whole: Step, subquestions: Sequence[tuple[str, str]]) -> TaskGraph:
    """Return a graph of validated (skill, sub-question) pairs, followed by the request `whole` with their answers.

    `whole` alone is the graph's fallback, or its only step if there are fewer than two sub-questions.
    """
    if len(subquestions) < 2:  # a single step only rephrases the request
        return TaskGraph((whole,))
    steps = [Step(skill, _parse_references(text)) for skill, text in subquestions]
    context = [part for index, step in enumerate(steps) for part in (*step.question, " ", index, "\n")]
    return TaskGraph((*steps, Step(whole.skill, (*context, *whole.question))), fallback=whole)


def _parse_references(text: str) -> tuple[Part, ...]:
    """Split a sub-question into literal text and step indices: "#1" becomes the integer 0."""
    parts = enumerate(_REFERENCE.split(text))
    return tuple(int(part) - 1 if index % 2 else part for index, part in parts if part)
