"""Routes for tokens, health, agents, skills and roles (appendix A; section 5.2 (1), (2))."""

from __future__ import annotations

from http import HTTPStatus
from typing import Annotated, Literal

from fastapi import APIRouter, Form
from fastapi.responses import PlainTextResponse
from prometheus_client import generate_latest
from pydantic import BaseModel, ConfigDict, Field, StrictBool

from symphony_fl import __version__
from symphony_fl.gateways.access import SECONDS, AccessDenied
from symphony_fl.gateways.context import Core, Gateway, Member
from symphony_fl.gateways.problems import Refused, documented
from symphony_fl.requests.skill_cards import cards_of

DID_KEY = r"^did:key:z6Mk[1-9A-HJ-NP-Za-km-z]{44}$"

router = APIRouter()


class Token(BaseModel):
    """An OAuth 2.0 access token response (RFC 6749)."""

    access_token: str
    token_type: Literal["Bearer"] = "Bearer"
    expires_in: int = SECONDS
    scope: str


class Health(BaseModel):
    """Gateway status. `requests` counts the requests by state. `reader` names the request parser."""

    status: Literal["ok"] = "ok"
    requests: dict[str, int]
    reader: str


class Network(BaseModel):
    """Public network details. `did` identifies the gateway; client assertions must use it as their audience."""

    did: str
    version: str
    base_model: str
    skills: dict[str, str] = Field(description="Description of each skill, by name.")


class AgentView(BaseModel):
    """An agent and its held-out accuracy per skill."""

    did: str
    skills: dict[str, float]


class Grant(BaseModel):
    """A role to grant to an agent, or to revoke."""

    model_config = ConfigDict(extra="forbid")

    agent: str = Field(pattern=DID_KEY, description="did:key")
    role: Literal["core", "compute", "requester", "reward", "partner"]
    granted: StrictBool = True


@router.post("/oauth/token", tags=["access"], responses=documented(HTTPStatus.UNAUTHORIZED))
def token(
    gateway: Gateway,
    grant_type: Annotated[Literal["client_credentials"], Form()],
    client_assertion_type: Annotated[
        Literal["urn:ietf:params:oauth:client-assertion-type:jwt-bearer"], Form()
    ],
    client_assertion: Annotated[str, Form(min_length=1, max_length=4096)],
    scope: Annotated[str, Form(max_length=200)] = "",
) -> Token:
    """Issue an access token for a client assertion signed with the key of a did:key (RFC 7523)."""
    try:
        issued, roles = gateway.access.exchange(client_assertion, scope)
    except AccessDenied as error:
        raise Refused(HTTPStatus.UNAUTHORIZED, str(error)) from None
    return Token(access_token=issued, scope=" ".join(roles))


@router.get("/healthz", tags=["operation"])
def health(gateway: Gateway) -> Health:
    """Check that the gateway is accepting requests."""
    return Health(requests=gateway.store.counts(), reader=gateway.desk.orchestrator.interpreter.name)


@router.get("/metrics", tags=["operation"], response_class=PlainTextResponse)
def metrics(gateway: Gateway) -> str:
    """Get metrics in the Prometheus text format."""
    return generate_latest(gateway.desk.metrics).decode()


@router.get("/v1/network", tags=["core team"])
def network(gateway: Gateway) -> Network:
    """Get the network's version, base model and skills. No token is required."""
    return Network(
        did=gateway.access.did,
        version=__version__,
        base_model=gateway.run.recipe.base_models,
        skills={card.skill: card.summary for card in cards_of(gateway.run.skills)},
    )


@router.get("/v1/agents", tags=["compute providers"])
def agents(caller: Member, gateway: Gateway) -> list[AgentView]:
    """List the agents that answer requests."""
    return [AgentView(did=agent.did, skills=agent.skills) for agent in gateway.run.agents]


@router.post(
    "/v1/roles",
    status_code=HTTPStatus.NO_CONTENT,
    tags=["core team"],
    responses=documented(HTTPStatus.NOT_FOUND),
)
def grant(grant: Grant, caller: Core, gateway: Gateway) -> None:
    """Grant or revoke a role. The change is recorded in the ledger."""
    try:
        gateway.roles.grant(grant.agent, grant.role, grant.granted)
    except ValueError as error:
        raise Refused(HTTPStatus.NOT_FOUND, f"agent: {error}") from None
