"""An agent's answers to awarded questions, with the run's prompts. Local runs and devices share this code."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

import numpy as np

from symphony_fl.build.learners import task_form
from symphony_fl.config.options import Recipe
from symphony_fl.learning.feedback.records import Record
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.guidance import Experts
from symphony_fl.learning.prompts.task_form import ConversationError
from symphony_fl.learning.skills import SkillError, Task, get_skill
from symphony_fl.learning.skills.base import MIN_SUPPORT, NOT_SURE
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.requests.payload import Question, Reply, prepare_task
from symphony_fl.requests.request import Chat
from symphony_fl.serving.answer_reader import AnswerReader
from symphony_fl.serving.completions import Job, complete_jobs
from symphony_fl.serving.tools.answers import answer_turn
from symphony_fl.society.calibration import calibrated

MAX_BATCH = 16  # questions that are generated together

logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class Order:
    """An awarded question, its deadline in Unix time, and the receiver of partial answers."""

    question: Question
    deadline: float = math.inf
    report: Callable[[bytes], None] = lambda payload: None

    def report_draft(self, reply: Reply) -> None:
        """Serialize a partial answer and report it."""
        self.report(reply.to_bytes(self.question))


@dataclass(frozen=True)
class Responder:
    """One agent, whose adapter is in `policy`.

    Attributes
    ----------
    skills : the skills that it answers.
    curve : the calibration of its confidence.
    quotes_documents : whether its owner allows answers from its documents and databases.
    queries_databases : whether it answers from its databases anyway and runs its tools, because the owner is asking.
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
        jobs = []
        details = []
        payloads: list[bytes | None] = [None] * len(orders)
        for index, order in enumerate(orders):
            try:
                prepared, guides, source = self._prepare_job(order)
            except (ConversationError, SkillError) as error:
                logger.warning("declined a request: %s", error)
                continue
            if isinstance(prepared, Reply):
                payloads[index] = prepared.to_bytes(order.question)
            elif prepared is not None:
                jobs.append(replace(prepared, deadline=order.deadline, report=order.report_draft))
                details.append((index, source, guides))
        for (index, source, guides), job, reply in zip(
            details, jobs, complete_jobs(self.policy, jobs), strict=True
        ):
            if reply is None:
                continue
            if guides and reply.completions:
                self.experts.check(guides, reply.completions[0].text)
            confidence = float(calibrated(np.array([reply.confidence]), self.curve)[0])
            is_unsure = job.prompt.vote is not None and reply.confidence < MIN_SUPPORT
            reply = self._describe_answers(orders[index].question, reply, is_unsure)
            reply = replace(reply, confidence=confidence, source=source)
            payloads[index] = reply.to_bytes(orders[index].question)
        return payloads

    def _prepare_job(self, order: Order) -> tuple[Job | Reply | None, Sequence[Record], str]:
        """Return a question's job, its reply if it has tools, or None to decline, and the rest of `_prepare_task`."""
        asked = order.question
        if asked.skill not in self.skills:
            return None, (), ""
        chat = asked.chat or Chat()
        form = task_form(self.recipe)
        skill = get_skill(asked.skill)
        limit = max(self.recipe.learner.max_new_tokens, skill.max_new_tokens)
        if chat.tools is not None:
            return (
                answer_turn(self.policy, form, skill, chat, limit, order.deadline, order.report_draft),
                (),
                "",
            )
        task, guides, source = self._prepare_task(asked)
        if task is None:
            return None, (), ""
        prompt = form.prompt(self.policy.base, task, chat.history).mark_input(asked.question)
        prompt = replace(
            prompt, stop=(*prompt.stop, *chat.stop), vote=prompt.vote if chat.constrain else None
        )
        reader = AnswerReader(self.recipe, skill)
        is_read = chat.constrain and not reader.is_verbatim
        return Job(prompt, limit, chat, reader=reader if is_read else None), guides, source

    def _get_own_skill(self, asked: Question) -> PromptAnswer | None:
        """Return the question's skill with this agent's data; None unless it is on offer and has a source."""
        skill = get_skill(asked.skill) if asked.skill in self.skills else None
        return replace(skill, agent=self.agent) if isinstance(skill, PromptAnswer) else None

    def _prepare_task(self, asked: Question) -> tuple[Task | None, Sequence[Record], str]:
        """Return a question's task or None to decline, the guidance in its prompt, and the name of a quoted file.

        Raises SkillError if the agent's data is unreadable, or if it would be revealed without the owner's consent.
        """
        if (skill := self._get_own_skill(asked)) is None:
            return *prepare_task(asked, self.skills, self.experts), ""
        if skill.runs_tools:
            if not self.queries_databases:
                raise SkillError("only the owner's own requests may drive an environment's tools")
            return skill.request(asked.words()), (), ""
        if skill.reads_source:
            if not (self.quotes_documents or self.queries_databases):
                raise SkillError(
                    "it would reveal private data; the owner can allow that with --quote-documents"
                )
            return skill.request(asked.words()), (), ""
        question, source = skill.add_context(asked.question, asked.document, may_quote=self.quotes_documents)
        if question != asked.question:
            if not question:
                return None, (), ""
            asked = replace(asked, question=question, document="")
        return *prepare_task(asked, self.skills, self.experts), source

    def _describe_answers(self, asked: Question, reply: Reply, is_unsure: bool) -> Reply:
        """Append the skill's description, such as a query's rows, to each completion."""
        if (skill := self._get_own_skill(asked)) is None:
            return reply
        notes = [
            (one, skill.describe_answer(one.text) + f"\n{NOT_SURE}" * is_unsure) for one in reply.completions
        ]
        completions = (replace(one, text=f"{one.text}\n{note}") if note else one for one, note in notes)
        return replace(reply, completions=tuple(completions))
