"""The row that an episode starts from, its end, and the prompt that its reward functions receive."""

import pytest
from chat_models import save_chat_model
from clinic import save_rows
from episodes import call, plan_episodes, play_scripts

from symphony_fl.learning.skills import get_skill
from symphony_fl.tools.formats import Turn
from symphony_fl.tools.loading import has_cleanup

CODE = '''
class Basket:
    def reset(self, basket):
        self.basket = basket
        return " Take rice."

    def add(self, item: str) -> str:
        """Add an item.

        Args:
            item: Its name.
        """
        self.basket.append(item)
        return "ok"


def is_filled(prompts, environments, basket, **columns):
    items = [messages[-1]["content"].split()[-1].rstrip(".") for messages in prompts]
    return [float(one.basket == [*start, item]) for one, start, item in zip(environments, basket, items)]
'''
DIAL = '''
import random

class Dial:
    closed = 0

    def reset(self, goal):
        self.goal = goal
        self.done = False

    def turn(self, to: int):
        """Turn the dial."""
        self.done = to == self.goal
        return "open" if self.done else random.random()

    async def shake(self):
        """Shake it."""
        return random.random()

    def close(self):
        """Release the connection."""
        self.closed += 1

    def get_reward(self):
        return float(self.done)
'''
DONE = Turn("Done.")


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    return save_chat_model(tmp_path_factory.mktemp("model"), "smollm2")


@pytest.fixture
def play_dial(model, tmp_path):
    (tmp_path / "dial.py").write_text(DIAL)

    def run(scripts, *overrides, **cells):
        rows = [{"prompt": f"Dial {n % 24}.", "goal": n} | cells for n in (*range(36), 0)]
        data = save_rows(tmp_path / "dials.jsonl", rows)
        recipe = plan_episodes(model, [data], *overrides, env=f"{tmp_path}/dial.py:Dial")
        return play_scripts(recipe, [get_skill("dials").get_task(3)] * len(scripts), scripts)

    return run


def test_an_environment_ends_its_episode_and_cleans_up(play_dial):
    rollout = play_dial([["turn(3); turn(4)"]])
    (episode,) = rollout.episodes
    assert (episode.ending, episode.calls, rollout.find_unfinished(99, [])) == ("done", 1, [False])
    assert get_skill("dials").extract_reply(rollout.texts[0]) == ("open", "")
    assert "close" not in episode.prompt
    assert episode.instance.closed == 0
    assert play_dial([[DONE]]).episodes[0].instance is not episode.instance
    assert episode.instance.closed == 1


def test_a_judged_reply_may_follow_the_end(play_dial):
    scripts = [["turn(3)", DONE], ["turn(3)", "turn(4)"]]
    rollout = play_dial(scripts, "tasks.rows.metric=exact", answer="Done.")
    assert [(one.reply, one.instance.done) for one in rollout.episodes] == [("Done.", True), ("", True)]


def test_a_real_tool_may_be_named_close():
    for close in (lambda self, ticket: None, lambda self: "closed", lambda self: self.state):
        assert not has_cleanup(type("Desk", (), {"close": close}))
    assert not has_cleanup(type("Door", (), {"close": lambda self: None, "open": lambda self: None}))


def test_one_request_in_two_states_is_two_tasks_and_stored_runs_keep_their_rules(play_dial):
    play_dial([[DONE]])
    assert len(get_skill("dials").tasks) == 36
    (episode,) = play_dial([["turn(3)", "close()", DONE]], "tasks.rows.episodes=plain").episodes
    assert len(get_skill("dials").tasks) == 24
    assert (episode.ending, episode.instance.closed) == ("reply", 1)


def test_tools_draw_the_same_numbers_in_any_batch(play_dial):
    script = ["turn(0)", "turn(0)", "shake()", DONE]
    (alone,) = play_dial([script]).texts
    assert play_dial([["shake()"] * 3 + [DONE], script, script]).texts[1:] == [alone] * 2
    assert len({text for role, text in alone.episode.steps if role == "result"}) == 3


@pytest.mark.parametrize("cell", ["Again.", ["Again."], '["Again."]'])
def test_a_row_may_hold_further_user_turns(play_dial, cell):
    rollout = play_dial([[DONE, "turn(3)"]], follow_ups=cell)
    assert rollout.texts == ["reply: Done.\nuser: Again.\ncall: turn(to=3)\nresult: open"]


def test_episodes_own_their_row_and_rewards_see_the_text_of_reset(model, tmp_path):
    code = tmp_path / "basket.py"
    code.write_text(CODE)
    data = save_rows(
        tmp_path / "baskets.jsonl", [{"prompt": f"Order {n}.", "basket": ["tea"]} for n in range(30)]
    )
    limit = "learner.max_new_tokens=200"
    recipe = plan_episodes(model, [data], limit, env=f"{code}:Basket", rewards=[f"{code}:is_filled"])
    skill = get_skill("baskets")
    tasks = [skill.get_task(0)] * 3
    right = [call("add", item="rice"), Turn("Done.")]
    rollout = play_scripts(recipe, tasks, [right, right, [Turn("Done.")]])
    assert skill.score(tasks, rollout.texts)[0] == [1, 1, 0]
