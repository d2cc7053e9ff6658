"""The gateway's FastAPI application and the construction of its components."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from http import HTTPStatus
from pathlib import Path

from fastapi import FastAPI
from starlette.requests import HTTPConnection

from symphony_fl import __version__
from symphony_fl.gateways import problems
from symphony_fl.gateways.access import SESSION, Access, AccessDenied
from symphony_fl.gateways.console import conversation, judging, pages, session
from symphony_fl.gateways.console import network as console_network
from symphony_fl.gateways.context import Parts
from symphony_fl.gateways.conversations import Conversations
from symphony_fl.gateways.desk import Desk
from symphony_fl.gateways.judging import Judging
from symphony_fl.gateways.limits.bodies import BodyLimit
from symphony_fl.gateways.people import identify_verifier
from symphony_fl.gateways.roles import LedgerRoles
from symphony_fl.gateways.routes import a2a, chat, judges, network, requesters
from symphony_fl.gateways.store import RequestStore
from symphony_fl.identity.key_file import KEY_FILE, open_key_file
from symphony_fl.requests.readers import ReaderName
from symphony_fl.serving.assistant import build_orchestrator
from symphony_fl.serving.device_network import DeviceNetwork
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.serving.local_network import LocalNetwork
from symphony_fl.serving.panel import Panels
from symphony_fl.serving.requester import STORE_FILE
from symphony_fl.serving.tools.corrections import Corrections
from symphony_fl.serving.tools.owner_tools import OwnerTools, has_own_tools

CONSOLE = (pages.router, conversation.router, judging.router, console_network.router)
REFUSALS = problems.documented(
    HTTPStatus.REQUEST_TIMEOUT,
    HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
    HTTPStatus.BAD_REQUEST,
    HTTPStatus.UNAUTHORIZED,
    HTTPStatus.FORBIDDEN,
    HTTPStatus.UNPROCESSABLE_ENTITY,
    HTTPStatus.TOO_MANY_REQUESTS,
    HTTPStatus.NOT_FOUND,
    HTTPStatus.SERVICE_UNAVAILABLE,
)


def parts_of(
    folder: Path,
    store_url: str = "",
    *,
    reader: ReaderName = "phrases",
    panel: bool = False,
    planner: str = "",
    quote_documents: bool = False,
    on_device: bool = False,
) -> Parts:
    """Build the components of a gateway to a run's agents. The run can still be in progress.

    Parameters
    ----------
    store_url : SQLAlchemy URL of the request database; by default a SQLite file in the run's folder.
    reader, planner : see `interpreter_of`.
    panel : let agents compare answers that no program can check (`serving/panel.py`, which validates this).
    quote_documents : see `LocalNetwork`.
    on_device : `folder` belongs to a running device, and the other devices answer. Excludes the two options
        above.
    """
    network: LocalNetwork | DeviceNetwork
    if on_device:
        network = DeviceNetwork(folder)
        panels = None
        send = network.send_feedback
    else:
        network = LocalNetwork(FinishedRun(folder, under_way=True), quote_documents=quote_documents)
        panels = Panels(network) if panel else None
        send = None
    run = network.run
    home = network.home
    orchestrator = build_orchestrator(network, reader, planner)
    store = RequestStore(store_url or f"sqlite:///{home / STORE_FILE}")
    roles = LedgerRoles(home)
    key = open_key_file(home / KEY_FILE).private_key
    access = Access(key, roles, store)
    judging = Judging(
        store,
        orchestrator.network,
        {agent.did: agent.home for agent in run.agents},
        identify_verifier(key),
        panels,
        send,
    )
    desk = Desk(orchestrator, store, judging.take_up, judging.have_compared, network)
    conversations = None
    if not on_device and has_own_tools(run.recipe):  # a device never loads the code that a recipe names
        conversations = Conversations(desk, OwnerTools(run.recipe), Corrections(home))
    return Parts(access, desk, judging, store, run, roles, key, conversations)


def create_app(parts: Parts, url: str) -> FastAPI:
    """Create the web application. Its OpenAPI description is at /openapi.json.

    Parameters
    ----------
    url : the gateway's public URL, without a trailing slash.
    """

    @asynccontextmanager
    async def lifespan(app: FastAPI) -> AsyncIterator[None]:
        """Resume unfinished requests on startup. On shutdown, stop the request manager and close the store."""
        await parts.desk.start()
        yield
        await parts.desk.stop()
        if parts.conversations is not None:
            parts.conversations.tools.close()
        parts.store.close()

    app = FastAPI(
        title="Symphony-FL gateway",
        version=__version__,
        summary="Send requests to a network of agents, and rate the answers to train the agents.",
        lifespan=lifespan,
        docs_url=None,  # the docs pages would run third-party scripts on the console's origin
        redoc_url=None,
    )
    app.state.parts = parts
    app.add_middleware(BodyLimit, sender=partial(_identify_sender, parts.access))
    problems.install(app)
    for router in (network.router, requesters.router, judges.scores, judges.comparisons, chat.router):
        app.include_router(router, responses=REFUSALS)
    for router in CONSOLE:
        app.include_router(router)
    session.install(app)
    a2a.install(app, parts, url)
    return app


def _identify_sender(access: Access, connection: HTTPConnection) -> str | None:
    """Return the did:key behind a request's bearer token or console cookie; None without a valid token and a role."""
    token = connection.headers.get("authorization", "").removeprefix("Bearer ")
    try:
        caller = (
            access.check(token)
            if token
            else access.check(connection.cookies.get(session.COOKIE, ""), SESSION)
        )
    except AccessDenied:
        return None
    return caller.did if caller.roles else None
