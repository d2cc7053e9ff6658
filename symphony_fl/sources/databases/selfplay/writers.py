"""Writers of a query's question: the agent's own adapter, a larger local model, or a model behind an endpoint."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

import numpy as np

from symphony_fl.config.rows import WRITER_KEY_VARIABLE
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.task_form import Messages
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.selfplay.chat_writer import ChatWriter
from symphony_fl.sources.databases.generator import Draft
from symphony_fl.sources.databases.skill import OWN_WRITER, DatabaseSkill

MAX_TOKENS = 48
BACKWARD_PAIRS = 8  # per round
_INSTRUCTION = (
    "Rewrite the draft as a person would ask it. Keep its meaning and all its values. Reply with one line."
)
_EXAMPLES = (
    ("show the coach for the team with club Rovers", "Who coaches the Rovers?"),
    (
        "with season 1998 and position being wing, what is the most goals",
        "In the 1998 season, what were the most goals scored by a wing?",
    ),
    ("count the titles where the author is Ida Ruiz", "How many books did Ida Ruiz write?"),
    ("name the date that has Elm Park for venue", "When was the match at Elm Park played?"),
    ("which city had over 500 stores", "Which cities have more than 500 stores?"),
)


class Writer(Protocol):
    """A source of questions for queries."""

    def write(
        self, gradient: PolicyGradient, skill: DatabaseSkill, drafts: Sequence[Draft], seed: int
    ) -> list[str]:
        """Return one question per draft, or an empty text where there is none."""
        ...


class BackwardWriter:
    """The agent's adapter, trained from query to question on verified pairs: the owner's, or else the templates'."""

    def write(
        self, gradient: PolicyGradient, skill: DatabaseSkill, drafts: Sequence[Draft], seed: int
    ) -> list[str]:
        """Train the adapter for one supervised step from SQL to question, then sample a question for each draft."""
        rng = np.random.default_rng(seed)
        tasks = [task for task in (skill.generate(rng) for _ in range(BACKWARD_PAIRS)) if task.answer]
        pairs = [(task.answer, skill.extract_input(task.prompt)) for task in tasks]
        pairs = pairs or [(draft.query.to_sql(), draft.question) for draft in drafts[:BACKWARD_PAIRS]]
        gradient.imitate([(_build_backward_prompt(sql), f" {question}") for sql, question in pairs])
        prompts = [_build_backward_prompt(draft.query.to_sql()) for draft in drafts]
        return list(gradient.sample(prompts, 1, seed, MAX_TOKENS).texts)


@dataclass(frozen=True)
class LocalWriter:
    """A chat model on this machine, with the run's `device` and `dtype`."""

    name: str
    device: str
    dtype: str

    def write(
        self, gradient: PolicyGradient, skill: DatabaseSkill, drafts: Sequence[Draft], seed: int
    ) -> list[str]:
        """Paraphrase the drafts' questions."""
        return ChatWriter(self.name, WRITER_KEY_VARIABLE, self.device, self.dtype).reply(
            list(map(_build_messages, drafts)), MAX_TOKENS, seed
        )


@dataclass(frozen=True)
class EndpointWriter:
    """A chat model at `URL#MODEL`. It receives the drafts' questions, and so names and values of the database."""

    address: str

    def write(
        self, gradient: PolicyGradient, skill: DatabaseSkill, drafts: Sequence[Draft], seed: int
    ) -> list[str]:
        """Paraphrase the drafts' questions at the endpoint. A failure is logged and leaves the remaining ones empty."""
        return ChatWriter(self.address, WRITER_KEY_VARIABLE).reply(
            list(map(_build_messages, drafts)), MAX_TOKENS, seed
        )


def build_writer(name: str, device: str, dtype: str) -> Writer:
    """Return the question writer for `tasks.rows.writer`: `self` (the adapter), `URL#MODEL` or a local model."""
    if name == OWN_WRITER:
        return BackwardWriter()
    return EndpointWriter(name) if "://" in name else LocalWriter(name, device, dtype)


def _build_backward_prompt(sql: str) -> Prompt:
    """Return the prompt that asks for the one-line question that an SQL query answers."""
    return Prompt(f"SQL: {sql}\nQuestion:", ("\n",))


def _build_messages(draft: Draft) -> Messages:
    """Return the few-shot chat that asks a model to paraphrase the draft's question."""
    messages = [{"role": "system", "content": _INSTRUCTION}]
    for question, rewritten in _EXAMPLES:
        messages += [
            {"role": "user", "content": f"Draft: {question}"},
            {"role": "assistant", "content": rewritten},
        ]
    return [*messages, {"role": "user", "content": f"Draft: {draft.question}"}]
