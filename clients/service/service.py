"""The handlers of the server's messages, independent of Flower's processes.

hello       return agent number, did:key, base model, common start, finished rounds and unacknowledged envelopes
start       return the initial adapter, or adopt a neighbour's
state       return the shared state for a late joiner, or load it
sum         sum the updates of a subtree, under the `tree` rule
adapter     return the current adapter: FedAvg's starting point
train       merge the received updates, train one round and return the outbox; see `Agent`
evaluate    merge the received updates, then answer the held-out tasks of all skills
launch      start an autonomous run; sync: collect its reports (`protocol/autonomy.py`)
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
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
from clients.autonomy.assignment import read_assignment, write_active_run
from clients.autonomy.driver import AutonomousRun, accept_launch
from clients.home.home import Home
from clients.home.homes import locate_node_home
from clients.home.inbox import Name
from clients.protocol.autonomy import LAUNCH, SYNC
from clients.protocol.greeting import Greeting, read_greeting
from clients.protocol.messages import (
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
    unpack_roster,
    unpack_rotations,
)
from clients.protocol.report import Report
from clients.service.checked_data import CheckedData
from clients.service.residents import Resident, introduction_of, mail_of, newest_round, open_resident
from clients.transport.mailbox_only import MailboxOnly
from clients.transport.peer_to_peer import PeerToPeer
from symphony_fl.build.asynchrony import last_round, rounds_ahead
from symphony_fl.build.checks import check_recipe, run_preflight
from symphony_fl.build.cohorts import choose_cohort, restore_cohort
from symphony_fl.build.placement import select_accelerators
from symphony_fl.build.preflight import measure_longest_sequence
from symphony_fl.build.resources import (
    check_budget,
    check_local_memory,
    describe_devices,
    forget_resources,
    get_local_device,
    release_models,
    resolve_resources,
    switch_cohort,
)
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, recipe_from_json
from symphony_fl.exchange.flat import digest
from symphony_fl.learning.rl.rewards import take_reward_metrics
from symphony_fl.learning.step_hook import Preempted
from symphony_fl.mesh.assignment import Assignment
from symphony_fl.mesh.endpoint import Endpoint
from symphony_fl.society.actions import Work
from symphony_fl.storage.cohort import read_cohort, write_cohort


class Service:
    """The message handler of one agent.

    Parameters
    ----------
    number : the agent's number
    home_of : returns the agent's state directory for a run name, which is untrusted
    lasting : keep the agent open between messages, and its state directory locked against other processes
    endpoint : creates the QUIC endpoint for a private key, at the first run that needs one; None if the agent is
        unreachable between messages
    allowed : the local resources that a recipe may use; None if the local user wrote the recipe
    take : receives, on another thread, the requests that the agent must answer; `RequestService.solve` completes them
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
        self.peer_to_peer: PeerToPeer | None = None  # if the recipe uses direct transport
        self.autonomous: AutonomousRun | None = None  # once the server has launched it
        self.allowed = allowed
        self.data: CheckedData | None = None  # on a device
        self.notice = ""  # for the owner: why the device idles
        self._wake = wake
        self._endpoint_of = endpoint
        self._take = take
        self._endpoint: Endpoint | None = None  # outlives runs
        self.run = ""
        self._model: object = None  # the settings of the model that a lasting agent may have loaded
        self.fetched = 0  # newest round that the server has fetched
        # The last evaluation: (run, round, adapter digest) and its report.
        self._evaluated: tuple[tuple[str, int, bytes], Report | None] = (("", 0, b""), None)
        self._answers: dict[str, Callable[[RecordDict], RecordDict]] = {
            "hello": self._hello,
            "start": self._start,
            "state": lambda content: self._call_with_agent(answer_state, content),
            SUM: lambda content: self._call_with_agent(answer_sum, content),
            "adapter": self._adapter,
            "train": self._train,
            "evaluate": self._evaluate,
            LAUNCH: self._launch,
            SYNC: self._sync,
        }

    @classmethod
    def in_process(cls, number: int, home: Path, allowed: Allowed | None = None) -> Service:
        """Create the service of a simulated agent, which opens and locks its state directory for each message."""
        return cls(number, lambda run: Home(home), lasting=False, allowed=allowed)

    @classmethod
    def on_supernode(cls, number: int, node: Path, allowed: Allowed | None = None) -> Service:
        """Create the service for one message to a stock SuperNode, which stores its key and runs in `node`."""
        return cls(number, partial(locate_node_home, node), lasting=False, allowed=allowed or Allowed())

    def answer(self, kind: str, content: RecordDict) -> RecordDict:
        """Handle a message of the given kind and return the reply.

        Raises
        ------
        MessageError, RecipeError, HomeError, AgentError
            The message cannot be answered; it changed nothing. A long-lived agent is reopened from disk.
        """
        if kind not in self._answers:
            raise MessageError(
                f"unknown message kind {kind!r:.80}; expected one of {', '.join(self._answers)}"
            )
        return self._answers[kind](content)

    def ahead(self, *, paused: bool = False) -> bool:
        """Train one round ahead if the run's strategy allows it. Return False if there is nothing to do.

        "Even in the absence of external user requests" agents improve (section 5.4.1). This stops when as many rounds
        are finished but not fetched as the strategy allows. A paused autonomous agent only merges and forwards.
        """
        agent = self.agent
        if agent is None:
            return False
        if self.autonomous is not None:
            with self._close_on_failure():
                try:
                    return self.autonomous.step(paused=paused)
                except Preempted:  # a round changes the agent's state only after its last step
                    take_reward_metrics(agent.recipe.tasks.skills)
                    return self.autonomous.step(paused=True)
        allowed = min(self.fetched + rounds_ahead(agent.recipe), last_round(agent.recipe))
        if paused or not self.fetched or agent.state.round >= allowed:
            return False
        with self._close_on_failure():
            agent.begin()
            agent.train(agent.state.round + 1)
        return True

    def resume(self, run: str) -> None:
        """Close any open agent and open that of `run` from disk, restarting its autonomous loop if it was launched."""
        self.close()
        self._open(run)

    def stop(self) -> None:
        """Close the agent and the endpoint."""
        self.close()
        if self._endpoint is not None:
            self._endpoint.close()

    def close(self) -> None:
        """Close the agent, its autonomous loop and its peer delivery, and unlock its state directory."""
        agent = self.agent
        peer_to_peer = self.peer_to_peer
        autonomous = self.autonomous
        self.agent = self.peer_to_peer = self.autonomous = None
        if autonomous is not None:
            autonomous.close()
        if peer_to_peer is not None:
            peer_to_peer.close()
        if agent is not None:
            agent.close()
            agent.home.release()

    def release_model(self) -> None:
        """Close the agent and free its model. The next message loads both again."""
        if self._model is not None:
            self.close()
            self._model = None
            release_models()

    def use_model(self, recipe: Recipe) -> None:
        """Note the recipe's model as in use. If another model or LoRA setup is loaded, close the agent and free it."""
        if self._model != (recipe.model, recipe.adapter):
            self.release_model()
        switch_cohort(recipe)
        self._model = (recipe.model, recipe.adapter) if self.lasting else None

    def choose_model(self, run: str, recipe: Recipe) -> Recipe:
        """Return the recipe of the agent's cohort: the stored one, or else the next that is allowed and fits."""
        if not recipe.cohorts.models:
            return recipe
        if (stored := read_cohort(self.home_of(run).folder)) is not None:
            return recipe.select_cohort(stored)
        if (allowed := self.allowed) is None:
            return recipe.select_cohort(self.number)

        def check(candidate: Recipe) -> None:
            allowed.check(candidate)
            check_local_memory(candidate, measure_longest_sequence(check_recipe(candidate)))

        self.home_of(run).check(recipe)
        return choose_cohort(recipe, self.number, check)

    def select_data(self, run: str) -> None:
        """Point this process's data bindings at the run's last validated copies. Does nothing except on a device."""
        if self.data is not None:
            self.data.select(run)

    def open_endpoint(self, key: bytes, relay: str) -> Endpoint:
        """Return the device's QUIC endpoint, opening it on first use and again whenever the relay changes.

        `key` is the agent's Ed25519 private key, 32 raw bytes. `relay` is an iroh relay's URL, or empty for none.
        """
        assert self._endpoint_of is not None
        if self._endpoint is not None and self._endpoint.relay != relay:
            self._endpoint.close()
            self._endpoint = None
        self._endpoint = self._endpoint or self._endpoint_of(key, **({"relay": relay} if relay else {}))
        return self._endpoint

    def launch(self, assignment: Assignment) -> AutonomousRun:
        """Start the open agent's own loop, which the device resumes after a restart."""
        assert isinstance(self.agent, Agent) and self._endpoint is not None and self.peer_to_peer is not None
        self.autonomous = AutonomousRun(self.agent, assignment, self._endpoint, self.peer_to_peer, self._wake)
        write_active_run(self.agent.home.identity, self.run)
        self.notice = ""
        return self.autonomous

    @contextmanager
    def enter(self, greeting: Greeting) -> Iterator[None]:
        """Create or check the run's state directory for a handshake's recipe, and check data and memory.

        A new directory is deleted if a check or the block fails. An open agent is closed if the recipe resumes its run
        with new settings.
        """
        recipe = greeting.recipe
        home = self.home_of(greeting.run)
        home.check(recipe)
        if self.agent is not None and self.run == greeting.run:
            if recipe != self.agent.recipe and recipe.can_resume(self.agent.recipe):
                self.close()  # reopened by the block with the operator's new settings
        created = home.make()
        try:
            if self.agent is None or self.run != greeting.run:
                with home.locked():
                    home.found(greeting.run, recipe.to_json())
                    if recipe.cohorts.models:
                        write_cohort(home.folder, recipe.cohort)
                if self.allowed is not None:  # in a simulation, the launcher has checked the data
                    self._check_data(recipe, self.allowed, resuming=not created)
                else:  # but not the memory of an accelerator
                    check_budget(recipe, recipe.learner.max_new_tokens + 1, resolve_resources(recipe))
            yield
        except Exception:
            if created:  # a failed handshake must not use a run slot
                home.discard()
            raise

    @property
    def has_endpoint(self) -> bool:
        """Whether a run has opened the device's UDP port."""
        return self._endpoint is not None

    @property
    def _delivery(self) -> MailboxOnly:
        """The run's direct transport, or else the one that leaves every message to the server's mailbox."""
        return self.peer_to_peer or MailboxOnly()

    def _hello(self, content: RecordDict) -> RecordDict:
        """Validate the server's handshake against the data of the run that it names, and answer it."""
        self.select_data(str(content.config_records.get(CONFIG, ConfigRecord()).get("run")))
        try:
            return self._answer_handshake(read_greeting(content, self.allowed, self.choose_model), content)
        finally:
            if self.agent is not None:  # another run's handshake may have failed
                self.select_data(self.run)

    def _answer_handshake(self, greeting: Greeting, content: RecordDict) -> RecordDict:
        """Join the run and return the agent's identity; a spare node returns only its id and stores nothing.

        Raises RecipeError if the recipe needs direct transport and this service has no endpoint.
        """
        recipe = greeting.recipe
        is_invited = recipe.autonomous and read_assignment(self.home_of(greeting.run).folder) is not None
        if self.number >= recipe.places and not is_invited:  # a spare node takes no part and stores nothing
            self.notice = f"run {greeting.run} has no place for number {self.number}" + (
                "; to join it, ask its operator for a new invitation" if self.number < recipe.capacity else ""
            )
            return RecordDict({CONFIG: ConfigRecord({"agent": self.number})})
        if recipe.exchange.transport == "iroh" and self._endpoint_of is None:
            raise RecipeError(
                "exchange.transport = 'iroh': must be 'superlink' in simulation, "
                "where agents do not run between messages; for devices, see `symphony up`"
            )
        self.notice = ""
        with self.enter(greeting):
            return self._build_handshake_reply(greeting, content)

    def _check_data(self, recipe: Recipe, allowed: Allowed, *, resuming: bool) -> None:
        """Check the device's data and memory. The report may quote rows, so it goes only to the device's log.

        When `resuming` a stored run, a data error is only a warning.
        """
        report = partial(log, INFO, "agent %d: %s", self.number)
        for name in sorted(allowed.bindings.names - {rows.name for rows in recipe.tasks.rows}):
            report(f"warning: this run has no skill {name!r}; the files bound to it are not used")
        if self._model is None:  # memory that was taken at an earlier handshake may be free now
            forget_resources()
        select_accelerators(get_local_device(recipe))
        resources = resolve_resources(recipe)
        report(f"using {resources.describe()}; {describe_devices(recipe, resources)}")
        run_preflight(recipe, report, local=True, resuming=resuming)

    def _build_handshake_reply(self, greeting: Greeting, content: RecordDict) -> RecordDict:
        """Return the identity and the unacknowledged envelopes, which a stopped server may have lost."""
        with self._use_agent(content) as agent:
            introduction = introduction_of(agent, greeting)
            introduction.update(self._delivery.introduce())
            outbox = {
                f"{round_number}/{label}": data
                for round_number, envelopes in agent.state.outbox.items()
                for label, data in self._delivery.left(round_number, envelopes).items()
            }
            return RecordDict({CONFIG: introduction, OUTBOX: pack_envelopes(outbox)})

    def _start(self, content: RecordDict) -> RecordDict:
        """Reply with the initial adapter (theta_0) or adopt a neighbour's, then close the agent."""
        answer = self._call_with_agent(answer_start, content)
        self.close()  # an agent reads its theta_0 when it is opened
        return answer

    def _call_with_agent(
        self, answer: Callable[[Resident, RecordDict], RecordDict], content: RecordDict
    ) -> RecordDict:
        """Return the result of the handler `answer` for a message's content and the agent of that message's run."""
        with self._use_agent(content) as agent:
            return answer(agent, content)

    def _adapter(self, content: RecordDict) -> RecordDict:
        """Reply with the agent's full adapter, FedAvg's starting point."""
        return self._call_with_agent(
            lambda agent, _: RecordDict({ARRAYS: pack_adapter(agent.give())}), content
        )

    def _launch(self, content: RecordDict) -> RecordDict:
        """Start or update the agent's autonomous loop, and reply with its addresses.

        Raises MessageError if the run is not autonomous.
        """
        with self._use_agent(content) as agent:
            if not isinstance(agent, Agent) or not agent.recipe.autonomous or self.peer_to_peer is None:
                raise MessageError(
                    f"{LAUNCH}: strategy {agent.recipe.strategy.name!r} is driven by the server"
                )
            assignment = accept_launch(agent, content)
            (self.autonomous or self.launch(assignment)).refresh(content)
            return RecordDict({CONFIG: self._delivery.introduce()})

    def _sync(self, content: RecordDict) -> RecordDict:
        """Answer an autonomous run's `sync` on any thread, with an empty config if that run is not launched here."""
        autonomous = self.autonomous
        if autonomous is None or config_value(content, "run", str) != self.run:
            return RecordDict({CONFIG: ConfigRecord()})
        return autonomous.answer_sync(content)

    def _train(self, content: RecordDict) -> RecordDict:
        """Merge the received updates, train and commit one round, and reply with the report.

        The reply carries the messages that were not delivered directly, or the full adapter under FedAvg. Raises
        MessageError in an autonomous run.
        """
        with self._use_agent(content) as agent:
            if agent.recipe.autonomous:
                raise MessageError("train: agents of an autonomous run schedule their own rounds")
            round = config_value(content, ROUND, int)
            direct_names: list[Name] = []
            # A finished round's adapter must not be replaced by the server's (FedAvg).
            if ARRAYS not in content or round not in agent.state.reports:
                direct_names = self._receive(agent, content, round, keep=False)
            report = agent.train(round)
            self._delivery.forget(direct_names)
            self.fetched = round
            if ARRAYS in content:  # FedAvg: return the full adapter for the server to average
                answer = RecordDict(pack_report(report.averaged, report.details()))
                answer[ARRAYS] = pack_adapter(agent.give(), read_adapter_dtype(content.array_records[ARRAYS]))
                return answer
            report = replace(report, metrics=report.metrics | self._delivery.send(round, report.outbox))
            answer = RecordDict({CONFIG: config} if (config := self._delivery.introduce()) else {})
            answer.update(pack_report(report.averaged, report.details()))
            answer[OUTBOX] = pack_envelopes(self._delivery.left(round, report.outbox))
            return answer

    def _evaluate(self, content: RecordDict) -> RecordDict:
        """Merge and persist the received updates, evaluate, and reply with the report, which is cached for repeats.

        FedAvg's global adapter is evaluated without replacing the agent's own.
        """
        with self._use_agent(content) as agent:
            local_adapter = agent.state.adapter
            round = config_value(content, ROUND, int)
            self._delivery.forget(self._receive(agent, content, round + 1, keep=True))
            cache_key = self.run, round, digest(agent.state.adapter)
            if cache_key != self._evaluated[0]:  # a repeated request gets the cached report
                self._evaluated = cache_key, agent.evaluate(round)
                self._delivery.evaluated()
            report = self._evaluated[1]
            assert report is not None
            if ARRAYS in content:  # FedAvg's global adapter is used for this evaluation only
                agent.state.adapter = local_adapter
            return RecordDict(pack_report(report.averaged, report.details()))

    def _receive(self, agent: Resident, content: RecordDict, before: int, *, keep: bool) -> list[Name]:
        """Merge the updates in the message and those received directly, or adopt FedAvg's global adapter.

        Return the (sender, round) of the direct ones, to be discarded once they are persisted. Without `keep`, the
        commit of the following round, `before`, persists them.
        """
        if ARRAYS in content:
            agent.adopt(unpack_adapter(content.array_records[ARRAYS]))
            return []
        roster = unpack_roster(content)
        mail = mail_of(agent, content)
        rotations = unpack_rotations(content)
        if not isinstance(agent, Agent):
            agent.merge(mail, roster, rotations, keep=keep)
            return []
        newest = newest_round(agent, content, before)
        mail, names, transport_metrics = self._delivery.gather(mail, newest + 1)
        agent.metrics |= transport_metrics
        agent.merge(mail, roster, rotations, keep=keep, newest=newest)
        try:
            self._delivery.learn(content)
        except MessageError as error:  # without addresses, messages go through the mailbox
            log(WARNING, "agent %d: addresses rejected: %s", agent.number, error)
            agent.metrics["refused/message"] = 1.0
        return names

    @contextmanager
    def _use_agent(self, content: RecordDict) -> Iterator[Resident]:
        """Yield the agent of the message's run, with its metrics reset and its state directory locked.

        It is closed afterwards if the block fails or the service is not `lasting`.

        Raises
        ------
        RecipeError
            The state directory belongs to another run or recipe.
        """
        run = config_value(content, "run", str)
        digest = config_value(content, "digest", str)
        if self.agent is not None and self.run != run:
            self.close()
        agent = self.agent or self._open(run)
        try:
            for key, received, expected in (("run", run, self.run), ("digest", digest, agent.recipe.digest)):
                if received != expected:
                    prefix = f"{key} = {received!r:.80}: "
                    raise RecipeError(
                        f"{prefix}this agent belongs to {expected!r}",
                        f"{prefix}does not match the run that this agent joined",
                    )
            with self._close_on_failure():
                agent.begin()
                yield agent
        finally:
            if not self.lasting:
                self.close()

    def _open(self, run: str) -> Resident:
        """Lock the run's state directory, and open and return its agent with the stored recipe.

        Also starts the direct transport, and the loop of a launched autonomous run. A failure releases the lock.
        """
        home = self.home_of(run)
        self.select_data(run)
        home.acquire()
        try:
            founding = home.founding()
            recipe = recipe_from_json(founding["recipe_json"], files=self.allowed is None)
            recipe = restore_cohort(recipe, home.folder)
            if self.allowed is not None:  # the owner may allow less than at the handshake
                self.allowed.check(recipe)
            self.use_model(recipe)
            self.agent = open_resident(home, self.number, recipe, founding["run"])
            if recipe.exchange.transport == "iroh":
                assert isinstance(self.agent, Agent)  # ensured by check_recipe
                endpoint = self.open_endpoint(home.key(), recipe.exchange.relay)
                self.peer_to_peer = PeerToPeer(self.agent, endpoint, self._take)
            self.run = founding["run"]
            self.fetched = 0
            if recipe.autonomous and (assignment := read_assignment(home.folder)) is not None:
                self.launch(assignment)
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
    def _close_on_failure(self) -> Iterator[None]:
        """Close the agent if the block fails, so that the next message reopens it at its last commit."""
        try:
            yield
        except BaseException:
            self.close()
            raise
