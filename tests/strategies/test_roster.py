"""The roster admits the first key received for a number, and no key under two numbers."""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path

import pytest
from at_once import AtOnce
from flwr.app import ConfigRecord, Error, Message
from flwr.supercore.task_identity import TaskIdentity
from introductions import NONCE_SENT, RUN, did_of, introduction

from clients.protocol.messages import (
    ADDRESSES,
    CONFIG,
    NONCE,
    OUTBOX,
    PROOF,
    ROTATIONS,
    config_value,
    pack_envelopes,
)
from strategies import roster as roster_module
from strategies import server_app
from strategies.roster import Roster
from symphony_fl.config.recipe import load_recipe
from symphony_fl.identity.did_key import generate_private_key
from symphony_fl.identity.rotation import seal_rotation
from symphony_fl.metrics.history import Event, History


def test_a_key_belongs_to_one_agent_and_a_number_to_one_key() -> None:
    first, second = generate_private_key(), generate_private_key()
    roster = Roster(2, ConfigRecord({"run": RUN}))
    roster._admit(11, introduction(0, first), NONCE_SENT)
    roster._admit(12, introduction(1, first), NONCE_SENT)
    roster._admit(13, introduction(0, second), NONCE_SENT)
    assert [(member.agent, member.node, member.did) for member in roster.members()] == [
        (0, 11, did_of(first))
    ]
    roster._admit(14, introduction(1, second), NONCE_SENT)
    roster._admit(15, introduction(0, first), NONCE_SENT)  # back under a new node id
    assert [(member.agent, member.node, member.did) for member in roster.members()] == [
        (0, 15, did_of(first)),
        (1, 14, did_of(second)),
    ]


def test_latecomers_that_begin_with_another_adapter_are_refused_by_name(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    TaskIdentity.run_id, TaskIdentity.node_id, TaskIdentity.task_id = 1, 1, 1
    keys = [generate_private_key() for _ in range(3)]
    monkeypatch.setattr(roster_module.time, "sleep", lambda seconds: None)

    class Grid(AtOnce):
        def get_node_ids(self) -> list[int]:
            return [11, 12]

        def answer(self, message: Message) -> Message:
            agent = message.metadata.dst_node_id - 11
            nonce = config_value(message.content, NONCE, bytes)
            said = introduction(agent, keys[agent], nonce=nonce, start="aa")
            return Message(said, reply_to=message)

    roster = Roster(3, ConfigRecord({"run": RUN}))
    roster.gather(Grid(), 1.0, least=2)
    roster.begin_with({0: "aa", 1: "aa", 2: "aa"})
    roster._admit(13, introduction(2, keys[2], start="bb"), NONCE_SENT)
    assert (
        len(roster.members()) == 2
        and "initial adapter bb, but the other agents have aa" in roster._faults[13]
    )
    roster._admit(13, introduction(2, keys[2], start="aa"), NONCE_SENT)
    assert len(roster.members()) == 3


def test_an_evicted_late_joiner_loses_its_earlier_nodes_too():
    key, roster = generate_private_key(), Roster(1, ConfigRecord({"run": RUN}), places=2)
    for node in (11, 12):  # it reconnects before the others agree on a start
        roster._admit(node, introduction(1, key, start="bb"), NONCE_SENT)
    roster._present = {12}
    assert roster.agent_of(12) == 1
    roster.begin_with({0: "aa", 1: "aa"})
    assert roster.newcomers() == []
    assert [roster.agent_of(node) for node in (11, 12)] == [None, None]


def test_fedavg_names_the_agent_that_sends_no_initial_adapter():
    TaskIdentity.run_id, TaskIdentity.node_id, TaskIdentity.task_id = 1, 1, 1

    class SilentGrid:
        def send_and_receive(self, messages, timeout):
            return []

    roster = Roster(1, ConfigRecord({"run": RUN}))
    roster._admit(11, introduction(0, generate_private_key()), NONCE_SENT)
    with pytest.raises(RuntimeError, match="agent 0 did not send its adapter within limits.round_timeout"):
        server_app._fetch_initial_arrays(SilentGrid(), roster, load_recipe("fedavg"), ConfigRecord())


def test_a_key_that_the_known_one_signed_over_to_is_admitted_and_passed_on() -> None:
    keys = [generate_private_key() for _ in range(3)]
    old, new, third = keys
    roster = Roster(1, ConfigRecord({"run": RUN}))
    roster._admit(11, introduction(0, old), NONCE_SENT)
    assert set(roster.introduction()) == {"roster"}
    statement = seal_rotation(keys[0], keys[1], 1)
    roster._admit(12, introduction(0, new), NONCE_SENT)  # on its own word
    roster._admit(13, introduction(0, third, statement), NONCE_SENT)  # another than the one signed over to
    roster._admit(14, introduction(0, third, statement[:100] + bytes(96)), NONCE_SENT)  # forged
    roster._admit(15, introduction(0, third, statement[:-1]), NONCE_SENT)  # cut
    assert [(member.node, member.did) for member in roster.members()] == [(11, did_of(old))]
    roster._admit(16, introduction(0, new, statement), NONCE_SENT)
    assert [(member.node, member.did) for member in roster.members()] == [(16, did_of(new))]
    assert roster.introduction() == {"roster": json.dumps({"0": did_of(new)}), ROTATIONS: statement}


def test_who_could_not_introduce_itself_is_greeted_again(monkeypatch: pytest.MonkeyPatch) -> None:
    TaskIdentity.run_id, TaskIdentity.node_id, TaskIdentity.task_id = 1, 1, 1
    keys = {node: generate_private_key() for node in (11, 12)}
    full, now = {12}, [0.0]
    greeted: list[int] = []
    monkeypatch.setattr(roster_module.time, "monotonic", lambda: now[0])

    class Grid(AtOnce):
        def get_node_ids(self) -> list[int]:
            return [11, 12]

        def answer(self, message: Message) -> Message:
            node = message.metadata.dst_node_id
            greeted.append(node)
            if node in full:
                return Message(Error(2, "no space left on device"), reply_to=message)
            return Message(
                introduction(node - 11, keys[node], nonce=message.content.config_records[CONFIG][NONCE]),
                reply_to=message,
            )

    grid = Grid()
    roster = Roster(2, ConfigRecord({"run": RUN}))
    for when in (0.0, 10.0, 15.0):  # a stranger, as at the start of a run
        now[0] = when
        roster.refresh(grid)  # type: ignore[arg-type]
    assert greeted == [11, 12, 12]
    full.clear()
    now[0] = 30.0
    roster.refresh(grid)  # type: ignore[arg-type]
    assert [member.agent for member in roster.members()] == [0, 1]
    greeted.clear()
    full.add(11)
    roster.greet_again(0)  # its reply was lost, and its disk is full
    for _ in range(3):
        roster.refresh(grid)  # type: ignore[arg-type]
    full.clear()
    roster.refresh(grid)  # type: ignore[arg-type]
    roster.refresh(grid)  # type: ignore[arg-type]
    assert greeted == [11, 11, 11, 11]


def test_who_answers_late_or_never_keeps_nobody_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    """One loads its model for long; another's handshake is lost with its node, which comes back under the
    same id.
    """
    TaskIdentity.run_id, TaskIdentity.node_id, TaskIdentity.task_id = 1, 1, 1
    keys = {node: generate_private_key() for node in (11, 12, 13)}
    now = [0.0]
    monkeypatch.setattr(roster_module.time, "monotonic", lambda: now[0])
    monkeypatch.setattr(roster_module.time, "sleep", lambda seconds: now.__setitem__(0, now[0] + seconds))

    class Grid(AtOnce):
        def __init__(self) -> None:
            super().__init__()
            self.greeted: list[int] = []

        def get_node_ids(self) -> list[int]:
            return [11, 12, 13]

        def answer(self, message: Message) -> Message:
            node = message.metadata.dst_node_id
            self.greeted.append(node)
            return Message(
                introduction(node - 11, keys[node], nonce=message.content.config_records[CONFIG][NONCE]),
                reply_to=message,
            )

        def pull_messages(self, message_ids: Iterable[str]) -> list[Message]:
            """Node 12 takes 30 s for an answer; node 13's first one is lost."""
            late = {"message-2": 30.0, "message-3": float("inf")}
            return super().pull_messages(name for name in message_ids if now[0] >= late.get(name, 0.0))

    grid = Grid()
    roster = Roster(3, ConfigRecord({"run": RUN}))
    roster.gather(grid, timeout=100.0, least=1)  # type: ignore[arg-type]
    assert ([member.agent for member in roster.members()], now[0]) == ([0], 0.0)
    roster.gather(grid, timeout=100.0, least=2)  # type: ignore[arg-type]
    assert ([member.agent for member in roster.members()], now[0]) == ([0, 1], 30.0)
    roster.gather(grid, timeout=100.0)  # type: ignore[arg-type]
    assert ([member.agent for member in roster.members()], now[0]) == ([0, 1, 2], 60.0)
    assert grid.greeted == [11, 12, 13, 13]
    roster.greet_again(0)
    late = roster.awaited()
    roster.refresh(grid)  # type: ignore[arg-type]
    assert (late, roster.awaited(), grid.greeted[4:]) == (set(), set(), [11])


def test_addresses_are_handed_on_and_bad_ones_keep_nobody_else_out() -> None:
    keys = [generate_private_key() for _ in range(3)]
    roster = Roster(3, ConfigRecord({"run": RUN}))
    for agent, addresses in ((0, '["127.0.0.1:1"]'), (1, "[]"), (2, '["example.org:1"]')):
        content = introduction(agent, keys[agent])
        content.config_records[CONFIG][ADDRESSES] = addresses
        roster._admit(11 + agent, content, NONCE_SENT)
    assert [member.agent for member in roster.members()] == [0, 1]
    assert json.loads(str(roster.introduction()[ADDRESSES])) == {"0": ["127.0.0.1:1"]}
    assert ADDRESSES not in roster.introduction({1})
    roster.moved(1, ("10.0.0.1:2",))
    assert json.loads(str(roster.introduction()[ADDRESSES])) == {"0": ["127.0.0.1:1"], "1": ["10.0.0.1:2"]}


def test_nobody_takes_a_place_without_its_key() -> None:
    """A did:key is public, so its holder must sign the handshake's nonce for this run and number."""
    true, false = generate_private_key(), generate_private_key()
    roster = Roster(2, ConfigRecord({"run": RUN}))
    for node, content in enumerate(
        (
            introduction(0, false, claims=did_of(true)),
            introduction(0, true, nonce=bytes(16)),  # of another greeting
            introduction(1, true),  # of another number
        )
    ):
        if node == 2:
            content.config_records[CONFIG]["agent"] = 0
        roster._admit(node, content, NONCE_SENT)
    bare = introduction(0, true)
    del bare.config_records[CONFIG][PROOF]
    roster._admit(3, bare, NONCE_SENT)
    assert roster.members() == [] and all(
        "agent 0" in fault or PROOF in fault for fault in roster._faults.values()
    )
    roster._admit(4, introduction(0, true), NONCE_SENT)
    roster._admit(5, introduction(0, false, claims=did_of(true)), NONCE_SENT)
    assert [(member.agent, member.node) for member in roster.members()] == [(0, 4)]


def test_no_agent_is_further_than_the_run_reaches() -> None:
    roster = Roster(2, ConfigRecord({"run": RUN}), last_round=20)
    roster._admit(11, introduction(0, generate_private_key(), round=10**9), NONCE_SENT)
    roster._admit(12, introduction(1, generate_private_key(), round=20), NONCE_SENT)
    ahead = introduction(0, generate_private_key())
    ahead[OUTBOX] = pack_envelopes({"21/0": b"x"})
    roster._admit(13, ahead, NONCE_SENT)
    assert [member.agent for member in roster.members()] == [1]
    assert "from 0 to 20" in roster._faults[11] and "with a round of at most 20" in roster._faults[13]


def test_a_run_goes_on_where_the_network_was_and_not_where_its_slowest_agent_is(tmp_path: Path) -> None:
    recipe = load_recipe("smoke", ["rounds=9"])
    keys = [generate_private_key() for _ in range(3)]

    def finished(rounds: tuple[int, int, int], recorded: int) -> int:
        roster = Roster(3, ConfigRecord({"run": RUN}), last_round=9)
        for agent, round in enumerate(rounds):
            roster._admit(11 + agent, introduction(agent, keys[agent], round=round), NONCE_SENT)
        history = History(tmp_path / f"{recorded}-{rounds}.jsonl", write=True)
        for number in range(1, recorded + 1):
            history.add(Event("train", number, 0, {}, "aa"))
        return server_app._count_finished_rounds(recipe, roster, history)

    assert finished((6, 6, 6), 6) == 6 and finished((7, 6, 6), 6) == 6 and finished((0, 0, 0), 0) == 0
    assert finished((7, 6, 6), 7) == 6, "killed in the middle of round 7"
    assert finished((6, 6, 2), 6) == 5, "one was away since round 2: homes answer for their last two rounds"
    assert finished((6, 6, 0), 6) == 5, "one has a new home"
