"""An agent's answers to awarded questions, with the run's prompts. Local runs and devices share this code."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

import numpy as np

from symphony_fl.build.learners import task_form
from symphony_fl.config.options import Recipe
from symphony_fl.data.templates import parse_template
from symphony_fl.learning.feedback.records import Record
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.guidance import Experts
from symphony_fl.learning.prompts.task_form import ConversationError
from symphony_fl.learning.skills import SkillError, Task, get_skill
from symphony_fl.learning.skills.databases.skill import DatabaseSkill
from symphony_fl.learning.skills.datasets.documents import DocumentSkill
from symphony_fl.requests.payload import Question, Reply, prepare_task
from symphony_fl.requests.request import Chat
from symphony_fl.serving.answer_reader import AnswerReader
from symphony_fl.serving.completions import Job, complete_jobs
from symphony_fl.serving.query_results import describe_result
from symphony_fl.serving.retrieval import retrieve_passage
from symphony_fl.society.calibration import calibrated

MAX_BATCH = 16  # questions that are generated together

logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class Order:
    """An awarded question, its deadline in Unix time, and the receiver of partial answers."""

    question: Question
    deadline: float = math.inf
    report: Callable[[bytes], None] = lambda payload: None


@dataclass(frozen=True)
class Responder:
    """One agent, whose adapter is in `policy`.

    Attributes
    ----------
    skills : the skills that it answers.
    curve : the calibration of its confidence.
    quotes_documents : whether its owner allows answers from its documents and databases.
    queries_databases : whether it answers from its databases anyway, because the owner is asking.
    """

    policy: Policy
    recipe: Recipe
    agent: int
    skills: Sequence[str]
    curve: np.ndarray
    experts: Experts
    quotes_documents: bool = False
    queries_databases: bool = False

    def answer(self, orders: Sequence[Order]) -> list[bytes | None]:
        """Generate the replies in batches, and return each one serialized, with a calibrated confidence.

        A reply is None if the agent declines the question, misses its deadline or fails to generate.
        """
        jobs, details = [], []
        for index, order in enumerate(orders):
            asked, source = self._add_passage(order.question)
            task, guides = (None, ()) if asked is None else self._prepare_task(asked)
            if task is None:
                continue
            chat = order.question.chat or Chat()
            try:
                prompt = task_form(self.recipe).prompt(self.policy.base, task, chat.history)
            except ConversationError as error:
                logger.warning("declined a request: %s", error)
                continue
            reader = AnswerReader(self.recipe, get_skill(task.skill))
            jobs.append(
                Job(
                    replace(prompt, stop=(*prompt.stop, *chat.stop)),
                    max(self.recipe.learner.max_new_tokens, get_skill(task.skill).max_new_tokens),
                    chat,
                    order.deadline,
                    lambda reply, order=order: order.report(reply.to_bytes(order.question)),  # type: ignore[misc]
                    reader if chat.constrain and not reader.is_verbatim else None,
                )
            )
            details.append((index, source, guides))
        payloads: list[bytes | None] = [None] * len(orders)
        for (index, source, guides), reply in zip(details, complete_jobs(self.policy, jobs), strict=True):
            if reply is None:
                continue
            if guides and reply.completions:
                self.experts.check(guides, reply.completions[0].text)
            confidence = float(calibrated(np.array([reply.confidence]), self.curve)[0])
            reply = replace(
                self._add_rows(orders[index].question, reply), confidence=confidence, source=source
            )
            payloads[index] = reply.to_bytes(orders[index].question)
        return payloads

    def _get_database_skill(self, asked: Question) -> DatabaseSkill | None:
        """Return the question's skill, bound to this agent's database; None unless it is a database skill on offer."""
        skill = get_skill(asked.skill) if asked.skill in self.skills else None
        return replace(skill, agent=self.agent) if isinstance(skill, DatabaseSkill) else None

    def _prepare_task(self, asked: Question) -> tuple[Task | None, Sequence[Record]]:
        """Return a question's task, or None to decline, and the experts' guidance records that its prompt includes.

        Even a query reveals names and values, so a question about a database needs the owner's consent.
        """
        if (skill := self._get_database_skill(asked)) is None:
            return prepare_task(asked, self.skills, self.experts)
        try:
            if self.quotes_documents or self.queries_databases:
                return skill.request(asked.words()), ()
            logger.warning(
                "declined a request about a database; its owner can allow them with --quote-documents"
            )
        except SkillError as error:
            logger.warning("declined a request: %s", error)
        return None, ()

    def _add_rows(self, asked: Question, reply: Reply) -> Reply:
        """Run each SQL query of a reply about a database, and append its result as text. Leave other replies alone."""
        if (skill := self._get_database_skill(asked)) is None:
            return reply
        texts = [f"{one.text}\n{describe_result(skill.schema, one.text)}" for one in reply.completions]
        completions = (replace(one, text=text) for one, text in zip(reply.completions, texts, strict=True))
        return replace(reply, completions=tuple(completions))

    def _add_passage(self, asked: Question) -> tuple[Question | None, str]:
        """Prepend context to a bare question about documents: the request's document, or else a retrieved passage.

        Return the question and the name of a retrieved document, or "". Retrieval needs the owner's consent; if it
        finds nothing, the question is None and the agent declines.
        """
        skill = get_skill(asked.skill) if asked.skill in self.skills else None
        if not isinstance(skill, DocumentSkill):
            return asked, ""
        separator = parse_template(skill.template).literals[1]
        if separator in asked.question:
            return asked, ""
        if asked.document:
            return replace(asked, question=asked.document + separator + asked.question, document=""), ""
        if not self.quotes_documents:
            return asked, ""
        try:
            passage = retrieve_passage(skill, self.agent, asked.question)
        except SkillError as error:
            logger.warning("declined a request: %s", error)
            return None, ""
        if passage is None:  # another agent may have one
            return None, ""
        return replace(asked, question=passage.text + separator + asked.question), passage.document
