"""Entry into an autonomous run without the server: by an invitation, or as the run's first device."""

from __future__ import annotations

import json
import time

import numpy as np

from clients.agents.agent import Agent
from clients.autonomy.assignment import read_assignment
from clients.protocol.greeting import Greeting, check_run_name
from clients.service.service import Service
from symphony_fl.build.checks import check_recipe
from symphony_fl.config.recipe import RecipeError, recipe_from_json
from symphony_fl.edge.membership import FIRST_REPORT
from symphony_fl.exchange.flat import digest
from symphony_fl.exchange.messages.session import hash_run
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.mesh.assignment import Assignment
from symphony_fl.mesh.invitations import Invitation, open_manifest, parse_invitation
from symphony_fl.mesh.joining import InvitationRejectedError, Joiner
from symphony_fl.storage.folders import write_json


def join_run(service: Service, invitation: Invitation, confirmed: str = "") -> None:
    """Fetch an autonomous run's recipe and initial adapter from a member, join it and start the agent's loop.

    Does nothing if the device has joined this run before.

    The invitation is used only after the device has accepted the recipe and loaded the run's base weights.
    If the owner has `confirmed` a recipe's JSON, the run must have that recipe, and the initial adapter is evaluated.

    Raises
    ------
    JoinError, RecipeError, HomeError
    """
    home = service.home_of(invitation.name)
    if read_assignment(home.folder) is not None:
        return
    if invitation.number != service.number:
        raise InvitationRejectedError(
            f"the invitation is for number {invitation.number}, not {service.number}"
        )
    key = home.key()
    if service.autonomous is not None and not service.autonomous.loop.ended_by:
        raise InvitationRejectedError(f"this device still trains in run {service.run}; stop that run first")
    if service.run != invitation.name:
        service.close()
    joiner = Joiner(
        service.open_endpoint(key, invitation.relay), invitation, did_from_public_key(public_key_of(key))
    )
    manifest = joiner.fetch_manifest()
    if confirmed and not (manifest.name == invitation.name and _is_confirmed(manifest.settings, confirmed)):
        raise InvitationRejectedError("the run's settings have changed since they were confirmed; join again")
    agent = _open_agent(service, manifest.name, manifest.settings)
    if hash_run(manifest.name, agent.recipe.identity) != invitation.run:
        raise InvitationRejectedError("the run's manifest does not match the invitation")
    has_other_base = manifest.base not in ("", agent.base_digest)
    if has_other_base and not agent.recipe.cohorts.models:
        service.release_model()
        if not agent.state.round:
            agent.home.discard()
        raise InvitationRejectedError(
            f"this device's copy of {agent.recipe.model.name} has other base weights than the run's, or has calibrated "
            f"other bases ({agent.base_digest[:8]}, not {manifest.base[:8]}); "
            "get the founder's version, then join again"
        )
    if not has_other_base and digest(agent.initial) != manifest.start:
        data = joiner.fetch_start(
            4 * agent.initial.size, lambda data: digest(_decode(data)) == manifest.start
        )
        agent.begin_with(_decode(data))
        service.close()  # an agent reads its theta_0 when it is opened
        agent = _open_agent(service, manifest.name, manifest.settings)
    if confirmed:
        _evaluate_start(agent)
    assignment, welcome = joiner.join(time.time())
    newest = max(record.round for record in assignment.records)
    agent.admit(dict(manifest.keys), welcome.rotations, newest)
    service.launch(assignment)
    # The sponsor's word counts only for keys that a signed rotation leads to.
    rotated = {member: did for member, did in welcome.keys if str(member) in agent.state.roster}
    agent.admit(rotated, welcome.rotations, newest)
    assert service.autonomous is not None
    service.autonomous.loop.publish()


def found_run(service: Service, body: bytes) -> bytes:
    """Answer the owner's `symphony start`: open a run, and launch it if the request has its signed manifest.

    `body` is a JSON object with `run` and `recipe`, and to launch also `manifest` (hex), `operator` and `deadline`.
    `evaluate` asks for a report of round 0. With `invitation` and `recipe`, the device joins that run instead.
    Return the agent's identity and addresses as JSON. Raises RecipeError if the device still trains in a run, or lacks
    the adapter that the recipe starts from.
    """
    request = json.loads(body)
    if "invitation" in request:
        join_run(service, parse_invitation(request["invitation"]), request["recipe"])
        return b"{}"
    if service.autonomous is not None and not service.autonomous.loop.ended_by:
        raise RecipeError(f"this device still trains in run {service.run}; stop that run first")
    agent = _open_agent(service, request["run"], request["recipe"])
    if agent.lacks_start:
        raise RecipeError(
            f"adapter.start = {agent.recipe.adapter.start!r}: this device has no adapter of that run"
        )
    if "manifest" in request:
        manifest = bytes.fromhex(request["manifest"])
        operator = request["operator"]
        open_manifest(manifest, agent.exchange.session.run, operator)
        service.launch(Assignment(operator=operator, deadline=request["deadline"], manifest=manifest))
    elif request.get("evaluate"):
        _evaluate_start(agent)
    assert service.peer_to_peer is not None
    addresses = json.loads(service.peer_to_peer.addresses())
    identity = {"did": agent.did, "base": agent.base_digest, "start": digest(agent.initial).hex()}
    return json.dumps(
        identity | {"number": agent.number, "cohort": agent.recipe.cohort, "addresses": addresses}
    ).encode()


def _is_confirmed(settings: str, confirmed: str) -> bool:
    """Return whether a manifest's JSON is the confirmed one, with or without its unused options."""
    return settings == confirmed or settings == recipe_from_json(confirmed).to_portable_json()


def _evaluate_start(agent: Agent) -> None:
    """Store the report of round 0, which a server would request, with the agent's identity."""
    agent.begin()
    identity = {"kind": "evaluate", "round": 0, "did": agent.did, "base": agent.base_digest}
    write_json(agent.home.folder / FIRST_REPORT, identity | agent.evaluate(0).details())


def _open_agent(service: Service, run: str, recipe_json: str) -> Agent:
    """Check a recipe as a server's handshake would, bind the run's state directory to it, and return its agent.

    Raises RecipeError unless the run is autonomous and has capacity for this device's id.
    """
    service.select_data(check_run_name(run))
    recipe = service.choose_model(run, recipe_from_json(recipe_json, files=False))
    if service.allowed is not None:
        service.allowed.check(recipe)
    if not check_recipe(recipe).autonomous or service.number >= recipe.capacity:
        raise RecipeError(f"run {run}: is not autonomous, or has no place for number {service.number}")
    with service.enter(Greeting(run, recipe, b"")):
        if service.agent is None or service.run != run:
            service.resume(run)
    assert isinstance(service.agent, Agent)
    return service.agent


def _decode(data: bytes) -> np.ndarray:
    """Return little-endian float32 bytes as a writable vector."""
    return np.frombuffer(data, "<f4").astype(np.float32)
