"""Messages and their answers: what an agent does when the server asks, without Flower's processes around it.

hello      agent number, did:key, base model, common start, rounds finished, and envelopes a stopped server lost
start      the adapter that the agent begins with; or the server brings a neighbour's
state      what the agents have in common, for one that joins them; or the server brings it that
sum        sum the updates of a subtree, under the `tree` rule
adapter    the agent's adapter as it stands: FedAvg's starting point
train      one round: merge the mail, train, return what is shared; see `Agent` for the steps
evaluate   merge the mail, then answer the held-out tasks of all skills
launch     start an autonomous run; sync: collect its reports (`protocol/autonomy.py`)
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from logging import INFO, WARNING
from pathlib import Path

from flwr.app import ConfigRecord, RecordDict
from flwr.common import log

from clients.agents.agent import Agent
from clients.agents.common_start import answer_start
from clients.agents.joining import answer_state
from clients.agents.relay import answer_sum
from clients.autonomy.assignment import Assignment, read_assignment, write_active_run
from clients.autonomy.driver import AutonomousRun, accept_launch
from clients.home.home import Home
from clients.home.homes import locate_node_home
from clients.home.inbox import Name
from clients.protocol.autonomy import LAUNCH, SYNC
from clients.protocol.greeting import Greeting, read_greeting
from clients.protocol.messages import (
    ADDRESSES,
    ARRAYS,
    CONFIG,
    OUTBOX,
    ROUND,
    SUM,
    MessageError,
    config_value,
    pack_adapter,
    pack_envelopes,
    pack_report,
    read_adapter_dtype,
    unpack_adapter,
    unpack_address_book,
    unpack_roster,
    unpack_rotations,
)
from clients.protocol.report import Report
from clients.service.residents import Resident, introduction_of, mail_of, newest_round, open_resident
from clients.transport.endpoint import Endpoint
from clients.transport.peer_to_peer import PeerToPeer, together
from symphony_fl.build.asynchrony import last_round, rounds_ahead
from symphony_fl.build.checks import run_preflight
from symphony_fl.build.resources import check_budget, resolve_resources
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, recipe_from_json
from symphony_fl.exchange.flat import digest
from symphony_fl.learning.rl.rewards import take_reward_metrics
from symphony_fl.learning.step_hook import Preempted
from symphony_fl.society.actions import Work


class Service:
    """Answers messages for one agent.

    Parameters
    ----------
    number : the agent's number
    home_of : the agent's home in the run of that name; the name comes from the network
    lasting : keep agent and home open between messages, and the home locked against other processes
    endpoint : makes the QUIC endpoint of that private key, at the first run that needs one; None where it could not be
        reached between two messages
    allowed : what a recipe may name of this machine; None where its author is this machine's user
    take : is given the requests that the agent is to answer, on another thread; `RequestService.solve` ends them
    wake : called from another thread when `ahead` has updates to merge
    """

    def __init__(
        self,
        number: int,
        home_of: Callable[[str], Home],
        *,
        lasting: bool,
        endpoint: Callable[..., Endpoint] | None = None,
        allowed: Allowed | None = None,
        take: Callable[[Work], None] | None = None,
        wake: Callable[[], None] = lambda: None,
    ) -> None:
        self.number = number
        self.home_of = home_of
        self.lasting = lasting
        self.agent: Resident | None = None
        self.peer_to_peer: PeerToPeer | None = None  # of the agent, where the recipe wants it
        self.autonomous: AutonomousRun | None = None  # once the server has launched it
        self.allowed = allowed
        self._wake = wake
        self._endpoint_of = endpoint
        self._take = take
        self._endpoint: Endpoint | None = None  # outlives runs
        self.run = ""
        self.fetched = 0  # newest round whose answer was given
        # (run, round, adapter) and what its evaluation said: of the last one
        self._evaluated: tuple[tuple[str, int, bytes], Report | None] = (("", 0, b""), None)
        self._answers: dict[str, Callable[[RecordDict], RecordDict]] = {
            "hello": self._hello,
            "start": self._start,
            "state": lambda content: self._ask(answer_state, content),
            SUM: lambda content: self._ask(answer_sum, content),
            "adapter": self._adapter,
            "train": self._train,
            "evaluate": self._evaluate,
            LAUNCH: self._launch,
            SYNC: self._sync,
        }

    @classmethod
    def in_process(cls, number: int, home: Path, allowed: Allowed | None = None) -> Service:
        """For one message, in whatever process it came to: the home is opened, locked and let go again."""
        return cls(number, lambda run: Home(home), lasting=False, allowed=allowed)

    @classmethod
    def on_supernode(cls, number: int, node: Path) -> Service:
        """Create the service for one message to a stock SuperNode, which stores its key and runs in `node`."""
        return cls(number, partial(locate_node_home, node), lasting=False, allowed=Allowed())

    def answer(self, kind: str, content: RecordDict) -> RecordDict:
        """The answer to a message of that kind.

        Raises
        ------
        MessageError, RecipeError, HomeError, AgentError
            The message cannot be answered; nothing was changed by it. A lasting agent is opened anew from its home.
        """
        if kind not in self._answers:
            raise MessageError(
                f"unknown message kind {kind!r:.80}; expected one of {', '.join(self._answers)}"
            )
        return self._answers[kind](content)

    def ahead(self, *, paused: bool = False) -> bool:
        """Work ahead by one round where the run's strategy lets agents do so; False if there is nothing to do.

        "Even in the absence of external user requests" agents improve (section 5.4.1). This stops when as many rounds
        are finished but not fetched as the strategy allows. A paused autonomous agent only merges and forwards.
        """
        agent = self.agent
        if agent is None:
            return False
        if self.autonomous is not None:
            with self._undone_on_failure():
                try:
                    return self.autonomous.step(paused=paused)
                except Preempted:  # a round changes the agent's state only after its last step
                    take_reward_metrics(agent.recipe.tasks.skills)
                    return self.autonomous.step(paused=True)
        allowed = min(self.fetched + rounds_ahead(agent.recipe), last_round(agent.recipe))
        if paused or not self.fetched or agent.state.round >= allowed:
            return False
        with self._undone_on_failure():
            agent.begin()
            agent.train(agent.state.round + 1)
        return True

    def resume(self, run: str) -> None:
        """Reopen an autonomous run without a message from the server."""
        self.close()
        self._open(run)

    def stop(self) -> None:
        """Let go of everything."""
        self.close()
        if self._endpoint is not None:
            self._endpoint.close()

    def close(self) -> None:
        """Let go of the agent and its home."""
        agent, peer_to_peer = self.agent, self.peer_to_peer
        autonomous = self.autonomous
        self.agent = self.peer_to_peer = self.autonomous = None
        if autonomous is not None:
            autonomous.close()
        if peer_to_peer is not None:
            peer_to_peer.close()
        if agent is not None:
            agent.close()
            agent.home.release()

    def _hello(self, content: RecordDict) -> RecordDict:
        greeting = read_greeting(content, self.allowed)
        recipe = greeting.recipe
        if self.number >= recipe.places:  # a spare node: it has no part in this run, hence no home
            return RecordDict({CONFIG: ConfigRecord({"agent": self.number})})
        if recipe.exchange.transport == "iroh" and self._endpoint_of is None:
            raise RecipeError(
                "exchange.transport = 'iroh': must be 'superlink' in simulation, "
                "where agents do not run between messages; for devices, see `symphony up`"
            )
        home = self.home_of(greeting.run)
        home.check(greeting.recipe)
        if self.agent is not None and self.run == greeting.run:
            if recipe != self.agent.recipe and recipe.can_resume(self.agent.recipe):
                self.close()  # reopened below with the operator's new settings
        made = home.make()
        try:
            if self.agent is None or self.run != greeting.run:
                with home.locked():
                    home.found(greeting.run, recipe.to_json())
                if self.allowed is not None:  # in a simulation, the launcher has checked the data
                    self._check_data(recipe, self.allowed, resuming=not made)
                else:  # but not the memory of an accelerator
                    check_budget(recipe, recipe.learner.max_new_tokens + 1, resolve_resources(recipe))
            return self._introduced(greeting, content)
        except Exception:
            if made:  # a greeting that failed takes up no place
                home.discard()
            raise

    def _check_data(self, recipe: Recipe, allowed: Allowed, *, resuming: bool) -> None:
        """Check the device's data and memory. The report may quote rows, so it goes only to the device's log."""
        report = partial(log, INFO, "agent %d: %s", self.number)
        for name in sorted(allowed.bindings.names - {rows.name for rows in recipe.tasks.rows}):
            report(f"warning: this run has no skill {name!r}; the files bound to it are not used")
        report(f"using {resolve_resources(recipe).describe()}")
        run_preflight(recipe, report, local=True, resuming=resuming)

    def _introduced(self, greeting: Greeting, content: RecordDict) -> RecordDict:
        """Who this agent is, and what a stopped server may have lost."""
        with self._opened(content) as agent:
            introduction = introduction_of(agent, greeting)
            if self.peer_to_peer is not None:
                introduction[ADDRESSES] = self.peer_to_peer.addresses()
            outbox = {
                f"{number}/{label}": data
                for number, envelopes in agent.state.outbox.items()
                for label, data in self._left(number, envelopes).items()
            }
            return RecordDict({CONFIG: introduction, OUTBOX: pack_envelopes(outbox)})

    def _start(self, content: RecordDict) -> RecordDict:
        """Show theta_0, or take a neighbour's in its place."""
        answer = self._ask(answer_start, content)
        self.close()  # an agent reads its theta_0 when it is opened
        return answer

    def _ask(self, answer: Callable[[Resident, RecordDict], RecordDict], content: RecordDict) -> RecordDict:
        with self._opened(content) as agent:
            return answer(agent, content)

    def _adapter(self, content: RecordDict) -> RecordDict:
        return self._ask(lambda agent, _: RecordDict({ARRAYS: pack_adapter(agent.give())}), content)

    def _launch(self, content: RecordDict) -> RecordDict:
        with self._opened(content) as agent:
            if not isinstance(agent, Agent) or not agent.recipe.autonomous or self.peer_to_peer is None:
                raise MessageError(
                    f"{LAUNCH}: strategy {agent.recipe.strategy.name!r} is driven by the server"
                )
            assignment = accept_launch(agent, content)
            self.autonomous = self.autonomous or self._start_loop(assignment)
            self.autonomous.refresh(content)
            return RecordDict({CONFIG: ConfigRecord({ADDRESSES: self.peer_to_peer.addresses()})})

    def _start_loop(self, assignment: Assignment) -> AutonomousRun:
        assert isinstance(self.agent, Agent) and self._endpoint is not None and self.peer_to_peer is not None
        run = AutonomousRun(self.agent, assignment, self._endpoint, self.peer_to_peer, self._wake)
        write_active_run(self.agent.home.identity, self.run)
        return run

    def _sync(self, content: RecordDict) -> RecordDict:
        """Answer on any thread, without opening the agent."""
        autonomous = self.autonomous
        if autonomous is None or config_value(content, "run", str) != self.run:
            return RecordDict({CONFIG: ConfigRecord()})
        return autonomous.answer_sync(content)

    def _train(self, content: RecordDict) -> RecordDict:
        with self._opened(content) as agent:
            if agent.recipe.autonomous:
                raise MessageError("train: agents of an autonomous run schedule their own rounds")
            round = config_value(content, ROUND, int)
            brought: list[Name] = []
            # Where the round is finished already, its adapter is not to be replaced by the server's (FedAvg).
            if ARRAYS not in content or round not in agent.state.reports:
                brought = self._receive(agent, content, round, keep=False)
            report = agent.train(round)
            self._forget(brought)
            self.fetched = round
            if ARRAYS in content:  # FedAvg: the adapter itself goes back, for the server to average
                answer = RecordDict(pack_report(report.averaged, report.details()))
                answer[ARRAYS] = pack_adapter(agent.give(), read_adapter_dtype(content.array_records[ARRAYS]))
                return answer
            answer = RecordDict()
            if self.peer_to_peer is not None:
                report = replace(
                    report, metrics=report.metrics | self.peer_to_peer.send(round, report.outbox)
                )
                answer[CONFIG] = ConfigRecord({ADDRESSES: self.peer_to_peer.addresses()})
            answer.update(pack_report(report.averaged, report.details()))
            answer[OUTBOX] = pack_envelopes(self._left(round, report.outbox))
            return answer

    def _evaluate(self, content: RecordDict) -> RecordDict:
        with self._opened(content) as agent:
            kept = agent.state.adapter
            round = config_value(content, ROUND, int)
            self._forget(self._receive(agent, content, round + 1, keep=True))
            asked = self.run, round, digest(agent.state.adapter)
            if asked != self._evaluated[0]:  # asked twice, it answers twice the same, and takes its time once
                self._evaluated = asked, agent.evaluate(round)
                if self.peer_to_peer is not None:
                    self.peer_to_peer.evaluated()
            report = self._evaluated[1]
            assert report is not None
            if ARRAYS in content:  # FedAvg's global adapter was lent for this evaluation only
                agent.state.adapter = kept
            return RecordDict(pack_report(report.averaged, report.details()))

    def _left(self, round: int, outbox: Mapping[str, bytes]) -> Mapping[str, bytes]:
        """What of a round's outbox goes by the mailbox."""
        if self.autonomous is not None:
            return {}
        return outbox if self.peer_to_peer is None else self.peer_to_peer.left(round, outbox)

    def _receive(self, agent: Resident, content: RecordDict, before: int, *, keep: bool) -> list[Name]:
        """Merge what the message brings, and what neighbours brought themselves; returns the latter, to be forgotten
        when it is on disk. Without `keep` a round follows, whose commit holds all this. `before`: that round."""
        if ARRAYS in content:
            agent.adopt(unpack_adapter(content.array_records[ARRAYS]))
            return []
        roster, mail, rotations = unpack_roster(content), mail_of(agent, content), unpack_rotations(content)
        if not isinstance(agent, Agent):
            agent.merge(mail, roster, rotations, keep=keep)
            return []
        newest = newest_round(agent, content, before)
        if self.peer_to_peer is None:
            agent.merge(mail, roster, rotations, keep=keep, newest=newest)
            return []
        brought, names, figures = self.peer_to_peer.collect(newest + 1)
        agent.metrics |= figures
        agent.merge(together(mail, brought), roster, rotations, keep=keep, newest=newest)
        try:
            self.peer_to_peer.know(unpack_address_book(content))
        except MessageError as error:  # without addresses, mail goes through the mailbox
            log(WARNING, "agent %d: addresses rejected: %s", agent.number, error)
            agent.metrics["refused/message"] = 1.0
        return names

    def _forget(self, brought: Sequence[Name]) -> None:
        if self.peer_to_peer is not None:
            self.peer_to_peer.forget(brought)

    @contextmanager
    def _opened(self, content: RecordDict) -> Iterator[Resident]:
        """The agent of the message's run, opened from its home, which stays locked meanwhile.

        Raises
        ------
        RecipeError
            The home was founded for another run or recipe than the message's.
        """
        run, digest = config_value(content, "run", str), config_value(content, "digest", str)
        if self.agent is not None and self.run != run:
            self.close()
        agent = self.agent or self._open(run)
        try:
            for key, theirs, ours in (("run", run, self.run), ("digest", digest, agent.recipe.digest)):
                if theirs != ours:
                    said = f"{key} = {theirs!r:.80}: "
                    raise RecipeError(
                        f"{said}this agent belongs to {ours!r}",
                        f"{said}does not match the run that this agent joined",
                    )
            with self._undone_on_failure():
                agent.begin()
                yield agent
        finally:
            if not self.lasting:
                self.close()

    def _open(self, run: str) -> Resident:
        home = self.home_of(run)
        home.acquire()
        try:
            founding = home.founding()
            recipe = recipe_from_json(founding["recipe_json"], files=self.allowed is None)
            if self.allowed is not None:  # the owner may allow less than at the greeting
                self.allowed.check(recipe)
            self.agent = open_resident(home, self.number, recipe, founding["run"])
            if recipe.exchange.transport == "iroh":
                assert isinstance(self.agent, Agent)  # check_recipe sees to it
                assert self._endpoint_of is not None  # or the greeting was refused
                if self._endpoint is not None and self._endpoint.relay != recipe.exchange.relay:
                    self._endpoint.close()
                    self._endpoint = None
                relay = {"relay": recipe.exchange.relay} if recipe.exchange.relay else {}
                self._endpoint = self._endpoint or self._endpoint_of(home.key(), **relay)
                self.peer_to_peer = PeerToPeer(self.agent, self._endpoint, self._take)
            self.run, self.fetched = founding["run"], 0
            if recipe.autonomous and (assignment := read_assignment(home.folder)) is not None:
                self.autonomous = self._start_loop(assignment)
            elif self.lasting:
                write_active_run(home.identity, "")
        except BaseException:
            self.close()
            home.release()
            raise
        if self.agent.damage:
            log(
                WARNING,
                "agent %d: HomeError: %s; restored from the backup copy",
                self.number,
                self.agent.damage,
            )
        return self.agent

    @contextmanager
    def _undone_on_failure(self) -> Iterator[None]:
        """What a failed message left in memory is forgotten: the next one opens the home at its last commit."""
        try:
            yield
        except BaseException:
            self.close()
            raise
