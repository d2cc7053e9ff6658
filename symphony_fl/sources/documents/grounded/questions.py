"""The format of a proposed question, and the checks that need no model."""

from __future__ import annotations

import re
from typing import NamedTuple, cast

from symphony_fl.data.examples import Example
from symphony_fl.data.templates import parse_template
from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.metrics import normalise_answer
from symphony_fl.sources.documents.skill import DocumentSkill

MAX_PROPOSAL_TOKENS = 40
MAX_ANSWER_WORDS = 10
MAX_LEAK = 0.5  # share of the answer's words that the question must not reach
MIN_OVERLAP = 0.6  # share of the question's words that must occur in the passage
_STEM = 4  # shorter words are mostly function words; longer ones are compared by this prefix
_PROPOSAL = re.compile(r"(?P<question>[^\n?？]+[?？])\s*Answer:(?P<answer>[^\n]+)\s*")
_PREPOSITIONS = frozenset({"at", "by", "for", "from", "in", "of", "on", "to", "with"})
_ASKS_NUMBER = re.compile(r"\b(how many|(what|which) (year|percent(age)?))\b", re.IGNORECASE)
_NUMBER = re.compile(
    r"\d|\b(no|none|one|two|three|four|five|six|seven|eight|nine|ten|eleven|twelve|\w+teen|half"
    r"|(twen|thir|for|fif|six|seven|eigh|nine)ty|(dozen|hundred|thousand|million|billion)s?)\b",
    re.IGNORECASE,
)


class Question(NamedTuple):
    """A question about a passage, and its answer."""

    context: str
    question: str
    answer: str


def build_task(skill: str, question: Question, level: int = 1) -> Task:
    """Return a question as a task, rendered by the template of a document skill."""
    owner = cast(DocumentSkill, get_skill(skill))
    template = parse_template(owner.template)
    prompt = template.render([question.context, question.question])
    row = Example(0, prompt, (), (question.answer,), question._asdict()) if owner.rewards else None
    return Task(skill, prompt, question.answer, level, "proposed", row)


def build_proposer_prompt(base: Base, form: TaskForm, context: str) -> Prompt:
    """Return the prompt that asks for a question and its answer span.

    The question comes first: given a span, small models repeat it or ask about something else.
    """
    text = f"Ask a question about the text, then quote its answer.\nText: {context}"
    return form.question(base, text) if form.chat else Prompt(f"{text}\n", ("\n",))


def format_proposal(question: Question) -> str:
    """Return a question as the proposer should write it."""
    return f"{question.question} Answer: {question.answer}"


def parse_proposal(context: str, text: str) -> Question | None:
    """Return the proposed question with its answer as the passage spells it; None unless the answer is a span."""
    match = _PROPOSAL.fullmatch(text)
    answer = match["answer"].strip(" .,;") if match else ""
    if match is None or not normalise_answer(answer):
        return None
    span = re.search(rf"(?<!\w)(?<!\d[.,]){re.escape(answer)}(?!\w|[.,]\d)", context, re.IGNORECASE)
    return Question(context, match["question"].strip(), span[0]) if span else None


def find_text_fault(proposal: Question) -> str:
    """Return the reason to reject a question by its text alone, or an empty string."""
    answer, question = (normalise_answer(text).split() for text in (proposal.answer, proposal.question))
    if len(answer) > MAX_ANSWER_WORDS:
        return "long_answer"
    content = [word for word in answer if word not in _PREPOSITIONS]
    if sum(word in question for word in content) >= MAX_LEAK * len(content):
        return "leaked_answer"
    if _ASKS_NUMBER.search(proposal.question) and not _NUMBER.search(proposal.answer):
        return "wrong_type"
    stems = {word[:_STEM] for word in normalise_answer(proposal.context).split()}
    # The first two words mostly name the kind of answer: "how many", "which year".
    words = [word[:_STEM] for word in question[2:] if len(word) >= _STEM]
    if not words or sum(word in stems for word in words) < MIN_OVERLAP * len(words):
        return "off_topic"
    return ""
