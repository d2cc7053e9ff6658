"""The length of a `train` run, and its token limit with rewards."""

import json

import pytest

from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.learning.model.text_model import load_text_model
from symphony_fl.training.duration import SPEEDS, START_SECONDS, Durations, estimate_durations
from symphony_fl.training.plan import TrainRequest, plan_training, save_recipe
from symphony_fl.training.speed import EFFICIENCY

NOMINAL_FLOPS = SPEEDS["cpu"].flops / EFFICIENCY


@pytest.fixture
def size(chat_model, write_tickets, monkeypatch):
    """Plan 24 supervised rows per agent and round, on a machine that needs a minute for a round and one to start."""
    monkeypatch.setattr(
        "symphony_fl.training.adjustments.length.estimate_durations", lambda *_, **__: Durations(60, 60, 0)
    )
    monkeypatch.setattr("symphony_fl.training.speed.measure_flops", lambda: NOMINAL_FLOPS)
    test = write_tickets("test.csv", range(10**6, 10**6 + 9))

    def make(rows, *overrides, **length):
        lines, data = [], write_tickets(numbers=range(rows))
        request = TrainRequest([data], chat_model, 2, None, {"test": test}, overrides, **length)
        return plan_training(request, lines.append), "\n".join(lines)

    return make


def test_the_default_is_one_epoch(size):
    recipe, text = size(64 + 2 * 24 * 16)
    assert (recipe.rounds, recipe.tasks.evaluate_every, recipe.limits.minutes) == (16, 16, 25)
    assert (
        "16 rounds on 100% of the training rows (768 of 768, 1.0 epochs), an estimated 17 min, at most 25 min"
        in text
    )
    assert "note:" not in text
    assert (recipe.tasks.patience, size(120, "learner.schedule=constant")[0].tasks.patience) == (8, 3)


def test_a_slow_processor_changes_the_printed_time_but_not_the_recipe(size, monkeypatch):
    nominal, text = size(120, "rounds=9")
    monkeypatch.setattr("symphony_fl.training.speed.measure_flops", lambda: NOMINAL_FLOPS / 3)
    recipe, slow_text = size(120, "rounds=9")
    assert "an estimated 10 min" in text and "an estimated 30 min" in slow_text
    assert recipe == nominal


def test_the_default_cap_is_stated(size):
    recipe, text = size(64 + 4800)
    assert recipe.rounds == 19 and "19 rounds on 19% of the training rows (912 of 4,800)" in text
    assert "the default cap of 25 minutes applies: 36 rounds would take about 37 min" in text


def test_a_small_file_gets_several_epochs(size):
    recipe, text = size(120)
    assert recipe.rounds == 14 and "6.2 epochs" in text and "one epoch is too short" in text


@pytest.mark.parametrize(
    ("length", "overrides", "rounds"),
    [
        ({"epochs": 2}, [], 200),
        ({"epochs": 0.5}, ["learner.steps=6"], 25),
        ({"minutes": 50}, [], 39),
        ({"minutes": 41, "epochs": 0.1}, [], 10),
        ({"minutes": 0.1}, [], 1),
        ({"minutes": 5}, ["rounds=50"], 50),
    ],
)
def test_epochs_and_minutes_set_the_rounds(size, tmp_path, length, overrides, rounds):
    recipe, text = size(64 + 4800, *overrides, **length)
    assert (recipe.rounds, recipe.limits.minutes) == (rounds, length.get("minutes", 0))
    assert "default cap" not in text
    assert load_recipe(str(save_recipe(recipe, tmp_path / "run"))).digest == recipe.digest


@pytest.mark.parametrize(
    ("length", "overrides", "message"),
    [
        ({"epochs": 1}, ["rounds=3"], "--epochs and rounds"),
        ({"minutes": 1}, ["limits.minutes=3"], "--minutes and limits.minutes"),
        ({"epochs": 0}, [], "above 0"),
        ({"minutes": float("nan")}, [], "above 0"),
        ({"minutes": 1}, ["rounds=3", "strategy=async_gossip"], "cannot stop early"),
    ],
)
def test_conflicting_lengths_are_rejected(size, length, overrides, message):
    with pytest.raises(RecipeError, match=message):
        size(120, *overrides, **length)


def test_the_estimate_grows_with_the_work(plan, write_tickets):
    recipes = [plan(write_tickets(), f"learner.steps={steps}") for steps in (1, 30)]
    short, long = (estimate_durations(recipe, load_text_model(recipe.model.name)) for recipe in recipes)
    assert short.round < long.round and short.fixed == long.fixed and short.validation > 0


def test_the_estimate_counts_the_start_of_isolated_agents_once(plan, write_tickets):
    recipes = [plan(write_tickets(), "agents=4", *more) for more in ([], ["strategy=isolated"])]
    gossip, isolated = (
        estimate_durations(recipe, load_text_model(recipe.model.name)).fixed - START_SECONDS
        for recipe in recipes
    )
    assert gossip < isolated < 3.5 * gossip


@pytest.mark.parametrize("answer", ["7", r"\frac{1}{2}"])
def test_a_reward_function_gets_room_for_reasoning(tmp_path, answer):
    from random_models import character_tokenizer, random_model

    random_model("llama", max_position_embeddings=2048).save_pretrained(tmp_path / "model")
    character_tokenizer().save_pretrained(tmp_path / "model")
    (tmp_path / "rewards.py").write_text("def gold(completions, answer):\n    return [0.0] * len(answer)\n")
    rows = [json.dumps({"prompt": f"problem {n}", "answer": answer}) for n in range(60)]
    (tmp_path / "rows.jsonl").write_text("\n".join(rows))
    request = TrainRequest(
        [str(tmp_path / "rows.jsonl")],
        str(tmp_path / "model"),
        rows={"rewards": [f"{tmp_path}/rewards.py:gold"]},
    )
    recipe = plan_training(request, lambda line: None)
    assert recipe.learner.max_new_tokens == 256 and recipe.tasks.rows[0].multiline
