"""Console pages for scoring and comparing answers, by mouse or keyboard."""

from __future__ import annotations

from collections.abc import Callable
from http import HTTPStatus
from typing import Annotated

from fastapi import APIRouter, Depends, Form, Request
from fastapi.responses import HTMLResponse

from symphony_fl.gateways.access import Caller
from symphony_fl.gateways.console.session import Expert, RewardProvider, own_site, page
from symphony_fl.gateways.context import Gateway, Parts
from symphony_fl.gateways.judging import Preferred
from symphony_fl.gateways.problems import Refused
from symphony_fl.requests.request import MAX_TEXT

router = APIRouter(include_in_schema=False, dependencies=[Depends(own_site)])

RATIONALES = (
    "It is right, and the other one is wrong.",
    "Both are right; it is complete.",
    "Both are right; it is easier to understand.",
    "Both are wrong; it is closer.",
    "The other one makes a false claim.",
)
"""Suggested rationales for a preference."""
RUBRIC = ((0.0, "wrong"), (0.25, "mostly wrong"), (0.5, "half right"), (0.75, "nearly right"), (1.0, "right"))


@router.get("/score")
def score_page(request: Request, caller: RewardProvider, gateway: Gateway) -> HTMLResponse:
    """Show the next answer to score."""
    return _render_next_answer(request, caller, gateway, "score.html")


@router.post("/score")
def score(
    request: Request,
    caller: RewardProvider,
    gateway: Gateway,
    answer: Annotated[str, Form(max_length=80)],
    reward: Annotated[float, Form(ge=0, le=1)],
    error: Annotated[str, Form(max_length=MAX_TEXT)] = "",
    hallucination: Annotated[bool, Form()] = False,
) -> HTMLResponse:
    """Store a score and show the next answer."""
    errors = (error.strip(),) if error.strip() else ()
    note = _save_rating(lambda: gateway.judging.score(caller.did, answer, reward, errors, hallucination))
    return _render_next_answer(request, caller, gateway, "score_card.html", note)


@router.get("/compare")
def compare_page(request: Request, caller: Expert, gateway: Gateway) -> HTMLResponse:
    """Show the next pair to compare."""
    return page(
        request,
        "compare.html",
        caller,
        pair=gateway.judging.next_pair(caller.did),
        note="",
        rationales=RATIONALES,
    )


@router.post("/compare")
def compare(
    request: Request,
    caller: Expert,
    gateway: Gateway,
    pair: Annotated[str, Form(max_length=80)],
    preferred: Annotated[Preferred, Form()],
    rationale: Annotated[str, Form(max_length=MAX_TEXT)] = "",
) -> HTMLResponse:
    """Store a preference and show the next pair."""
    rated_pair = gateway.judging.pair(caller.did, pair)
    note = _save_rating(lambda: gateway.judging.prefer(caller.did, rated_pair, preferred, rationale.strip()))
    next_pair = gateway.judging.next_pair(caller.did)
    return page(request, "compare_card.html", caller, pair=next_pair, note=note, rationales=RATIONALES)


def _render_next_answer(
    request: Request, caller: Caller, gateway: Parts, template: str, note: str = ""
) -> HTMLResponse:
    """Render a template with the next answer that the caller has not scored, if any, and a status `note`."""
    candidate = gateway.judging.next_answer(caller.did)
    entry, step, answer = candidate or (None, None, None)
    return page(request, template, caller, entry=entry, step=step, answer=answer, rubric=RUBRIC, note=note)


def _save_rating(save: Callable[[], None]) -> str:
    """Save a rating and return a note for the user. A duplicate, as from a double click, changes nothing."""
    try:
        save()
    except Refused as error:
        if error.status is not HTTPStatus.CONFLICT:
            raise
        return "You have already rated this."
    return "Saved."
