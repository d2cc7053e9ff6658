"""Joins and revocations among real agents on a simulated clock and network."""

import numpy as np
import pytest
from simulated_loops import OPERATOR_KEY, Network

from clients.agents.agent import Agent
from clients.home.home import Home
from clients.home.pins import PinsError
from symphony_fl.exchange.replication.packets import Record
from symphony_fl.exchange.replication.records import seal_revocation
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.key_file import KEY_FILE, rotate_key
from symphony_fl.mesh.joining import answer_joiner, build_introduction, merge_welcome
from symphony_fl.refusals import Expired, Refusal

TREE = "exchange.rule=tree exchange.selection=dense exchange.codec=float32 exchange.robust=none".split()


def build_did(seed):
    return did_from_public_key(public_key_of(bytes([seed]) * 32))


@pytest.mark.integration
@pytest.mark.parametrize(("robust", "loss"), [("none", 0.0), ("clip", 0.2)])
def test_rounds_average_over_their_members(tmp_path, robust, loss):
    options = "agents=3 rounds=8 reward=shared curriculum=learnability memory=episodic".split()
    network = Network(tmp_path, *options, f"exchange.robust={robust}", loss=loss)
    network.run_to_round(2)
    first = network.join(5, sponsor=1)
    network.run_until(lambda: network.loops[5].round)
    assert first <= network.loops[5].round <= first + 1
    end = network.revoke(2, at=0)
    network.run_until(lambda: all(network.loops[n].exchange.schedule.removed for n in (0, 1, 5)))
    sent = [network.packets[n, 2] for n in (0, 1, 5)]
    network.run_until(lambda: network.loops[2].round == 8 and network.loops[0].round == 8)
    assert [network.packets[n, 2] for n in (0, 1, 5)] == sent
    network.kill(2)
    network.finish()
    received = network.loops[0]._list_updates()  # its last update before `end` may have been cut off
    network.assert_counted_once(
        counts=lambda blob: blob.author != 2 or blob.round < end - (blob not in received),
        count_members=lambda round: 3 + (round >= first) - (round >= end),
    )


def test_the_lowest_round_wins_and_later_updates_are_reverted(tmp_path):
    network = Network(tmp_path, "rounds=7")
    network.run_to_round(2)
    network.sides = {1: "b", 2: "b", 3: "b"}
    end = network.revoke(3, at=0)
    network.run_until(lambda: network.loops[1].round >= end + 1)
    assert network.revoke(3, at=1) > end
    network.kill(3)
    network.kill(0)
    network.start(0)
    network.sides = {}
    network.finish()
    assert {loop.exchange.schedule.removed[3] for loop in network.loops.values()} == {end}
    network.assert_counted_once(
        counts=lambda blob: blob.author != 3 or blob.round < end,
        count_members=lambda round: 4 - (round >= end),
    )


def test_newcomers_cannot_outvote_the_only_holder_of_the_checkpoint(tmp_path):
    network = Network(tmp_path, "agents=2", "rounds=12", "strategy.window=2", "exchange.robust=none")
    network.kill(1)
    network.run_to_round(9)
    first = network.join(2, sponsor=0)
    network.join(3, sponsor=0)
    network.finish()
    assert network.loops[3].round == 12
    network.assert_counted_once(count_members=lambda round: 4 if round >= first else 2)


def test_a_joiner_of_a_finished_run_gets_its_adapter(tmp_path):
    network = Network(tmp_path, "agents=2", "rounds=2")
    network.finish()
    before = network.loops[0].agent.state.adapter.copy()
    network.join(2, sponsor=0)
    network.finish()
    np.testing.assert_array_equal(network.loops[2].agent.state.adapter, before)


def test_a_rotated_key_stays_revoked(tmp_path):
    network = Network(tmp_path, "agents=3", "rounds=4")
    network.run_to_round(1)
    end = network.revoke(2, at=0)
    network.kill(2)
    rotated = rotate_key(tmp_path / "2" / KEY_FILE)
    for loop in network.loops.values():
        loop.agent.admit({2: rotated.did}, rotated.rotations)
    network.roster[2] = rotated.did
    network.start(2)
    network.run_until(lambda: network.loops[2].round > end)
    network.kill(2)
    network.finish()
    assert network.loops[0].agent.state.roster["2"] == rotated.did
    assert not [name for name in network.loops[1].agent.state.held if name.startswith(f"{end}/2/")]


def test_the_tree_continues_without_a_revoked_agent(tmp_path):
    network = Network(tmp_path, *TREE, "rounds=5")
    network.run_to_round(2)
    end = network.revoke(3, at=0)
    network.run_until(lambda: network.loops[0].round == 5)
    network.kill(3)
    network.finish()
    exchange = network.loops[0].exchange
    counted = exchange._select_counted(network.loops[0]._list_updates())
    assert {contributors for blob, contributors in counted.items() if blob.round > end} == {
        frozenset({0, 1, 2})
    }


def test_bad_invitations_and_revocations_are_rejected_and_counted(tmp_path):
    network = Network(tmp_path, "agents=2")
    network.now, loop, did = 1000.0, network.loops[0], build_did(7)

    def ask(claim, sender=did):
        return unpack(answer_joiner(loop, [], sender, pack([1, "join", claim, 0])), "reply", 1)[1]

    used = network.invite(2)
    assert ask(used.claim(did)) == ask(used.claim(did)) == ""
    other = build_did(8)
    assert ask(used.claim(other), other) == ask(used.claim(did), other) == "replayed"
    assert ask(network.invite(3, seconds=-10).claim(other), other) == "expired"
    assert ask(network.invite(3, key=loop.agent.key).claim(other), other) == "bad_signature"
    assert ask(network.invite(3)._replace(secret=bytes(32)).claim(other), other) == "bad_signature"
    assert ask(network.invite(1).claim(other), other) == "replayed"
    assert ask(network.invite(128).claim(other), other) == "too_many"
    network.revoke(4, at=0)
    assert ask(network.invite(4).claim(other), other) == "revoked"
    for key, run, number in (
        (loop.agent.key, network.run, 1),
        (OPERATOR_KEY, bytes(16), 1),
        (OPERATOR_KEY, network.run, 4),
    ):
        with pytest.raises(Refusal):
            loop.revoke(seal_revocation(key, run, number))
    assert loop.rejected == {
        "invitation replayed": 3,
        "invitation expired": 1,
        "invitation bad_signature": 2,
        "invitation too_many": 1,
        "invitation revoked": 1,
        "revocation bad_signature": 1,
        "revocation wrong_run": 1,
        "revocation replayed": 1,
    }
    assert loop.replicator.roster.keys() == {0, 1, 2}


def test_a_member_that_missed_a_join_learns_it_from_the_joiner(tmp_path):
    network = Network(tmp_path, "agents=3", "rounds=6")
    network.run_to_round(1)
    network.kill(1)
    network.run_to_round(3)
    first = network.join(3, sponsor=0)
    network.run_until(lambda: network.loops[3].round)
    network.kill(0)
    network.kill(2)
    network.start(1)
    joiner, member = network.loops[3], network.loops[1]
    end = network.revoke(0, at=1)
    merge_welcome(joiner, 1, answer_joiner(member, [], joiner.agent.did, build_introduction(joiner)))
    network.finish()
    assert member.exchange.schedule == joiner.exchange.schedule
    assert member.exchange.schedule.tenures[3][0] == first and joiner.exchange.schedule.removed == {0: end}


def test_a_known_key_cannot_use_an_expired_invitation(tmp_path):
    network = Network(tmp_path, "agents=2")
    network.now, did = 1000.0, network.roster[1]
    with pytest.raises(Expired):
        network.loops[0].admit(network.invite(1, seconds=-10).claim(did), did)


def test_a_directory_cannot_resume_under_another_number(tmp_path):
    network = Network(tmp_path, "agents=2")
    network.run_to_round(1)
    network.kill(0)
    with pytest.raises(PinsError, match="is agent 0 of the run, not 1"):
        Agent(Home(tmp_path / "0"), 1, network.recipe, "run")


@pytest.mark.integration
def test_a_peer_that_is_ahead_is_not_awaited(tmp_path):
    network = Network(tmp_path, "agents=3", "rounds=12", "strategy.window=2", "strategy.max_wait=3000")
    network.run_to_round(1)
    network.sides, network.paused = {2: "alone"}, {0, 1}
    network.run_until(lambda: network.loops[2].round >= 9)
    network.sides, network.paused = {}, set()
    network.finish()
    assert network.loops[0].round == 12


def test_gossiped_records_are_verified(tmp_path):
    network = Network(tmp_path, "agents=3")
    honest = network.loops[0].replicator
    with pytest.raises(Refusal):
        honest.add_records(
            [Record("revoke", 1, seal_revocation(network.loops[1].agent.key, network.run, 2))], 1
        )
    honest.add_records([Record("revoke", 1 << 30, seal_revocation(OPERATOR_KEY, network.run, 1))], sender=1)
    assert not honest.log.digest
    invitation = network.invite(3)
    honest.add_records([Record("join", 2, invitation.claim(build_did(seed))) for seed in (7, 8)])
    assert honest.roster.keys() == {0, 1, 2} and not honest.log.schedule.counts(3, 2)
