"""Logged conversations, as supervised rows and as demonstrations for episodes."""

import json

import pytest
from chat_models import save_chat_model
from clinic import save_rows
from episodes import call, plan_episodes, play_scripts
from family_models import FAMILIES, save_family

import symphony_fl as sf
from symphony_fl.build.learners import grpo_settings, recipe_policy, task_form
from symphony_fl.data.examples import load_examples
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.batches import encoded
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.supervised import Supervision
from symphony_fl.learning.skills import get_skill
from symphony_fl.tools.formats import Turn
from symphony_fl.training.plan import TrainRequest, plan_training

CODE = 'def price(stamps: int):\n    """Price stamps."""\n    return 3 * stamps'
PARAMETERS = {"type": "object", "properties": {"stamps": {"type": "integer"}}, "required": ["stamps"]}
TOOL = {
    "type": "function",
    "function": {"name": "price", "description": "Price stamps.", "parameters": PARAMETERS},
}
THANKS = {"role": "user", "content": "Thanks."}


@pytest.fixture(scope="module", params=["short", "native"])
def model(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("model")
    return (
        save_chat_model(folder, "smollm2")
        if request.param == "short"
        else save_family(folder, FAMILIES["Qwen2.5"])
    )


def write_exchange(*counts, name="price", note=""):
    """A request, its calls, their results in reverse order, and the reply."""
    calls = [
        {"id": f"c{n}", "function": {"name": name, "arguments": json.dumps({"stamps": n})}} for n in counts
    ]
    return [
        {"role": "user", "content": f"Cost of {counts[0]}?"},
        {"role": "assistant", "content": None, "tool_calls": calls},
        *({"role": "tool", "tool_call_id": f"c{n}", "content": f"{3 * n}{note}"} for n in reversed(counts)),
        {"role": "assistant", "content": "There."},
    ]


def save_logs(folder, write):
    (folder / "tools.py").write_text(CODE)
    data = save_rows(folder / "logs.jsonl", [{"tools": [TOOL], "messages": write(n)} for n in range(24)])
    return data, [str(folder / "tools.py")]


def test_results_follow_their_calls_and_a_user_may_speak_last(tmp_path):
    data, _ = save_logs(tmp_path, lambda n: [*write_exchange(n, 50), THANKS])
    reply = load_examples(data)[1]
    assert [one["content"] for one in reply.messages[-2:]] == ["0", "150"]
    assert reply.answers == ("There.",)


def test_a_log_teaches_the_tokens_of_its_episode_and_judges_by_its_calls(model, tmp_path):
    data, tools = save_logs(tmp_path, lambda n: [*write_exchange(n), *write_exchange(50), THANKS])
    recipe = plan_episodes(model, [data], tools=tools)
    assert recipe.learner.supervised
    skill = get_skill("logs")
    tasks = [skill.get_task(2)] * 2
    right = [call("price", stamps=2), Turn("There."), call("price", stamps=50), Turn("There.")]
    rollout = play_scripts(recipe, tasks, [right, [Turn("There.")] * 2])
    assert skill.score(tasks, rollout.texts)[0] == [1, 0]
    assert "reply: There.\nuser: Cost of 50?\ncall:" in rollout.texts[0]
    episode = rollout.episodes[0]
    assert episode.prompt.count("Price stamps.") == 1
    assert "There." not in episode.prompt
    gradient = PolicyGradient(recipe_policy(recipe), grpo_settings(recipe))
    loss = sum(Supervision(None, 1, 1.0).compute_losses(gradient, tasks[:1], Meter()))
    assert episode.scenario.format.encode_episode(episode.scenario.demonstration) == (
        episode.ids,
        episode.sampled,
    )
    assert loss.item() == pytest.approx(-sum(episode.logprobs) / sum(episode.sampled), rel=1e-4)


def test_logs_have_one_format_with_and_without_tools(model, tmp_path):
    data, tools = save_logs(tmp_path, write_exchange)
    recipe = plan_training(TrainRequest([data], model, 1), lambda line: None)
    base = recipe_policy(recipe).base
    first, second = get_skill("logs").tasks[:2]
    prompts = [task_form(recipe).prompt(base, task) for task in (first, second)]
    target = encoded(base.tokenizer, [(prompts[0], first.answer)], base.device).completion_ids[0].tolist()

    recipe = plan_episodes(model, [data], tools=tools)
    reply = '{"name": "Blue Lamp", "cost": 6}'
    (episode,) = play_scripts(
        recipe, get_skill("logs").tasks[:1], [[call("price", stamps=0), reply]]
    ).episodes
    assert episode.prompt == prompts[0].text
    assert episode.ids[: len(target)] == target
    assert (episode.prompt + base.transformers_tokenizer().decode(episode.ids)).startswith(prompts[1].text)
    assert episode.reply == reply


def test_a_call_that_may_not_run_gets_its_logged_result(model, tmp_path):
    data, tools = save_logs(tmp_path, lambda n: write_exchange(n, 50, note=" logged"))
    recipe = plan_episodes(model, [data], tools=tools)
    script = [call("price", stamps=50), call("price", stamps=51), Turn("There.")]
    (episode,) = play_scripts(recipe, [get_skill("logs").get_task(2)], [script]).episodes
    assert [text for role, text in episode.steps if role == "result"] == ["150 logged", "ok"]


def test_limits_follow_the_logged_results(model, tmp_path):
    data, tools = save_logs(tmp_path, lambda n: write_exchange(n, note="x" * 250))
    recipe = plan_episodes(model, [data], tools=tools)
    assert recipe.tasks.rows[0].observation_tokens > 250


def test_a_log_with_an_unknown_tool_names_its_row(model, tmp_path):
    data, tools = save_logs(tmp_path, lambda n: write_exchange(n, name="weigh" if n == 4 else "price"))
    with pytest.raises(sf.RecipeError, match="row 5: the log calls 'weigh'"):
        plan_episodes(model, [data], tools=tools)


def test_a_log_without_calls_is_right_without_calls(model, tmp_path):
    def write(n):
        request, *steps, reply = write_exchange(n)
        return [request, *steps, reply] if n else [request, reply]

    data, tools = save_logs(tmp_path, write)
    recipe = plan_episodes(model, [data], tools=tools)
    tasks = [get_skill("logs").get_task(0)] * 2
    rollout = play_scripts(recipe, tasks, [[Turn("Nothing.")], [call("price", stamps=0), Turn("There.")]])
    assert get_skill("logs").score(tasks, rollout.texts)[0] == [1, 0]
