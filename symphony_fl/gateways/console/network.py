"""Console pages that show the network's agents and the effect of feedback."""

from __future__ import annotations

import math
from typing import Any

from fastapi import APIRouter, Depends, Request
from fastapi.concurrency import run_in_threadpool
from fastapi.responses import HTMLResponse

from symphony_fl.gateways.console.impact import collaboration, count_answers, impact
from symphony_fl.gateways.console.session import Requester, Visitor, own_site, page
from symphony_fl.gateways.context import Gateway, Parts
from symphony_fl.gateways.judging import find_answer
from symphony_fl.serving.measured import bytes_sent

router = APIRouter(include_in_schema=False, dependencies=[Depends(own_site)])


MOST_COUNTED = 1000  # newest requests
MOST_CORRECTIONS = 20

# Map dimensions in pixels
SIZE = 360
RADIUS = 130


@router.get("/network")
def network_page(request: Request, caller: Visitor, gateway: Gateway) -> HTMLResponse:
    """Show the agents, their topology and their accuracy per skill."""
    gateway.run.renew()
    return page(
        request,
        "network.html",
        caller,
        skills=gateway.run.skills,
        counts=count_answers(gateway.store.newest(MOST_COUNTED)),
        sent=bytes_sent(gateway.run.folder),
        progress=gateway.run.progress,
        unit=gateway.run.recipe.offers,
        accounts={agent.did: gateway.desk.agents.account(agent.did) for agent in gateway.run.agents},
        **_build_map_context(gateway),
    )


@router.get("/network/map")
def network_map(request: Request, caller: Visitor, gateway: Gateway) -> HTMLResponse:
    """Render the live map, which links busy agents to its centre."""
    return page(request, "map.html", caller, **_build_map_context(gateway))


def _build_map_context(gateway: Parts) -> dict[str, Any]:
    """Return the network map's template variables: the agents, their positions, the edges and the busy agents."""
    agents = gateway.run.agents
    positions = [_compute_position(index, len(agents)) for index in range(len(agents))]
    lines = [(*positions[one], *positions[other]) for one, other in gateway.run.edges]
    return {
        "agents": agents,
        "places": positions,
        "lines": lines,
        "size": SIZE,
        "at_work": gateway.desk.at_work,
    }


@router.get("/impact")
def impact_page(request: Request, caller: Visitor, gateway: Gateway) -> HTMLResponse:
    """Show the per-skill metrics of requests and feedback, and the caller's corrections."""
    entries = gateway.store.newest(MOST_COUNTED)
    corrections = [
        (entry, *find_answer(entry, answer), correction)
        for entry, answer, correction in gateway.store.list_corrections(caller.did, MOST_CORRECTIONS)
    ]
    return page(
        request,
        "impact.html",
        caller,
        rows=impact(gateway, entries, caller.did),
        together=collaboration(entries),
        most=MOST_COUNTED,
        corrections=corrections if "requester" in caller.roles else [],
    )


@router.get("/impact/{request_id}/{answer_id}")
async def repeat_step(
    request: Request, request_id: str, answer_id: str, caller: Requester, gateway: Gateway
) -> HTMLResponse:
    """Render today's answer to the step of one of the caller's answers."""
    entry = await run_in_threadpool(gateway.desk.own, caller.did, request_id)
    step, _ = find_answer(entry, answer_id)
    return page(request, "answer.html", caller, text=await gateway.desk.repeat(entry, step))


def _compute_position(index: int, agents: int) -> tuple[float, float]:
    """Return an agent's position on a circle, with the first at the top."""
    angle = 2 * math.pi * index / agents
    return SIZE / 2 + RADIUS * math.sin(angle), SIZE / 2 - RADIUS * math.cos(angle)
