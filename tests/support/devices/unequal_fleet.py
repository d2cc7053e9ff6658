"""Agents or peers whose work takes virtual time. Each step has a thread, but only one thread runs at a time."""

import threading
from collections import defaultdict
from concurrent.futures import Future

from flwr.app import Context, RecordDict

from symphony_fl.exchange.replication.records import ANY_NUMBER, derive_number
from symphony_fl.flower.arrays import ModelFormat
from symphony_fl.flower.peer_directory import PeerDirectory
from symphony_fl.flower.peer_loop import LocalApp, PeerLoop, Timing, set_task_identity
from symphony_fl.flower.replica import Replica
from symphony_fl.flower.terms import choose_terms, convert_strategy
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.mesh.assignment import Assignment
from symphony_fl.mesh.invitations import issue_invitation

ROUND_SECONDS = 16


class Fleet:
    """Members by index. A paused one forwards, a suspended one does nothing, and an offline one works alone."""

    def __init__(self):
        self.now, self.loops = 0.0, {}
        self.slowdown, self.failing = defaultdict(lambda: 1), defaultdict(set)
        self.paused, self.suspended, self.offline = set(), set(), set()
        self._steps, self._sleepers, self._yielded = {}, {}, threading.Semaphore(0)

    def work(self, index, round, share=1.0):
        """Let a share of a round's time pass for a member, then fail if it should."""
        wakeup = threading.Event()
        self._sleepers[index] = self.now + share * ROUND_SECONDS * self.slowdown[index], wakeup
        self._yielded.release()
        wakeup.wait()
        if round in self.failing[index]:
            raise ZeroDivisionError("a private row")

    def _step(self, index):
        try:
            self._steps[index].set_result(self.loops[index].step(paused=index in self.paused))
        except BaseException as error:
            self._steps[index].set_exception(error)
        self._yielded.release()

    def tick(self):
        self.now += 1
        running = {index: loop for index, loop in self.loops.items() if index not in self.suspended}
        online = {loop.number: loop for index, loop in running.items() if index not in self.offline}
        for loop in 3 * list(running.values()):
            for peer, data in loop.replicator.poll(self.now).items():
                if loop.number in online and peer in online:
                    online[peer].replicator.receive(data, self.now)
        for index in running:
            if index not in self._sleepers:
                self._steps[index] = Future()
                threading.Thread(target=self._step, args=(index,), daemon=True).start()
            elif self._sleepers[index][0] <= self.now:
                self._sleepers.pop(index)[1].set()
            else:
                continue
            self._yielded.acquire()
            if index not in self._sleepers:
                self._steps[index].result()

    def run_until(self, condition):
        for _ in range(20_000):
            if condition():
                return
            self.tick()
        raise AssertionError({index: (loop.phase, loop.round) for index, loop in self.loops.items()})

    def run_for(self, seconds):
        for _ in range(round(seconds)):
            self.tick()

    def run_to_round(self, round):
        self.run_until(lambda: self.loops[0].round >= round)

    def finish(self, *indices):
        loops = [self.loops[index] for index in indices or self.loops]
        self.run_until(lambda: all(loop.final and loop.inventory == loops[0].inventory for loop in loops))

    def count_rounds(self, index=0):
        """Return each member's (trained, failed, missed), as one member reports them."""
        members = self.loops[index].summary.members
        return [tuple(dict(members[loop.number]).values()) for loop in self.loops.values()]


class AgentFleet(Fleet):
    def __init__(self, folder, *overrides, **options):
        from simulated_loops import Network

        super().__init__()
        self.network = Network(folder, *overrides, **options)
        self.loops = self.network.loops
        for index in self.loops:
            self._time_training(index)

    def _time_training(self, index):
        agent = self.loops[index].agent
        learn = agent.learn_round

        def learn_slowly(round, steps, scale):
            averaged = learn(round, steps, scale)
            self.work(index, round, steps / agent.recipe.learner.steps)
            return averaged

        agent.learn_round = learn_slowly

    def tick(self):
        self.network.now = self.now + 1
        super().tick()

    def restart(self, index):
        self.loops[index].agent.close()
        self.network.start(index)
        self._time_training(index)


class PeerFleet(Fleet):
    def __init__(self, folder, app, arrays, rounds, peers=3, strategy=None, run_config=None, timeout=3600):
        super().__init__()
        set_task_identity()
        terms = choose_terms(convert_strategy(strategy), arrays, rounds, peers, ({}, {}, {}))
        keys, run = [bytes([index] * 32) for index in range(peers)], bytes(16)
        dids = [did_from_public_key(public_key_of(key)) for key in keys]
        invitation, records = issue_invitation(keys[0], "run", run, ANY_NUMBER, 1e6, {}), []

        def handle(message, context):
            reply = app(message, context)
            if message.metadata.message_type == "train":
                self.work(context.node_config["partition-id"], int(message.metadata.group_id))
            return reply

        for index, (key, did) in enumerate(zip(keys, dids, strict=True)):
            directory, model = (
                PeerDirectory(folder / str(index)),
                ModelFormat(terms.arrays).read_record(arrays),
            )
            replica = Replica(terms, run, key, model.weights.tobytes() + model.buffers, directory.scratch)
            replica.keys = {0: dids[0]}
            context = Context(1, 2, {"partition-id": index}, RecordDict(), run_config or {})
            self.loops[index] = PeerLoop(
                *(index and derive_number(did), key, run, replica, directory),
                Assignment(operator=dids[0], records=records),
                Timing(timeout, 30, replica.window),
                LocalApp(handle, context, None, lambda *_: None),
                lambda: self.now,
            )
            for joiner in dids[1:]:
                self.loops[0].admit(invitation.claim(joiner), joiner)
            records = self.loops[0].assignment.records

    def read_arrays(self, index=0):
        return self.loops[index].replica.build_arrays(self.loops[index].last_round)
