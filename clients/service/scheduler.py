"""The order of work on a device: other agents' requests, the server's messages, the run's own rounds, self-play.

One thread does all of it. Between training steps it answers waiting requests and applies the owner's settings. A pause
suspends a Flower-driven round in place. It abandons an autonomous round, because merging needs the agent.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from logging import getLogger
from pathlib import Path
from typing import Any

from clients.autonomy.assignment import read_active_run
from clients.home.homes import Homes
from clients.service.checked_data import CheckedData
from clients.service.invited import join_run
from clients.service.self_play import SelfPlay, find_last_run
from clients.service.service import Service
from clients.transport.request_service import RequestService
from symphony_fl.config.allowed import Allowed
from symphony_fl.edge.control import SELF_PLAY, Control, read_control
from symphony_fl.edge.invitations import RUN_INVITATION
from symphony_fl.edge.problems import DISK, STALE_DATA, classify_failure
from symphony_fl.errors import printable, told
from symphony_fl.learning.step_hook import Preempted, use_step_hook
from symphony_fl.mesh.endpoint import PORT_MAPPING_NOTICE, Endpoint
from symphony_fl.mesh.invitations import parse_invitation
from symphony_fl.mesh.joining import InvitationRejectedError, JoinError
from symphony_fl.refusals import Malformed
from symphony_fl.society.actions import Work
from symphony_fl.storage.private import EdgeError

IDLE_SECONDS = 0.5  # between checks for work and for changed settings
RESUME_SECONDS = 10.0  # between attempts to reopen an autonomous run that failed
RETRY_SECONDS = 60.0  # between attempts at self-play that failed
QUIET_SECONDS = 600.0  # without a message, after which an incomplete Flower-driven run counts as inactive
RELEASE_SECONDS = 60.0  # after the last message of a finished run, until its model is freed
AHEAD = "ahead"

logger = getLogger("flwr")


class Scheduler:
    """Run a device's work by priority. `run_next` and `close` belong to the working thread; the rest is thread-safe.

    Parameters
    ----------
    device, number, endpoint, allowed : as for `AgentProcess`
    clock : monotonic time, in seconds
    wakeup : the event on which the working thread sleeps
    """

    def __init__(
        self,
        device: Path,
        number: int,
        endpoint: Callable[..., Endpoint],
        allowed: Allowed,
        clock: Callable[[], float] = time.monotonic,
        wakeup: threading.Event | None = None,
    ) -> None:
        self._device = device
        self._allowed = allowed
        self._clock = clock
        self._wakeup = wakeup or threading.Event()
        self.service = Service(
            number,
            Homes(device).home_of,
            lasting=True,
            endpoint=endpoint,
            allowed=allowed,
            take=self._submit_request,
            wake=self._wakeup.set,
        )
        self.data = self.service.data = CheckedData(device, allowed.bindings)
        self._failure = ""  # the kind of the last failure, until work succeeds again
        self._join_at = 0.0
        self.counts = {"messages": 0, "errors": 0, "rounds_ahead": 0, "requests": 0}
        self._requests: deque[Work] = deque()
        self._messages: deque[tuple[str, Callable[[], None]]] = deque()
        self._last_message = ("", clock())
        self._busy: tuple[str, float] | None = None  # activity, and its start shifted by its interruptions
        self._step_start, self._step_work = clock(), 0.0  # work: seconds since then, in finished activities
        self._idle_seconds = 0.0  # to wait for a message before working ahead
        self._resume_at = self._self_play_at = 0.0
        self._self_play: SelfPlay | None = None
        self._self_play_status: dict[str, object] = {}
        self._agent_status: dict[str, Any] = {}

    @property
    def society(self) -> RequestService | None:
        """The agent's request service, if its run has one."""
        direct = self.service.peer_to_peer
        return None if direct is None else direct.requests

    @property
    def problem(self) -> str:
        """The kind of the device's current problem, or empty. It holds no private text."""
        if (run := self.service.autonomous) is not None and (error := run.loop.failure) is not None:
            return classify_failure(error)
        return self._failure or (DISK if self.data.lacks_space else STALE_DATA if self.data.invalid else "")

    def record_outcome(self, error: Exception | None) -> None:
        """Set the device's `problem` from the error of a round or an evaluation; None clears the last failure."""
        self._failure = "" if error is None else classify_failure(error)

    def submit_message(self, kind: str, answer: Callable[[], None]) -> None:
        """Queue the function that answers a message from the server."""
        self._messages.append((kind, answer))
        self._wakeup.set()

    def run_next(self) -> None:
        """Wait briefly for work, answer peers' requests, then answer one server message or do background work.

        Background work is joining by invitation, then a round of the run, or else self-play. An unused model is freed.
        """
        if not self._messages and not self._requests:
            self._wakeup.wait(self._idle_seconds)
        self._wakeup.clear()
        self._answer_requests()
        self._refresh_data()
        if self._messages:
            kind, answer = self._messages.popleft()
            self._close_self_play()
            with self._track_work(kind):
                answer()
            self._last_message = kind, self._clock()
        else:
            self._join_run()
            self._idle_seconds = 0.0 if self._advance_run() or self._advance_self_play() else IDLE_SECONDS
            if self._idle_seconds and self._is_model_unused():
                self._close_self_play()
                self.service.release_model()

    def describe(self) -> dict[str, Any]:
        """Return the current activity and settings. `busy_seconds`, which the watchdog reads, excludes rests."""
        busy = self._busy
        autonomous = self.service.autonomous
        control, problem = self._read_control()
        return {
            "busy": "" if busy is None else busy[0],
            "busy_seconds": 0.0 if busy is None else round(self._clock() - busy[1], 1),
            **self.counts,
            **self._agent_status,
            **({"problem": self.problem} if self.problem else {}),
            **({"port_mapping": PORT_MAPPING_NOTICE} if self.service.has_endpoint else {}),
            **({"notice": self.service.notice} if self.service.notice else {}),
            "control": control.model_dump(exclude={"version"})
            | self._self_play_status
            | ({"paused_because": problem} if problem else {}),
            **({} if autonomous is None else {"autonomous": autonomous.describe().model_dump()}),
            **({} if autonomous is None else {"addresses": autonomous.list_addresses()}),
        }

    def close(self) -> None:
        """Close the agents and the endpoint."""
        self._close_self_play()
        self.service.stop()

    def _read_control(self) -> tuple[Control, str]:
        """Return the settings and any error in reading them. An unreadable file pauses the device."""
        try:
            return read_control(self._device), ""
        except EdgeError as error:
            return Control(paused=True), str(error)

    @contextmanager
    def _track_work(self, activity: str) -> Iterator[None]:
        """Mark the device as busy with `activity`, and call `_yield_between_steps` between the block's steps."""
        start = self._clock()
        self._busy = activity, start
        try:
            with use_step_hook(lambda: self._yield_between_steps(activity, start)):
                yield
            self._update_agent_status()
        finally:
            self._step_work += self._clock() - max(start, self._step_start)
            self._busy = None

    def _yield_between_steps(self, activity: str, start: float) -> None:
        """Answer peers' requests, then sleep while the device is paused or above the owner's CPU share.

        Raises Preempted to abandon the round.
        """
        assert self._busy is not None
        now = self._clock()
        busy_seconds = now - self._busy[1]
        work = self._step_work + now - max(start, self._step_start)
        try:
            while True:
                self._wakeup.clear()
                self._answer_requests()
                control, _ = self._read_control()
                if self._must_preempt(activity, control):
                    raise Preempted
                rest = work / control.cpu_share - (self._clock() - self._step_start)
                if not control.paused and (control.cpu_share == 1 or rest <= 0):
                    return
                self._busy = "paused" if control.paused else "resting", self._clock()
                self._wakeup.wait(IDLE_SECONDS if control.paused else min(rest, IDLE_SECONDS))
        finally:
            self._step_start = self._clock()
            self._step_work = 0.0
            self._busy = activity, self._step_start - busy_seconds

    def _must_preempt(self, activity: str, control: Control) -> bool:
        """Return whether to abandon the activity in progress.

        Self-play yields to a pause, to being switched off and to any server message. An autonomous round yields only to
        a pause. Other work is never abandoned.
        """
        if activity == SELF_PLAY:
            return control.paused or not control.self_play or bool(self._messages)
        return control.paused and activity == AHEAD and self.service.autonomous is not None

    def _submit_request(self, work: Work) -> None:
        """Note that a peer's request is waiting, and wake the working thread."""
        self._requests.append(work)
        self._wakeup.set()

    def _answer_requests(self) -> None:
        """Answer the requests that are waiting now. Later ones wait for a step, so training cannot starve."""
        for _ in range(len(self._requests)):
            self._requests.popleft()  # the request service chooses the order
            self._busy = "request", self._clock()
            try:
                if self.society is not None:
                    self.society.solve()
            except Exception:  # the requester asks another agent
                self._log_failure("a request")
            self.counts["requests"] += 1
            self._busy = None

    def _refresh_data(self) -> None:
        """Switch to the owner's changed data files if they are valid. A failure is only logged."""
        if (agent := self.service.agent) is not None and agent.recipe.tasks.rows:
            try:
                self.data.refresh(agent.recipe)
            except Exception:
                self._log_failure("reading the data")

    def _join_run(self) -> None:
        """Join a run with the invitation that `symphony up --join` stored, if any, and delete it once used or rejected.

        Any failure becomes the owner's notice. Those other than a rejection are retried after a delay.
        """
        path = self._device / RUN_INVITATION
        if self._clock() < self._join_at or not path.exists():
            return
        with self._track_work("join"):
            try:
                self._close_self_play()
                join_run(self.service, parse_invitation(path.read_text()))
                self.service.notice = ""
                path.unlink()
            except Exception as error:
                self._join_at = self._clock() + (
                    RESUME_SECONDS if isinstance(error, JoinError) else RETRY_SECONDS
                )
                reason = printable(
                    str(error) if isinstance(error, JoinError) else told(error, "'cannot join'")
                )
                self.service.notice = f"cannot join the run: {reason}"
                logger.warning("cannot join the run: %s", error, exc_info=not isinstance(error, JoinError))
                if isinstance(error, InvitationRejectedError | Malformed):
                    path.unlink()

    def _advance_run(self) -> bool:
        """Advance the run without a server message, and return whether the agent trained or evaluated.

        An interrupted autonomous run is reopened first. A failure is logged and recorded, not raised.
        """
        with self._track_work(AHEAD):
            try:
                if self.service.agent is None and self._clock() >= self._resume_at:
                    self._resume_at = self._clock() + RESUME_SECONDS
                    if run := read_active_run(self._device):
                        self.service.resume(run)
                if self.service.ahead(paused=self._read_control()[0].paused):
                    self.counts["rounds_ahead"] += 1
                    self.record_outcome(None)
                    self._close_self_play()  # the run's adapter has changed
                    return True
                if self.service.autonomous is not None and self.service.autonomous.loop.phase == "finished":
                    self.record_outcome(None)
            except Exception as error:  # the round is repeated from the last commit
                self.record_outcome(error)
                self._log_failure("background training")
        return False

    def _advance_self_play(self) -> bool:
        """Train or evaluate alone if the owner allows it and no run is active. Return whether that was attempted.

        A failure is logged, and retried after `RETRY_SECONDS`.
        """
        if self._must_preempt(SELF_PLAY, self._read_control()[0]) or self._clock() < self._self_play_at:
            self._close_self_play()
            return False
        try:
            self_play = self._prepare_self_play()
            if self_play is None:
                return False
            self.service.use_model(self_play.recipe)
            with self._track_work(SELF_PLAY):
                self_play.step()
            self._self_play_status = self_play.describe()
        except Preempted:
            self._close_self_play()
        except Exception as error:
            self._log_failure(SELF_PLAY)
            self._self_play_status = {"self_play_error": f"{type(error).__name__}; see logs/agent.log"}
            self._self_play_at = self._clock() + RETRY_SECONDS
        return True

    def _prepare_self_play(self) -> SelfPlay | None:
        """Return the self-play that continues the last run; None while a run is active, or without a trained one.

        Flower does not announce a run's end. Its last message is the evaluation after the last round.
        """
        service = self.service
        kind, received = self._last_message
        agent = service.agent
        is_over = self._clock() - received >= QUIET_SECONDS
        if service.autonomous is not None or read_active_run(self._device):
            is_over = service.autonomous is not None and service.autonomous.loop.phase == "finished"
            if not is_over:
                return None
        elif (
            agent is not None
            and not is_over
            and (kind != "evaluate" or agent.state.round < agent.recipe.rounds)
        ):
            return None
        if self._self_play is None:
            run = find_last_run(self._device) if agent is None else service.run
            if not run:
                return None
            service.select_data(run)
            self._self_play = SelfPlay(service.home_of(run), service.number, self._allowed)
        is_over = is_over or self._self_play.is_run_complete
        return self._self_play if is_over and self._self_play.is_possible else None

    def _is_model_unused(self) -> bool:
        """Return whether the model can be freed: no run is open or the open one has ended, and nothing is served.

        That needs `RELEASE_SECONDS` without a message, or `QUIET_SECONDS` for a run that stopped early and so just fell
        silent. An open autonomous run always retains its model.
        """
        service = self.service
        kind, received = self._last_message
        idle = self._clock() - received
        if idle < RELEASE_SECONDS or self.society is not None or service.autonomous is not None:
            return False
        if service.agent is None:
            return True
        has_stopped = idle >= QUIET_SECONDS and service.peer_to_peer is None  # peers may still deliver to it
        return kind == "evaluate" and (
            has_stopped or service.agent.state.round >= service.agent.recipe.rounds
        )

    def _close_self_play(self) -> None:
        if self._self_play is not None:
            self._self_play.close()
            self._self_play = None

    def _log_failure(self, activity: str) -> None:
        """Log the exception being handled as a failure of `activity`, and count it."""
        logger.exception("agent process: %s failed", activity)
        self.counts["errors"] += 1

    def _update_agent_status(self) -> None:
        """Cache the open agent's run, round and skills for status queries. Without an agent, keep the last values."""
        agent = self.service.agent
        if agent is not None:
            self._agent_status = {
                "run": self.service.run,
                "recipe": agent.recipe.name,
                "did": agent.did,
                "round": agent.state.round,
                "skills": list(agent.recipe.skills_of(agent.number)),
                "run_skills": list(agent.recipe.tasks.skills),
                **({} if self.society is None else {"society": self.society.status()}),
            }
