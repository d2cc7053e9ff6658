"""Late joiners that enter and leave a running network: real agents with state directories, on Flower's grid."""

from __future__ import annotations

import time
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

import pytest
from empty_store import empty_store
from flwr.app import ArrayRecord, ConfigRecord, Message
from loopback import Loopback, real_agents
from neighbourhood import SMALL, lie

from clients.agents.agent import Agent
from clients.agents.joining import STATE
from clients.exchange.joining import shared_state
from clients.home.home import Home
from clients.protocol.messages import (
    OUTBOX,
    VOUCH,
    pack_envelopes,
    pack_greeting,
    unpack_envelopes,
)
from strategies.build import build_strategy
from strategies.common_start import agree_on_start
from strategies.gossip import Gossip
from strategies.members.guests import STATE_QUERY, Guests
from strategies.recorder import Recorder
from strategies.roster import Roster
from symphony_fl.build.checks import check_recipe
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.exchange.messages.state_message import SharedState, seal_vouch
from symphony_fl.metrics.history import History
from symphony_fl.refusals import WrongState
from symphony_fl.storage.folders import home_folder
from symphony_fl.tracking.tracker import Tracker

RUN, GUEST, ROUNDS, EVERY = "a-run", 4, 40, 6


class Network:
    """Four agents on a ring; `join` brings the fifth.

    Parameters
    ----------
    liars : agents that show a newcomer a state of their own making, and vouch for it
    """

    def __init__(self, folder: Path, *overrides: str, liars: Collection[int] = ()) -> None:
        self.folder, self.liars, self.round = folder, liars, 0
        settings = (
            *SMALL,
            "learner.prompts=1",
            f"rounds={ROUNDS}",
            f"tasks.evaluate_every={EVERY}",
            "tasks.held_out=1",
            *overrides,
        )
        self.recipe = check_recipe(load_recipe("given_tasks", settings))
        self.refused: list[str] = []  # what the guest said of states that it did not take
        self.besides: dict[str, bytes] = {}  # what the host adds to the state
        self.loop = Loopback(self._answer)
        for agent in range(self.recipe.agents):
            self.loop.join(agent)
        self.history = History(folder / "history.jsonl", write=True)
        self.recorder = Recorder(
            self.history, Tracker(empty_store(folder), self.recipe, RUN, folder), agents=4, rounds=ROUNDS,
            evaluate_every=EVERY, skills=self.recipe.tasks.skills, places=self.recipe.places,
        )  # fmt: skip
        self.config = ConfigRecord({"run": RUN, "digest": self.recipe.digest})
        self.begin()

    def begin(self) -> None:
        """A server gathers the agents, the first one or one that resumes the run."""
        self.roster = Roster(4, pack_greeting(RUN, self.recipe), places=self.recipe.places)
        with self.loop.working() as grid:
            self.roster.gather(grid, 60.0)
            agree_on_start(grid, self.roster, self.recipe, self.config)
        strategy = build_strategy(self.recipe, self.roster, self.recorder, self.round)
        assert isinstance(strategy, Gossip)
        self.strategy = strategy

    def join(self) -> None:
        """The late joiner's node connects, and the agent behind it introduces itself."""
        if GUEST not in self.loop.nodes:
            self.loop.join(GUEST)
        with self.loop.working() as grid:
            while not self.roster.newcomers():
                self.roster.refresh(grid)
                time.sleep(0.01)

    def play(self, rounds: int) -> None:
        with self.loop.working() as grid:
            for _ in range(rounds):
                self.round += 1
                number = self.round - self.strategy.finished
                messages = self.strategy.configure_train(number, ArrayRecord(), self.config, grid)
                replies = grid.send_and_receive(messages, timeout=300.0)
                self.strategy.aggregate_train(number, replies)
                messages = self.strategy.configure_evaluate(number, ArrayRecord(), self.config, grid)
                replies = grid.send_and_receive(messages, timeout=300.0)  # which bring the round's mail
                self.strategy.aggregate_evaluate(number, replies)

    def open(self, number: int) -> Agent:
        return Agent(Home(home_folder(self.folder, number)), number, self.recipe, RUN)

    def states(self, *numbers: int) -> int:
        """Return the number of distinct shared states among these agents, up to the settled round."""
        return len({_common(self.open(number)).digest for number in numbers})

    def _answer(self, agent: int, message: Message) -> Message:
        try:
            reply = real_agents(self.folder)(agent, message)
        except WrongState as error:
            self.refused.append(str(error))
            raise
        if message.metadata.message_type == STATE_QUERY and agent in self.liars:
            liar = self.open(agent)
            state = _common(liar)
            lie = replace(state, total=state.total + (1 << 30))
            vouch = seal_vouch(liar.key, liar.exchange.session.run, self.round - 1, lie.digest)
            shown = unpack_envelopes(reply.content, OUTBOX)
            told = {VOUCH: vouch, STATE: lie.to_bytes()}
            reply.content[OUTBOX] = pack_envelopes(
                shown | {label: told[label] for label in shown if label in told}
            )
        if self.besides and OUTBOX in reply.content:
            shown = unpack_envelopes(reply.content, OUTBOX)
            if STATE in shown:
                reply.content[OUTBOX] = pack_envelopes(shown | self.besides)
        return reply


def _common(agent: Agent) -> SharedState:
    return shared_state(agent.exchange, agent.state)[0]


def _figures(network: Network, round: int, agent: int) -> dict[str, float]:
    return network.history.metrics("train", round, agent)


@pytest.mark.integration
def test_a_late_joiner_continues_from_the_shared_state_and_the_others_learn_from_it(tmp_path: Path) -> None:
    network = Network(tmp_path, "guests.most=1", "guests.after=6", liars=[0])
    network.join()
    network.play(6)
    assert network.roster.guests == set() and not network.history.metrics("train", 6, GUEST)
    network.play(1)
    guest = network.open(GUEST)
    assert network.roster.guests == {GUEST} and guest.state.round == 7
    assert network.refused == ["only 1 of 4 agents confirmed this state; 3 are required"], (
        "agent 0 lies, agent 1 does not"
    )
    assert guest.state.adapter.tobytes() != guest.initial.tobytes()
    assert network.history.metrics("bytes", 7, GUEST)["bytes/received"] > 1000
    network.play(5)
    assert network.states(*range(5)) == 1
    others = network.open(2)
    assert others.state.last_seen[guest.did] >= 10, "two hops away it is heard"
    for round in range(8, 13):
        for agent in range(5):
            found = _figures(network, round, agent)
            assert not any(name.startswith("refused/") or name == "differ" for name in found), (
                round,
                agent,
                found,
            )
    network.loop.leave(GUEST)
    network.play(2)
    assert network.roster.guests == set() and not network.strategy.router.mail(GUEST)
    network.join()
    network.play(2)
    assert network.states(*range(5)) == 1, "it missed two rounds, and was given what it lacked"


@pytest.mark.integration
def test_a_state_that_most_agents_do_not_vouch_for_is_rejected(tmp_path: Path) -> None:
    network = Network(tmp_path, "guests.most=1", liars=[0, 1])
    network.play(5)
    network.join()
    network.play(1)
    assert network.roster.guests == set() and len(network.refused) == 3, "two of four are not most"
    network.loop.leave(GUEST)
    network.join()
    network.play(1)
    assert len(network.refused) == 3, "who comes back as another node is not tried sooner"
    network.liars = [1]
    network.play(2)
    assert network.roster.guests == {GUEST}
    network.liars = []
    network.begin()
    network.join()
    network.play(3)
    assert network.roster.guests == {GUEST} and network.states(*range(5)) == 1, (
        "also after a server that resumes"
    )


@pytest.mark.integration
def test_a_late_joiner_converges_after_an_earlier_update_is_reverted(tmp_path: Path) -> None:
    """Agent 3 equivocates on its first round's update, which is part of the sum that the joiner received."""
    network = Network(tmp_path, "guests.most=1")
    network.play(6)
    network.join()
    network.play(1)
    assert network.roster.guests == {GUEST}
    network.strategy.router.mailbox.post(3, 7, [0], {"7": lie(network.open(3), 1, 0.001)})
    network.play(7)
    assert network.roster.guests == {GUEST} and network.states(0, 1, 2, GUEST) == 1


@pytest.mark.integration
def test_an_update_sent_only_to_the_late_joiner_reaches_all_agents(tmp_path: Path) -> None:
    silent = ("adversary.agents=[0]", "adversary.attack=silent", "adversary.rounds=[2]")
    network = Network(tmp_path, "guests.most=1", *silent)
    network.play(6)
    network.besides = {"later/99": lie(network.open(0), 2, 0.001)}
    network.join()
    network.play(5)
    assert network.roster.guests == {GUEST} and network.states(1, 2, 3, GUEST) == 1


@pytest.mark.integration
def test_unused_joiner_slots_change_nothing(tmp_path: Path) -> None:
    found = []
    for most in (0, 1):
        folder = tmp_path / str(most)
        folder.mkdir()
        network = Network(folder, f"guests.most={most}")
        network.play(4)
        sent = [network.history.metrics("bytes", 4, agent)["bytes/sent"] for agent in range(4)]
        found.append(([network.open(agent).adapter_digest() for agent in range(4)], sent))
    assert found[0] == found[1]


@pytest.mark.parametrize(
    "overrides",
    [
        ("exchange.rule=average",),
        ("exchange.robust=clip",),
        ("exchange.encryption=edge",),
        ("strategy=async_gossip",),
        ("topology=random_pairs",),
        ("agents_per_node=2",),
        ("guests.after=99",),
    ],
)
def test_runs_without_support_for_late_joiners_reject_the_option(overrides: tuple[str, ...]) -> None:
    with pytest.raises(RecipeError, match=overrides[0].partition("=")[0]):
        check_recipe(load_recipe("given_tasks", ("guests.most=1", *overrides)))


@pytest.mark.integration
def test_large_state_travels_in_chunks_and_resumes_after_a_lost_reply(tmp_path, monkeypatch):
    ask, offsets = Guests._query_agents, []

    def lose_second_reply(self, grid, members, config, mail=None):
        replies = ask(self, grid, members, config, mail)
        if mail is None:
            return replies
        offsets.append(config["offset"])
        return {} if len(offsets) == 2 else replies

    monkeypatch.setattr(Guests, "_query_agents", lose_second_reply)
    monkeypatch.setattr("strategies.members.guests.CHUNK_BYTES", 400)
    network = Network(tmp_path, "guests.most=1", "guests.after=2")
    network.join()
    network.play(6)
    assert offsets[:5] == [0, 400, 400, 800, 1000]
    assert network.roster.guests == {GUEST} and network.states(*range(5)) == 1
    assert not [*tmp_path.rglob("state-transfer"), *tmp_path.rglob("downloads/*")]
