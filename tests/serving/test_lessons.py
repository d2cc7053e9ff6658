"""A requester derives rewards and demonstrations from the answers it receives."""

from __future__ import annotations

from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.learning.feedback.contents import Demonstration, Reward
from symphony_fl.requests.aggregation import Answer
from symphony_fl.requests.execution import Solved, StepFailed
from symphony_fl.requests.orchestrator import Response
from symphony_fl.requests.task_graph import Step, TaskGraph
from symphony_fl.serving.lessons import lessons

ASKER = did_from_public_key(public_key_of(b"k" * 32))


def test_requester_stores_rewards_and_the_correct_answer() -> None:
    steps = Step("reverse", ("abc",)), Step("sort", ("ba",)), Step("sort", ("cb",))
    wrong, right, empty = (
        Answer("cab", "a", 0.5, award=b"1"),
        Answer("cba", "b", 0.5, award=b"2"),
        Answer("", "a", 0.1, award=b"3"),
    )
    outcomes = (
        Solved(steps[0], "abc", (wrong, right), right, 0.5),
        StepFailed("no agent answered"),
        Solved(steps[2], "cb", (empty,), empty, 1.0),
    )
    response = Response(TaskGraph(steps), outcomes, {b"1": 0.0, b"2": 1.0, b"3": 0.0})
    records = lessons(response, ASKER, 7)
    assert [record.content for record in records] == [
        Reward("<reverse>abc=", "cab", 0.0),
        Reward("<reverse>abc=", "cba", 1.0),
        Demonstration("<reverse>abc=", "cba"),
        Demonstration("<sort>cb=", "bc"),
    ]
    assert {(one.provenance.giver, one.provenance.consent) for one in records} == {(ASKER, False)}
