"""Reward providers (section 5.2 (4)) score answers; vertical partners (5.2 (5)) compare them and show ideal ones."""

from __future__ import annotations

from http import HTTPStatus
from typing import Annotated, Any

from fastapi import APIRouter, Response
from pydantic import BaseModel, ConfigDict, Field, StrictBool

from symphony_fl.gateways.context import Expert, Gateway, RewardProvider
from symphony_fl.gateways.judging import Preferred, asked_of
from symphony_fl.gateways.problems import documented
from symphony_fl.requests.request import MAX_TEXT

scores = APIRouter(prefix="/v1/answers", tags=["reward providers"])
comparisons = APIRouter(prefix="/v1/comparisons", tags=["vertical partners"])


class AnswerToJudge(BaseModel):
    """An anonymous answer to score."""

    id: str
    request: str
    question: str
    answer: str


class Score(BaseModel):
    """A rating. `errors` lists the mistakes, one phrase each. `hallucination` marks a false claim."""

    model_config = ConfigDict(extra="forbid")

    reward: float = Field(ge=0, le=1)
    errors: list[Annotated[str, Field(min_length=1, max_length=MAX_TEXT)]] = Field([], max_length=16)
    hallucination: StrictBool = False


class PairToJudge(BaseModel):
    """Two anonymous answers, shuffled for each rater."""

    id: str
    request: str
    question: str
    first: str
    second: str


class Verdict(BaseModel):
    """The preferred answer and the reason for the choice. A tie or a skip creates no feedback."""

    model_config = ConfigDict(extra="forbid")

    preferred: Preferred
    rationale: str = Field("", max_length=MAX_TEXT)


NOTHING: dict[int | str, dict[str, Any]] = {204: {"description": "There is nothing to rate."}}
REFUSALS = documented(HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT)


@scores.get("/next", responses=NOTHING, response_model=AnswerToJudge)
def next_answer(caller: RewardProvider, gateway: Gateway) -> AnswerToJudge | Response:
    """Get the next answer that the caller has not scored."""
    candidate = gateway.judging.next_answer(caller.did)
    if candidate is None:
        return Response(status_code=HTTPStatus.NO_CONTENT)
    entry, step, answer = candidate
    asked = asked_of(entry.request, step)
    return AnswerToJudge(id=answer.id, request=entry.request.text, question=asked, answer=answer.text)


@scores.post("/{answer_id}/score", status_code=HTTPStatus.NO_CONTENT, responses=REFUSALS)
def score(answer_id: str, score: Score, caller: RewardProvider, gateway: Gateway) -> None:
    """Score an answer."""
    gateway.judging.score(caller.did, answer_id, score.reward, tuple(score.errors), score.hallucination)


@comparisons.get("/next", responses=NOTHING, response_model=PairToJudge)
def next_pair(caller: Expert, gateway: Gateway) -> PairToJudge | Response:
    """Get two different answers to one question that the caller has not compared."""
    pair = gateway.judging.next_pair(caller.did)
    if pair is None:
        return Response(status_code=HTTPStatus.NO_CONTENT)
    return PairToJudge(
        id=pair.id,
        request=pair.entry.request.text,
        question=asked_of(pair.entry.request, pair.step),
        first=pair.first.text,
        second=pair.second.text,
    )


@comparisons.post("/{pair_id}", status_code=HTTPStatus.NO_CONTENT, responses=REFUSALS)
def prefer(pair_id: str, verdict: Verdict, caller: Expert, gateway: Gateway) -> None:
    """Submit a preference between two answers."""
    pair = gateway.judging.pair(caller.did, pair_id)
    gateway.judging.prefer(caller.did, pair, verdict.preferred, verdict.rationale)
