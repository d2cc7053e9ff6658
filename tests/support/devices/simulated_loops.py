"""Real agents, state directories and packets on a simulated clock and network."""

import random
import time
from collections import Counter

import numpy as np

from clients.agents.agent import Agent
from clients.autonomy.assignment import read_assignment
from clients.autonomy.loop import AgentLoop
from clients.autonomy.tree_loop import TreeLoop
from clients.exchange.replicated import list_updates
from clients.home.home import Home
from symphony_fl.build.checks import check_recipe
from symphony_fl.config.recipe import load_recipe
from symphony_fl.exchange.messages.envelope import read_again
from symphony_fl.exchange.replication.records import seal_revocation
from symphony_fl.exchange.rules.rule import Received
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.mesh.assignment import Assignment
from symphony_fl.mesh.invitations import issue_invitation

OPERATOR_KEY = bytes(range(32))
SMALL = """
    strategy=autonomous exchange.transport=iroh exchange.robust=clip strategy.peer_timeout=8 strategy.max_wait=10
    learner.steps=1 learner.prompts=4 learner.samples=4 tasks.held_out=2 tasks.evaluate_every=5 adapter.rank=2
""".split()


class Network:
    def __init__(self, folder, *overrides, loss=0.0, defaults=SMALL, cohorts=None):
        self.cohorts = cohorts or {}
        self.folder, self.loss = folder, loss
        self.recipe = check_recipe(load_recipe("given_tasks", [*defaults, *overrides]))
        self.now, self.rng = 0.0, random.Random(0)
        self.loops, self.paused, self.sides, self.sent = {}, set(), {}, {}
        self.packets = Counter()
        numbers = range(self.recipe.agents)
        self.roster = {n: did_from_public_key(public_key_of(Home(folder / str(n)).key())) for n in numbers}
        for number in numbers:
            self.start(number)

    def start(self, number):
        recipe = self.recipe.select_cohort(self.cohorts.get(number, number))
        agent = Agent(Home(self.folder / str(number)), number, recipe, "run")
        agent.admit(self.roster, b"")
        fresh = Assignment(operator=did_from_public_key(public_key_of(OPERATOR_KEY)))
        assignment = read_assignment(agent.home.folder) or fresh
        self.loops[number] = (TreeLoop if self.recipe.aggregates else AgentLoop)(
            agent, assignment, lambda: self.now, lambda: self.now
        )

    @property
    def run(self):
        return next(iter(self.loops.values())).exchange.session.run

    def invite(self, number, seconds=1e6, key=OPERATOR_KEY):
        return issue_invitation(key, "run", self.run, number, self.now + seconds - time.time(), {})

    def join(self, number, sponsor):
        home, loop = Home(self.folder / str(number)), self.loops[sponsor]
        did = did_from_public_key(public_key_of(home.key()))
        loop.admit(self.invite(number).claim(did), did)
        Assignment(operator=loop.assignment.operator, records=loop.assignment.records).save(home.folder)
        self.start(number)
        return loop.replicator.log.schedule.tenures[number][0]

    def revoke(self, number, at):
        return self.loops[at].revoke(seal_revocation(OPERATOR_KEY, self.run, number))[1]

    def kill(self, number):
        self.loops.pop(number).agent.close()

    def deliver(self):
        for sender, loop in self.loops.items():
            for peer, data in loop.replicator.poll(self.now).items():
                connected = peer in self.loops and self.sides.get(sender) == self.sides.get(peer)
                if connected and self.rng.random() >= self.loss:
                    receiver = self.loops[peer].replicator
                    self.packets[sender, peer] += 1
                    assert receiver.receive(data, self.now) == sender or sender not in receiver.roster

    def run_until(self, condition):
        for _ in range(600):
            if condition():
                return
            self.now += 1
            for _ in range(3):
                self.deliver()
            for number, loop in self.loops.items():
                loop.step(paused=number in self.paused)
                self.sent |= list_updates(loop.agent.state)
        raise AssertionError({n: (loop.phase, loop.agent.state.round) for n, loop in self.loops.items()})

    def run_to_round(self, round):
        self.run_until(lambda: self.loops[0].agent.state.round >= round)

    def finish(self):
        loops = self.loops.values()
        cohorts = len({loop.agent.recipe.cohort for loop in loops})
        self.run_until(
            lambda: (
                all(loop.final for loop in loops)
                and len({(loop.agent.recipe.cohort, loop.inventory) for loop in loops}) == cohorts
            )
        )
        assert len({loop.final["adapter"] for loop in loops}) == cohorts
        assert all(
            loop.agent.home.load().adapter.tobytes() == loop.agent.state.adapter.tobytes() for loop in loops
        )

    def assert_counted_once(self, authors=range(8), counts=lambda blob: True, count_members=None):
        exchange = self.loops[0].exchange
        updates = [
            Received(blob.author, 0.0, blob.round, *read_again(data, exchange.session))
            for blob, data in sorted(self.sent.items())
            if blob.author in authors and counts(blob)
        ]
        rule = exchange.new_rule()
        rule.weigh_rounds(count_members or (lambda round: self.recipe.agents))
        expected = rule.merge(exchange.initial, updates, 0)
        assert not np.array_equal(expected, exchange.initial)
        np.testing.assert_array_equal(self.loops[0].agent.state.adapter, expected)
