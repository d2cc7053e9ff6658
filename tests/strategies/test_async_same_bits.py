"""Asynchronous gossip of real agents: the same adapters in step, encrypted, and after a stop."""

from __future__ import annotations

from pathlib import Path

import pytest
from flwr.app import Message
from loopback import Play, real_network, recipe_of

from symphony_fl.metrics.history import History


def digests(history: History, round: int) -> dict[int, str]:
    return {e.agent: e.adapter for e in history.events("evaluate") if e.round == round}


@pytest.mark.integration
def test_in_step_it_is_synchronous_gossip_to_the_last_bit(play: Play, tmp_path: Path) -> None:
    small = (
        "tracking.agents=false",
        "tracking.plots=false",
        "learner.steps=1",
        "tasks.evaluate_every=2",
    )
    found = []
    for strategy in ("gossip", "async_gossip"):
        recipe = recipe_of("smoke", f"strategy={strategy}", *small)
        history = play(recipe, real_network(recipe, tmp_path / strategy), name=strategy)
        found.append((digests(history, 2), history.total("bytes/sent")))
    assert found[0][0] == found[1][0] and len(set(found[0][0].values())) == 3
    assert found[0][1] == pytest.approx(found[1][1], rel=0.01), (
        "zstandard of other envelopes: not to the byte"
    )


@pytest.mark.slow  # in step it is fast: test_edge_encryption.py, end_to_end/test_encryption.py
@pytest.mark.parametrize("rule", ["epidemic", "choco"])
def test_encrypted_edges_change_no_number_out_of_step(play: Play, tmp_path: Path, rule: str) -> None:
    """Neither where updates are passed on nor where they are not; a lost reply is asked for again."""
    found = []
    for encryption in ("none", "edge"):
        recipe = recipe_of(
            "smoke",
            "strategy=async_gossip",
            "rounds=3",
            "learner.steps=1",
            "learner.prompts=2",
            "tracking.agents=false",
            "tracking.plots=false",
            "clock.speeds=[1,3,0.5]",
            "tasks.evaluate_every=3",
            "limits.round_timeout=8",
            f"exchange.rule={rule}",
            "exchange.selection=topk",
            "exchange.selection.density=0.2",
            f"exchange.encryption={encryption}",
        )
        loop = real_network(recipe, tmp_path / encryption)
        heard: list[int] = []

        def second(agent: int, message: Message, heard: list[int] = heard) -> bool:
            """Agent 1's second reply never leaves it: its home has committed it by then."""
            if agent != 1 or message.metadata.message_type != "train":
                return False
            heard.append(len(heard) + 1)
            return heard[-1] == 2

        loop.lost = second
        history = play(recipe, loop, name=encryption)
        assert history.refused() == {} and len(heard) > 2
        found.append(digests(history, 3))
    assert found[0] == found[1] and len(found[0]) == 3


SLOW_LINKS = ("clock.bandwidths=[0.001,0.002/0.01]", "clock.latency=0.5", "clock.availability=[0.7,1]")


@pytest.mark.parametrize(
    ("rule", "links"),
    [
        pytest.param("average", (), marks=pytest.mark.slow),
        pytest.param("epidemic", (), marks=pytest.mark.slow),
        ("epidemic", SLOW_LINKS),
    ],
)
def test_a_run_stopped_anywhere_goes_on_and_ends_with_the_same_adapters(
    play: Play, tmp_path: Path, rule: str, links: tuple[str, ...]
) -> None:
    recipe = recipe_of(
        "smoke",
        "strategy=async_gossip",
        "rounds=4",
        "learner.steps=1",
        "learner.prompts=2",
        "tracking.agents=false",
        "tracking.plots=false",
        "clock.speeds=[1,3,0.5]",
        "tasks.evaluate_every=2",
        f"exchange.rule={rule}",
        "exchange.selection=topk",
        "exchange.selection.density=0.2",
        *links,
    )
    calm = play(recipe, real_network(recipe, tmp_path / "calm"), name="calm")
    stopped = None
    for stop in (4, 5, None):
        loop = real_network(recipe, tmp_path / "stopped", seed=stop or 0)
        left = stop

        def push(messages: list[Message], push: object = loop.grid.push_messages) -> object:
            nonlocal left
            if messages[0].metadata.message_type == "train" and left is not None:
                left -= 1
                if left < 0:
                    raise KeyboardInterrupt
            return push(messages)  # type: ignore[operator]

        loop.grid.push_messages = push  # type: ignore[method-assign]
        if stop is None:
            stopped = play(recipe, loop, name="stopped")
        else:
            with pytest.raises(KeyboardInterrupt):
                play(recipe, loop, name="stopped")
    assert stopped is not None
    assert digests(stopped, 4) == digests(calm, 4)
    # Who has had the same updates holds the same state of `epidemic`, without a round barrier, too.
    assert len(set(digests(calm, 4).values())) == {"average": 3, "epidemic": 1}[rule]
    assert stopped.own_rounds() == calm.own_rounds()
    assert len(list(stopped.events("train"))) == len(list(calm.events("train"))) == 12
