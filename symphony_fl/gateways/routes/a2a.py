"""The Agent2Agent protocol 1.0, through which other agents send requests and receive clarifying questions.

The agent card is signed by the gateway's did:key. A task that needs clarifying is `input-required`; the next message
of its author answers the question.
"""

from __future__ import annotations

from http import HTTPStatus

from a2a.auth.user import User
from a2a.helpers.proto_helpers import (
    get_message_text,
    new_task_from_user_message,
    new_text_message,
    new_text_part,
)
from a2a.server.agent_execution import AgentExecutor, RequestContext
from a2a.server.context import ServerCallContext
from a2a.server.events import EventQueue
from a2a.server.request_handlers import DefaultRequestHandler
from a2a.server.routes import create_agent_card_routes, create_jsonrpc_routes
from a2a.server.routes.common import ServerCallContextBuilder
from a2a.server.tasks import TaskUpdater
from a2a.server.tasks.inmemory_task_store import InMemoryTaskStore
from a2a.types import (
    AgentCapabilities,
    AgentCard,
    AgentInterface,
    AgentSkill,
    HTTPAuthSecurityScheme,
    Role,
    SecurityScheme,
    Task,
)
from a2a.utils.signing import ProtectedHeader, create_agent_card_signer
from fastapi import APIRouter, FastAPI, Request, Response
from jwt import PyJWK

from symphony_fl import __version__
from symphony_fl.gateways.access import signing_key
from symphony_fl.gateways.context import Parts, Requester
from symphony_fl.gateways.problems import Refused
from symphony_fl.gateways.store import COMPLETED, REJECTED
from symphony_fl.gateways.views import view_of
from symphony_fl.requests.request import Request as Asked
from symphony_fl.requests.request import RequestError
from symphony_fl.requests.skill_cards import cards_of

PATH = "/a2a"
MOST_TASKS = 4096  # stored tasks in total
MOST_TASKS_EACH = 64  # per caller
MAX_MESSAGE = 32 << 10  # bytes; a request has 4,000 characters


class _Caller(User):
    """A caller identified by its did:key, which owns its tasks."""

    def __init__(self, did: str) -> None:
        self._did = did

    @property
    def is_authenticated(self) -> bool:
        return True

    @property
    def user_name(self) -> str:
        """The caller's did:key."""
        return self._did


class _BoundedTaskStore(InMemoryTaskStore):
    """Retains the newest tasks, with a per-caller limit. Their requests remain in the request store."""

    def __init__(self) -> None:
        super().__init__()
        self._contexts: dict[str, ServerCallContext] = {}

    async def save(self, task: Task, context: ServerCallContext) -> None:
        """Save a task, and evict the caller's oldest, or else the oldest of all, if a limit is exceeded."""
        await super().save(task, context)
        if task.id in self._contexts:
            return
        self._contexts[task.id] = context
        caller_tasks = [
            task_id
            for task_id, stored in self._contexts.items()
            if stored.user.user_name == context.user.user_name
        ]
        oldest = caller_tasks[0] if len(caller_tasks) > MOST_TASKS_EACH else next(iter(self._contexts))
        if len(caller_tasks) > MOST_TASKS_EACH or len(self._contexts) > MOST_TASKS:
            await self.delete(oldest, self._contexts.pop(oldest))


class _CallContextBuilder(ServerCallContextBuilder):
    """Builds the call context from the caller that the route authenticated."""

    def build(self, request: Request) -> ServerCallContext:
        """Return a context with the authenticated did:key as its user, and only the request's `a2a-` headers."""
        headers = {name: value for name, value in request.headers.items() if name.startswith("a2a-")}
        return ServerCallContext(state={"headers": headers}, user=_Caller(request.state.did))


class NetworkExecutor(AgentExecutor):
    """Executes A2A tasks through the request manager."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts

    async def execute(self, context: RequestContext, event_queue: EventQueue) -> None:
        """Answer a task or ask a clarifying question, using all of its author's messages so far."""
        assert context.message is not None
        task = context.current_task
        if task is None:
            task = new_task_from_user_message(context.message)
            await event_queue.enqueue_event(task)
        updater = TaskUpdater(event_queue, task.id, task.context_id)
        texts = [get_message_text(message) for message in task.history if message.role == Role.ROLE_USER]
        if context.message.message_id not in {message.message_id for message in task.history}:
            texts.append(get_message_text(context.message))
        desk = self._parts.desk
        try:
            entry = await desk.take(context.call_context.user.user_name, Asked(texts[0]), texts[1:])
        except (Refused, RequestError) as error:
            await updater.reject(new_text_message(str(error)))
            return
        view = view_of(await desk.finished(entry))
        if view.question is not None:
            asked = "\n".join([view.question.text, *view.question.choices])
            await updater.requires_input(new_text_message(asked))
            return
        answer = view.answer or ""
        if view.state == REJECTED:
            await updater.reject(new_text_message(answer))
            return
        if view.state != COMPLETED:
            await updater.failed(new_text_message(answer))
            return
        await updater.add_artifact([new_text_part(answer)], name="answer")
        await updater.complete()

    async def cancel(self, context: RequestContext, event_queue: EventQueue) -> None:
        """Mark a task as cancelled. Its request runs until it ends or times out, and the result is dropped."""
        assert context.task_id is not None and context.context_id is not None
        await TaskUpdater(event_queue, context.task_id, context.context_id).cancel()


def agent_card(parts: Parts, url: str) -> AgentCard:
    """Build the A2A agent card that advertises the run's skills at the gateway's `url`, signed with its key."""
    card = AgentCard(
        name="Symphony-FL network",
        description="Agents that learn from each other and from feedback on their answers.",
        version=__version__,
        supported_interfaces=[
            AgentInterface(url=url + PATH, protocol_binding="JSONRPC", protocol_version="1.0")
        ],
        capabilities=AgentCapabilities(streaming=True),
        default_input_modes=["text/plain"],
        default_output_modes=["text/plain"],
        skills=[
            AgentSkill(
                id=skill_card.skill,
                name=skill_card.skill,
                description=skill_card.summary,
                tags=[skill_card.skill],
            )
            for skill_card in cards_of(parts.run.skills)
        ],
        security_schemes={
            "bearer": SecurityScheme(http_auth_security_scheme=HTTPAuthSecurityScheme(scheme="bearer"))
        },
    )
    header = ProtectedHeader(kid=parts.access.did, alg="EdDSA", jku=None, typ="JOSE")
    key = PyJWK(signing_key(parts.private_key).as_dict(private=True))
    return create_agent_card_signer(key, header)(card)


def install(app: FastAPI, parts: Parts, url: str) -> None:
    """Serve A2A at `PATH`, and the agent card at /.well-known/agent-card.json."""
    card = agent_card(parts, url)
    handler = DefaultRequestHandler(NetworkExecutor(parts), _BoundedTaskStore(), card)
    (route,) = create_jsonrpc_routes(handler, PATH, _CallContextBuilder())
    router = APIRouter(tags=["Agent2Agent"])

    @router.post(PATH, include_in_schema=False)
    async def call(request: Request, caller: Requester) -> Response:
        """Handle a JSON-RPC 2.0 call."""
        if len(await request.body()) > MAX_MESSAGE:
            raise Refused(
                HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"the message exceeds the limit of {MAX_MESSAGE} bytes"
            )
        request.state.did = caller.did
        answered: Response = await route.endpoint(request)
        return answered

    app.include_router(router)
    app.routes.extend(create_agent_card_routes(card))
