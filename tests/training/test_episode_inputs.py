"""The row that an episode starts from, and the prompt that its reward functions receive."""

from chat_models import save_chat_model
from clinic import save_rows
from episodes import call, plan_episodes, play_scripts

from symphony_fl.learning.prompts.tool_formats import Turn
from symphony_fl.learning.skills import get_skill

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


def test_episodes_own_their_row_and_rewards_see_the_text_of_reset(tmp_path):
    model = save_chat_model(tmp_path / "model", "smollm2")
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
