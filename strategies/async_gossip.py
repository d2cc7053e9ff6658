"""Asynchronous gossip without a round barrier (the paper, sections 3 and 5.1). Routing is as in `gossip`.

Every agent runs its own rounds, and its updates reach each neighbour with the neighbour's next message. A
slow, sleeping or lost agent does not delay the others. The run ends when all agents together have finished
agents x rounds, the same number of samples as that many synchronous rounds. A faster agent does more of the
rounds.

    while rounds are left:
        each idle agent begins a job         a due evaluation, or else its next round, with its pending envelopes
        the dispatcher carries messages      `dispatcher.py`: timeouts, retries, new and returning agents
        the clock decides which jobs end     `clocks.py`: by virtual time, or as replies arrive
        for each of those: record its report, post its envelopes to its neighbours

The network's round is the mean of the agents' rounds: the k-th round finished by any agent belongs to ceil(k / N) and
is recorded under that number, with the agent's own. When the network's round is over, an evaluation is due for all
agents. Each does it before its next round, and it takes no virtual time. With the virtual clock and agents of one
speed, this strategy is bit-identical to synchronous gossip.

Departures from AD-PSGD (Lian et al. 2018, arXiv 1710.06952), the usual asynchronous gossip: an edge is not
one atomic averaging of both ends; each end merges when it receives an update, and weights the update by its
staleness (`exchange/staleness.py`).
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from logging import INFO

from flwr.app import ArrayRecord, ConfigRecord, MessageType
from flwr.common import log
from flwr.serverapp import Grid
from flwr.serverapp.strategy import Result

from strategies.asynchrony.clocks import Clock, VirtualClock
from strategies.asynchrony.dispatcher import Answer, Dispatcher, Job
from strategies.grids.adaptive_timeouts import AdaptiveTimeouts
from strategies.mail_router import MailRouter
from strategies.members.introduction import Member
from strategies.recorder import Recorder
from strategies.roster import Roster
from symphony_fl.exchange.topology import Topology

Times = Mapping[int, Mapping[int, float]]  # agent -> recorded local round -> end time
PAUSE_SECONDS = 0.02  # backoff between idle turns
MOST_PAUSE = 0.5


class SilenceError(RuntimeError):
    """No agent replies any more."""


class AsyncGossip:
    """Gossip without a round barrier. It is not a Flower `Strategy`, whose hooks are called round by round.

    Parameters
    ----------
    topology : the graph, the same in all rounds
    roster : the agents connected at the start; others may join later
    recorder : records reports and byte counts; a run resumes from its history
    clock : decides the order in which jobs end
    timeouts : how long to wait for an agent
    rounds : network rounds; the run lasts agents x rounds local rounds
    everybody : send each agent the whole roster, as forwarding needs, instead of only its neighbours
    """

    def __init__(
        self,
        topology: Topology,
        roster: Roster,
        recorder: Recorder,
        *,
        clock: Clock,
        timeouts: AdaptiveTimeouts,
        rounds: int,
        everybody: bool = True,
    ) -> None:
        self.roster = roster
        self.recorder = recorder
        self.router = MailRouter(topology, roster, recorder, everybody=everybody)
        self.clock = clock
        self.timeouts = timeouts
        self.total = rounds * roster.agents
        times = recorder.history.own_rounds()
        self.recorded = {agent: max(rounds) for agent, rounds in times.items()}  # each agent's newest round
        self._newest = max(self.recorded.values(), default=0)  # the highest round that any agent has begun
        # The number of recorded local rounds, regardless of how the agents numbered them.
        self._done = sum(map(len, times.values()))
        self._round = self._done // roster.agents  # finished network rounds
        self._due: dict[int, set[int]] = {}  # network round -> agents still to be evaluated for it
        self._outboxes: dict[int, dict[str, bytes]] = {}  # agent -> outbox of its pending reply
        self._known: set[int] = set()  # agents whose stored outboxes this server has posted

    def start(
        self,
        grid: Grid,
        initial_arrays: ArrayRecord,
        num_rounds: int = 3,
        timeout: float = 3600,
        train_config: ConfigRecord | None = None,
        evaluate_config: ConfigRecord | None = None,
        evaluate_fn: object = None,
    ) -> Result:
        """Run the event loop that replaces Flower's round loop, and return the metrics by network round.

        It fails after `timeout` seconds of silence. Of the other arguments, only `grid` and `train_config` are used.

        Raises
        ------
        SilenceError
            No agent answers any more.
        """
        log(INFO, "Starting %s strategy:", type(self).__name__)
        self.router.summary()
        config = train_config or ConfigRecord()
        dispatcher = Dispatcher(
            grid, self.roster, self.recorder, self.timeouts, config, self.router.introduction
        )
        self._resume(dispatcher)
        try:
            self._run_jobs(dispatcher, timeout)
        except KeyboardInterrupt, SystemExit:
            # a resumed run repeats no recorded job, so it would lack these bytes
            self.recorder.book_bytes(max(self.recorder.history.rounds("train"), default=0), more=True)
            raise
        self._log_progress()
        return self._collect_result()

    def _run_jobs(self, dispatcher: Dispatcher, timeout: float) -> None:
        """Start and record jobs until the last round is evaluated."""
        pause = PAUSE_SECONDS
        while True:
            self._begin_jobs(dispatcher)
            if self._done >= self.total and not set(dispatcher.jobs) - dispatcher.away():
                break
            has_activity = dispatcher.turn()
            self._skip_absent(dispatcher.away())
            self._report_transfer_sizes(dispatcher)
            finished_agents = self.clock.ready(dispatcher.answers)
            for agent in finished_agents:
                self._finish_job(agent, dispatcher.take(agent))
            if has_activity or finished_agents:
                pause = PAUSE_SECONDS
                continue
            self._check_liveness(dispatcher, timeout)
            time.sleep(pause)
            pause = min(MOST_PAUSE, 1.5 * pause)

    def _collect_result(self) -> Result:
        """Build and log Flower's `Result`, with the recorded metrics of each finished network round."""
        result = Result()
        for round in range(1, self._round + 1):
            if metrics := self.recorder.summarize_training(round):
                result.train_metrics_clientapp[round] = metrics
            if metrics := self.recorder.summarize_evaluation(round):
                result.evaluate_metrics_clientapp[round] = metrics
        log(INFO, "Final results:\n%s", result)
        return result

    def _resume(self, dispatcher: Dispatcher) -> None:
        """Resume a stopped run: replay the agents' stored outboxes and next jobs in their original order.

        With the virtual clock, a job begins when the agent's last one ended, with the envelopes pending at
        that instant, so the results equal those of an uninterrupted run. Receivers reject envelopes that they
        already merged.
        """
        times = self.recorder.history.own_rounds()
        events: list[
            tuple[float, bool, int, int]
        ] = []  # (time, begins a job, agent, local round); jobs sort after posts
        for member in self.roster.members():
            self._known.add(member.agent)
            ended = times.get(member.agent, {})
            stored_rounds = [
                local_round
                for local_round in member.outbox
                if local_round <= self.recorded.get(member.agent, 0)
            ]
            events += [
                (ended.get(local_round, 0.0), False, member.agent, local_round)
                for local_round in stored_rounds
            ]
            events.append((max(ended.values(), default=0.0), True, member.agent, 0))
        evaluated = [round for round in range(1, self._round + 1) if self.recorder.evaluates(round)]
        if evaluated:
            recorded = {e.agent for e in self.recorder.history.events("evaluate") if e.round == evaluated[-1]}
            missing = {member.agent for member in self.roster.members()} - recorded
            if missing:
                self._due[evaluated[-1]] = missing
        members = {member.agent: member for member in self.roster.members()}
        for when, begins, agent, local_round in sorted(events):
            if begins:
                # A due evaluation waits for this job, because it would change the envelopes that the job
                # receives.
                self._begin_round(dispatcher, members[agent], at=when, times=times)
            else:
                self.router.post(agent, local_round, members[agent].outbox[local_round])

    def _begin_jobs(self, dispatcher: Dispatcher) -> None:
        """Register new agents, and start a due evaluation or a remaining round for each idle agent, in agent order."""
        rounds_left = self._count_rounds_left(dispatcher)
        for member in self.roster.members():
            if member.agent not in self._known:
                self._join(member)
            if member.agent not in dispatcher.jobs and (rounds_left or self._due):
                self._begin_job(dispatcher, member)

    def _join(self, member: Member) -> None:
        """Register a newly connected agent, and post its stored outboxes of rounds that are already recorded."""
        log(INFO, "agent %d joins with %d rounds completed", member.agent, member.round)
        self._known.add(member.agent)
        for local_round in sorted(member.outbox):
            if local_round <= self.recorded.get(member.agent, 0):
                self.router.post(member.agent, local_round, member.outbox[local_round])

    def _begin_job(self, dispatcher: Dispatcher, member: Member) -> None:
        """Start the agent's due evaluation, or else its next round."""
        agent = member.agent
        due = tuple(sorted(round for round, agents in self._due.items() if agent in agents))
        if not due:
            self._begin_round(dispatcher, member)
            return
        mail = self.router.mail(agent)
        dispatcher.begin(agent, Job(MessageType.EVALUATE, due[-1], mail, self._newest, due))
        self.clock.begin(agent, 0, received=sum(map(len, mail.values())))

    def _begin_round(
        self, dispatcher: Dispatcher, member: Member, at: float | None = None, times: Times | None = None
    ) -> None:
        """Queue the agent's next training round with its pending envelopes, if the run has rounds left.

        On resuming, `at` is the round's start on the run's clock, and `times` holds the recorded ends of all rounds.
        """
        if not self._count_rounds_left(dispatcher):
            return
        agent = member.agent
        # An agent ahead of the history holds lost or unfetched replies; request the oldest one next.
        recorded = self.recorded.get(agent, 0)
        stored_rounds = [local_round for local_round in member.outbox if local_round > recorded]
        next_round = min(stored_rounds, default=max(recorded + 1, member.round))
        mail = self.router.mail(agent)
        self._newest = max(self._newest, next_round)
        dispatcher.begin(agent, Job(MessageType.TRAIN, next_round, mail, self._newest))
        self.clock.begin(
            agent,
            next_round,
            at,
            sum(map(len, (mail if times is None else _select_undelivered(mail, agent, times)).values())),
        )

    def _report_transfer_sizes(self, dispatcher: Dispatcher) -> None:
        """Unpack the outboxes of new training replies, and report their bytes to the clock: uploads take time."""
        for agent, answer in dispatcher.answers.items():
            if answer.job.kind == MessageType.TRAIN and agent not in self._outboxes:
                local_round = answer.job.number
                self._outboxes[agent] = self.router.outbox(local_round, agent, answer.message)
                self.clock.weigh(agent, self.router.posted_bytes(agent, local_round, self._outboxes[agent]))

    def _count_rounds_left(self, dispatcher: Dispatcher) -> int:
        """Count the rounds neither finished nor in progress. An absent agent's round is not in progress."""
        away = dispatcher.away()
        begun = [job for agent, job in dispatcher.jobs.items() if agent not in away]
        return max(0, self.total - self._done - sum(job.kind == MessageType.TRAIN for job in begun))

    def _finish_job(self, agent: int, answer: Answer) -> None:
        """Record a job's report and confirm the envelopes that it delivered.

        After training, also post the agent's new envelopes, and close any network round that this completes.
        """
        job = answer.job
        self.router.confirm(agent, job.mail)
        if job.kind == MessageType.EVALUATE:
            self._record_evaluation(agent, answer)
            return
        local_round = job.number
        if local_round > self.recorded.get(agent, 0):
            self.recorded[agent] = local_round
            self._done += 1
            network_round = -(-min(self._done, self.total) // self.roster.agents)
            self.recorder.book("train", network_round, agent, answer.report, local_round, self.clock.now)
        self.router.post(agent, local_round, self._outboxes.pop(agent))
        while self._round < min(self._done, self.total) // self.roster.agents:
            self._round += 1
            self._finish_round(self._round)

    def _record_evaluation(self, agent: int, answer: Answer) -> None:
        """Record an agent's evaluation under every network round that it was due for."""
        local_round = self.recorded.get(agent, 0)
        for round in answer.job.rounds:
            self.recorder.book("evaluate", round, agent, answer.report, local_round, self.clock.now)
            self._clear_due_evaluation(agent, round)

    def _finish_round(self, round: int) -> None:
        """Record a network round's bytes, then schedule every agent's evaluation if one is due, or log its metrics."""
        self.recorder.book_bytes(round, more=True)
        if self.recorder.evaluates(round):
            self._due[round] = {member.agent for member in self.roster.members()}
        else:
            self.recorder.log_figures(round)

    def _skip_absent(self, away: set[int]) -> None:
        """Stop waiting for absent agents, both in the clock and in due evaluations."""
        for agent in away:
            self.clock.set_aside(agent)
            for round in [round for round, agents in self._due.items() if agent in agents]:
                self._clear_due_evaluation(agent, round)

    def _clear_due_evaluation(self, agent: int, round: int) -> None:
        """Stop waiting for an agent's evaluation, and log the round's metrics if it was the last."""
        agents = self._due.get(round, set())
        agents.discard(agent)
        if round in self._due and not agents:
            del self._due[round]
            self.recorder.book_bytes(round, more=True)
            self.recorder.log_figures(round)

    def _check_liveness(self, dispatcher: Dispatcher, timeout: float) -> None:
        """Raise SilenceError if all agents keep raising errors, or all are absent and silent for `timeout` seconds."""
        if dispatcher.hopeless():
            raise SilenceError("all agents failed repeatedly; see the errors above")
        silent = time.monotonic() - dispatcher.last_sign
        if silent > timeout and set(dispatcher.jobs) <= dispatcher.away():
            raise SilenceError(
                f"no agent has answered for {silent:.0f} s, limits.round_timeout is {timeout:g}"
            )

    def _log_progress(self) -> None:
        """Log each agent's newest round and, with a virtual clock, the run's time compared with a synchronous run's."""
        summary = ", ".join(f"agent {agent}: {rounds}" for agent, rounds in sorted(self.recorded.items()))
        log(INFO, "symphony: rounds done by %s", summary)
        if isinstance(self.clock, VirtualClock):
            synchronous_seconds = self.clock.behind_barrier(self.roster.agents, self._round)
            log(
                INFO,
                "symphony: %.0f virtual seconds; "
                "the same rounds would take %.0f of compute time if run synchronously",
                self.clock.now,
                synchronous_seconds,
            )


def _select_undelivered(mail: Mapping[str, bytes], agent: int, times: Times) -> dict[str, bytes]:
    """Return the redelivered envelopes that are new to the agent: those posted after its last round began."""
    ended = sorted(times.get(agent, {}).values())
    began = ended[-2] if len(ended) > 1 else 0.0
    undelivered = {}
    for label, data in mail.items():
        sender, round = map(int, label.split("/")[:2])
        if times.get(sender, {}).get(round, 0.0) > began:
            undelivered[label] = data
    return undelivered
