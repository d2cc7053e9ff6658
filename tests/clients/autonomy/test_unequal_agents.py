"""Slow, absent and failing agents on a virtual clock. scripts/measure/unequal.py has the long versions."""

import json

import numpy as np
import pytest
from unequal_fleet import ROUND_SECONDS, AgentFleet

SMALL = "agents=3 rounds=6 exchange.robust=none tasks.skills=[reverse,sort,swap]".split()


@pytest.fixture(scope="module")
def undisturbed(tmp_path_factory):
    fleet = AgentFleet(tmp_path_factory.mktemp("fleet"), *SMALL)
    fleet.finish()
    assert not fleet.loops[0].summary.warnings
    return fleet.loops[0].final["adapter"]


def list_metrics(loop):
    return {
        one["round"]: one["metrics"]
        for one in map(json.loads, loop.backlog.collect(0))
        if one["kind"] == "train"
    }


def read_export(loop):
    return (loop.folder / "adapter/adapter_model.safetensors").read_bytes()


@pytest.mark.parametrize("slowdown", [5, pytest.param(20, marks=pytest.mark.integration)])
def test_a_slow_agent_changes_nothing_but_the_time(tmp_path, undisturbed, slowdown):
    fleet = AgentFleet(tmp_path, *SMALL)
    fleet.slowdown[2] = slowdown
    fleet.finish()
    assert fleet.loops[0].final["adapter"] == undisturbed


def test_whitened_steps_do_not_depend_on_the_order_of_arrival(tmp_path):
    options = "rounds=3 learner.optimizer=whitened exchange.selection=dense exchange.codec=sign".split()
    adapters = set()
    for slow in (1, 2):
        fleet = AgentFleet(tmp_path / str(slow), *SMALL, *options)
        fleet.slowdown[slow] = 5
        fleet.finish()
        agent = fleet.loops[0].agent
        assert not np.array_equal(agent.state.adapter, agent.initial)
        adapters |= {loop.final["adapter"] for loop in fleet.loops.values()}
    assert len(adapters) == 1


@pytest.mark.parametrize(
    ("options", "share"),
    [("tasks.split=all learner.supervised=2", 1 / 3), ("tasks.split=all", 1), ("learner.supervised=2", 1)],
)
def test_a_slow_agent_does_less_if_others_train_its_skills(tmp_path, options, share):
    (file := tmp_path / "rows.csv").write_text(
        "prompt,answer\n" + "".join(f"{n}=,{n % 2}\n" for n in range(60))
    )
    rows = json.dumps(
        [
            {"name": name, "source": str(file), "prompt": "prompt", "answer": "answer", "max_new_tokens": 2}
            for name in ("one", "two")
        ]
    )
    tasks = f"tasks.rows={rows}", "tasks.skills=[one,two]"
    fleet = AgentFleet(
        tmp_path, *SMALL[:-1], *tasks, "agents=2", "rounds=2", "learner.steps=3", *options.split()
    )
    fleet.slowdown[1] = 5
    fleet.finish()
    assert [list_metrics(loop)[2].get("work_share", 1) for loop in fleet.loops.values()] == [1, share]


def test_a_pause_during_the_last_third_costs_no_round(tmp_path):
    fleet = AgentFleet(tmp_path, *SMALL)
    fleet.run_to_round(4)
    fleet.paused.add(2)
    fleet.run_for(3 * ROUND_SECONDS)
    fleet.paused.clear()
    fleet.finish()
    assert fleet.count_rounds() == [(6, 0, 0)] * 3


@pytest.mark.parametrize("state", ["paused", "suspended"])
def test_a_returning_agent_continues_at_the_current_round(tmp_path, state):
    fleet = AgentFleet(tmp_path, *SMALL)
    fleet.run_to_round(1)
    getattr(fleet, state).add(2)
    fleet.run_to_round(4)
    getattr(fleet, state).clear()
    fleet.run_for(1)
    fleet.finish()
    assert list(list_metrics(fleet.loops[2])) == [1, 4, 5, 6] and fleet.count_rounds()[2] == (4, 0, 2)
    assert [loop._plan_steps(7)[1] for loop in fleet.loops.values()] == [1, 1, pytest.approx(7 / 5)]


@pytest.mark.parametrize("rule", ["", "exchange.rule=tree exchange.selection=dense"])
def test_an_agent_that_returns_after_the_end_trains_nothing(tmp_path, rule):
    fleet = AgentFleet(tmp_path, *SMALL, "agents=2", "rounds=3", *rule.split())
    fleet.suspended.add(1)
    fleet.finish(0)
    export = read_export(fleet.loops[0])
    fleet.suspended.clear()
    for index in (0, 1):
        fleet.restart(index)
    fleet.finish()
    assert read_export(fleet.loops[0]) == read_export(fleet.loops[1]) == export
    assert "member 1 trained in 0 of its 3 rounds" in fleet.loops[1].summary.warnings[0]


@pytest.mark.integration
def test_harmful_updates_after_the_end_leave_the_export_alone(tmp_path):
    fleet = AgentFleet(
        tmp_path, *SMALL, "agents=2", "rounds=2", "tasks.held_out=30", "learner.learning_rate=0.5"
    )
    fleet.loops[0]._plan_steps = lambda round: (1, 0.001)  # only the other one overshoots
    fleet.offline.add(1)
    fleet.finish(0)
    export = read_export(fleet.loops[0])
    fleet.restart(0)
    fleet.offline.clear()
    fleet.finish()
    assert read_export(fleet.loops[0]) == export
    assert "so the export omits them" in fleet.loops[0].summary.warnings[-1]


def test_a_failure_costs_one_round_and_leaves_no_trace_of_its_training(tmp_path):
    fleet = AgentFleet(tmp_path, *SMALL, "exchange.selection=dense", "exchange.codec=float32")
    fleet.failing |= {0: {1}, 1: {1}, 2: {1, 3, 4}}
    fleet.run_to_round(1)
    agent = fleet.loops[0].agent
    assert np.array_equal(agent.state.adapter, agent.initial) and not agent.kept("optimizer/")
    fleet.finish()
    assert fleet.count_rounds() == [(5, 1, 0), (5, 1, 0), (3, 3, 0)]
    assert list_metrics(fleet.loops[2])[3]["failed"] == 1


def test_repeated_failures_stop_an_agent_until_its_restart(tmp_path):
    fleet = AgentFleet(tmp_path, *SMALL)
    fleet.failing[2] = {1, 2, 3}
    fleet.finish(0, 1)
    loop = fleet.loops[2]
    assert (loop.phase, loop.ended_by, fleet.count_rounds()[2]) == ("failed", "failed", (0, 2, 4))
    assert "after repeated failures" in loop.summary.warnings[-1] and "private" not in str(loop.summary)
    assert fleet.now < 7 * ROUND_SECONDS, "nobody waits for it"
    fleet.restart(2)
    fleet.finish()
