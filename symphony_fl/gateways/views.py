"""JSON schemas of the messages between requesters and the gateway."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Literal

from pydantic import BaseModel, ConfigDict, Field, StrictBool

from symphony_fl.gateways.store import Entry, State
from symphony_fl.requests.aggregation import Completion
from symphony_fl.requests.clarification import ClarifyingQuestion
from symphony_fl.requests.execution import Solved
from symphony_fl.requests.orchestrator import Response
from symphony_fl.requests.request import (
    MAX_ANSWERS,
    MAX_CONSTRAINTS,
    MAX_DOCUMENT,
    MAX_SECONDS,
    MAX_TEXT,
    Request,
)

Text = Annotated[str, Field(pattern=r"\S", max_length=MAX_TEXT)]
# `Request` rejects text that `str.strip` empties, which removes more control characters than `\s` matches.
_NOT_BLANK = r"[^\s\x1c-\x1f\x85]"


class Asked(BaseModel):
    """A natural-language request with optional structured input."""

    model_config = ConfigDict(extra="forbid")

    text: Text = Field(
        description="The request, in natural language.",
        examples=["sort dbca, then reverse it"],
        json_schema_extra={"pattern": _NOT_BLANK},
    )
    document: str = Field("", max_length=MAX_DOCUMENT, description="A document that the request refers to.")
    constraints: list[Text] = Field(
        [], max_length=MAX_CONSTRAINTS, description="Constraints that the answer must satisfy."
    )
    answers: int = Field(
        1, ge=1, le=MAX_ANSWERS, description="Number of agents that solve each step and vote on the answer."
    )
    seconds: float = Field(30.0, gt=0, le=MAX_SECONDS, description="Request deadline, in seconds.")
    consent: StrictBool = Field(
        False,
        description="Allow the request and its answers to be shown to raters and used for training. "
        "Without it, only an answer that you rate yourself is used for training.",
    )
    skill: str = Field("", max_length=64, description="Skill that answers the request. Empty to route it.")
    agent: str = Field("", max_length=64, description="Number or did:key of the only agent that may answer.")

    def to_request(self) -> Request:
        """Convert to the orchestrator's `Request`."""
        return Request(**self.model_dump(exclude={"constraints"}), constraints=tuple(self.constraints))


class Said(BaseModel):
    """The answer to a clarifying question."""

    model_config = ConfigDict(extra="forbid")

    answer: Text


class QuestionView(BaseModel):
    """A clarifying question. `choices` is empty if the answer is free text."""

    ambiguity: Literal["semantic", "specify", "generalise"]
    text: str
    choices: list[str]


class AnswerView(BaseModel):
    """One agent's answer.

    Use `id` to send feedback. `adapter` is the digest of the agent's weights. `reward` ranges from 0 to 1.
    `source` names the document that the agent quoted. Chat requests have `completions` and `prompt_tokens`.
    `replaced` counts the completions of a classifier that gave no label, and were replaced by the most probable one.
    """

    id: str
    text: str
    agent: str
    adapter: str
    confidence: float
    reward: float | None
    source: str = ""
    completions: list[Completion] = []
    prompt_tokens: int = 0
    replaced: int = 0


class BidView(BaseModel):
    """An agent's offer to solve a step.

    `promises` is the estimated probability of a correct answer. `asks` is the price, in the recipe's unit.
    """

    agent: str
    promises: float
    asks: float
    chosen: bool


class StepView(BaseModel):
    """One subtask.

    `needs` lists the zero-based indices of the steps it depends on. `bids` are sorted best first. `elected` is the
    ID of the selected answer and `share` its share of the votes. `error` is set if the step failed.
    """

    skill: str
    needs: list[int] = []
    bids: list[BidView] = []
    question: str = ""
    answers: list[AnswerView] = []
    elected: str = ""
    share: float = 0.0
    error: str = ""


class RequestView(BaseModel):
    """A request and its progress. The state `rejected` means that no agent has a matching skill."""

    id: str
    state: State
    created: float = Field(description="Creation time, as a Unix timestamp in seconds.")
    text: str
    question: QuestionView | None = None
    steps: list[StepView] = []
    answer: str | None = None
    learnt: str = Field(
        "", description="Training progress at the time of the answer. Empty if training had finished."
    )


def question_outcome(question: ClarifyingQuestion) -> dict[str, Any]:
    """Build the stored outcome of a request that needs clarification."""
    view = QuestionView(ambiguity=question.ambiguity, text=question.text, choices=list(question.choices))
    return {"question": view.model_dump()}


def answered_outcome(response: Response, steps: Sequence[StepView], learnt: str) -> dict[str, Any]:
    """Build the stored outcome of a completed or failed request.

    `steps` come from `trail.py`. `learnt` is the training progress, if the agents are still training.
    """
    views = []
    for step, outcome in zip(steps, response.outcomes, strict=True):
        if isinstance(outcome, Solved):
            views.append(step.model_copy(update=solved_fields(outcome, response.rewards)))
        else:
            views.append(step.model_copy(update={"error": str(outcome)}))
    return {"steps": [step.model_dump() for step in views], "answer": response.text, "learnt": learnt}


def solved_fields(solved: Solved, rewards: Mapping[bytes, float]) -> dict[str, Any]:
    """Return the `StepView` fields of a solved step. `rewards` maps answer ids, as bytes, to verified rewards."""
    answers = [
        AnswerView(
            id=answer.award.hex(),
            text=answer.text,
            agent=answer.agent,
            adapter=answer.adapter.hex(),
            confidence=answer.confidence,
            reward=rewards.get(answer.award),
            source=answer.source,
            completions=list(answer.completions) if answer.prompt_tokens else [],
            prompt_tokens=answer.prompt_tokens,
            replaced=answer.replaced,
        )
        for answer in solved.answers
    ]
    elected = solved.elected.award.hex()
    return {"question": solved.question, "answers": answers, "elected": elected, "share": solved.share}


def asked_for(entry: Entry) -> float:
    """Return the total price of a request's answers, in the recipe's unit."""
    return sum(
        bid.asks
        for step in view_of(entry).steps
        for bid in step.bids
        if any(bid.agent == answer.agent for answer in step.answers)
    )


def view_of(entry: Entry) -> RequestView:
    """Convert a stored request to its author's view."""
    return RequestView(
        id=entry.id, state=entry.state, created=entry.created, text=entry.request.text, **entry.outcome
    )
