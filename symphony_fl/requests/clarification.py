"""Detection of unclear requests, and the choice of a clarifying question (section 5.3.1, 2).

AT-CoT (Tang, Soulier and Guigue, "Clarifying Ambiguities: On the Role of Ambiguity Types in Prompting Methods
for Clarification Generation", arXiv 2504.12113): first determine the type of ambiguity, then ask a question
that fits it. The types are used as follows:

    semantic    several skills match about equally        offer a choice between them
    specify     the skill's argument is missing           ask an open question for it
    generalise  the skill does not accept the argument    name the skill and ask for another

One question is asked at a time, about the first clause that needs one.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Literal

from symphony_fl.requests.interpretation import Clause, Interpreter
from symphony_fl.requests.request import RequestError

Ambiguity = Literal["semantic", "specify", "generalise"]


@dataclass(frozen=True)
class ClarifyingQuestion:
    """A question to the requester.

    Attributes
    ----------
    ambiguity : the type of ambiguity.
    clause : index of the unclear clause.
    text : the question.
    choices : the options; empty for a free-text reply.
    """

    ambiguity: Ambiguity
    clause: int
    text: str
    choices: tuple[str, ...] = ()


def question_about(clauses: Sequence[Clause]) -> ClarifyingQuestion | None:
    """Return a clarifying question for the first unclear clause, or None.

    A clause is unclear if several skills match it, or its argument is missing or not accepted. Clauses that match no
    skill are skipped.
    """
    for index, clause in enumerate(clauses):
        if not clause.cards:
            continue
        choices = tuple(dict.fromkeys(card.summary for card in clause.cards))
        if len(choices) > 1:
            return ClarifyingQuestion("semantic", index, f"{clause.text!r}: what is meant?", choices)
        if clause.question:
            continue
        summary = clause.card.summary
        if len(clause.values) < clause.card.forms[0].count("{"):
            return ClarifyingQuestion("specify", index, f"To {summary}: what should I use?")
        rejected = " and ".join(str(value) for value in clause.values if isinstance(value, str))
        text = f"I can {summary}, but not with {rejected!r}. What should I use instead?"
        return ClarifyingQuestion("generalise", index, text)
    return None


def clarified(
    clauses: Sequence[Clause], question: ClarifyingQuestion, answer: str, interpreter: Interpreter
) -> list[Clause]:
    """Return a copy of the clauses in which the reply `answer` has set the unclear one's skill or arguments.

    Raises
    ------
    RequestError
        The reply is not one of the choices.
    """
    clause = clauses[question.clause]
    if question.choices:
        chosen = tuple(card for card in clause.cards if card.summary == answer.strip())
        if not chosen:
            raise RequestError(f"answer = {answer[:60]!r}: must be one of {'; '.join(question.choices)}")
        clear = replace(clause, cards=chosen)
    else:
        values = interpreter.values(clause.card.takes, answer)
        earlier = clause.values if question.ambiguity == "specify" and len(values) == 1 else ()
        clear = replace(clause, values=(*earlier, *values))
    return [*clauses[: question.clause], clear, *clauses[question.clause + 1 :]]
