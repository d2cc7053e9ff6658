"""Defaults by model size, and those of runs on reward functions."""

import pytest

from symphony_fl.config.recipe import RecipeError
from symphony_fl.examples import DATA
from symphony_fl.examples.data.sentence_reward import score
from symphony_fl.training.duration import Durations
from symphony_fl.training.length import choose_length

SENTENCES, REWARD = DATA / "sentences.csv", [f"{DATA}/sentence_reward.py:score"]
CENTRAL = (
    "strategy=centralized agents=2 tasks.split=all memory=none learner.steps=1 exchange.selection=dense "
    "exchange.codec=float32 strategy.parts=2"
)


@pytest.fixture
def assume_size(monkeypatch):
    """Plan for a model of this size, on a machine that needs two minutes for a round."""
    monkeypatch.setattr(
        "symphony_fl.training.adjustments.length.estimate_durations", lambda *_, **__: Durations(0, 120, 0)
    )
    return lambda size: monkeypatch.setattr("symphony_fl.training.scaling.count_parameters", lambda _: size)


@pytest.mark.parametrize(
    ("size", "rates", "warmup", "samples", "steps"),
    [
        (135e6, (4e-3, 5e-4), 0, 4, 30),
        (1.711e9, (3e-3, 1.1e-4), 5, 8, 51),
        (7e9, (2e-4, 2.5e-5), 10, 8, 102),
        (70e9, (2e-4, 2.5e-5), 10, 8, 102),
    ],
)
def test_defaults_follow_the_size(plan, assume_size, size, rates, warmup, samples, steps):
    assume_size(size)
    labels, reward = plan(DATA / "tickets.csv", "learner.optimizer=adamw"), plan(SENTENCES, rewards=REWARD)
    assert (labels.learner.learning_rate, reward.learner.learning_rate) == rates
    assert (reward.learner.warmup, reward.learner.samples) == (warmup, samples)
    assert reward.rounds * reward.learner.steps == steps


@pytest.mark.parametrize(("size", "minutes"), [(135e6, 25), (6e8, 0), (7e9, 0)])
def test_a_run_without_spare_rounds_has_no_default_time_limit(plan, assume_size, size, minutes):
    assume_size(size)  # they need 8, 10 and 34 rounds, and 10 fit
    assert plan(SENTENCES, rewards=REWARD).limits.minutes == minutes


@pytest.mark.parametrize("seconds", [1, 120])
def test_only_a_long_run_announces_that_it_exceeds_the_default_time(plan, assume_size, seconds):
    assume_size(7e9)
    recipe = plan(SENTENCES, rewards=REWARD)
    length = choose_length(recipe, Durations(0, seconds, 0), rounds=None, epochs=None, minutes=None)
    assert (length.rounds, "may exceed" in length.note) == (34, seconds == 120)


@pytest.mark.parametrize(("labels", "rounds"), [(7, 10), (77, 33), (150, 34)])
def test_many_labels_outlast_the_default_time(plan, assume_size, tmp_path, labels, rounds):
    assume_size(135e6)
    file = tmp_path / "rows.csv"
    file.write_text("text,label\n" + "".join(f"note {n},kind_{n % labels}\n" for n in range(3000)))
    assert plan(file).rounds == rounds


@pytest.mark.parametrize(("rows", "rounds"), [(100, 10), (1500, 20), (4000, 34)])
def test_json_gets_three_epochs_of_up_to_100_steps(plan, assume_size, tmp_path, rows, rounds):
    assume_size(135e6)
    file = tmp_path / "rows.csv"
    file.write_text("text,answer\n" + "".join(f'call {n},"{{""number"": {n}}}"\n' for n in range(rows)))
    assert plan(file).rounds == rounds


@pytest.mark.parametrize(
    ("size", "step"),
    [
        (360e6, (2.4e-3, 0, 4, 12, "all")),
        (1.711e9, (3e-3, 1, 2, 12, "all")),
        (7e9, (2e-4, 2, 4, 6, "unsolved")),
    ],
)
def test_a_databases_step_follows_the_size(plan, assume_size, size, step):
    assume_size(size)
    learner = plan(DATA / "shop.sqlite").learner
    assert (
        learner.learning_rate,
        learner.prompts,
        learner.samples,
        learner.supervised,
        learner.supervise,
    ) == step


def test_the_users_settings_hold_and_a_short_limit_gets_a_warning(plan, assume_size):
    assume_size(7e9)
    lines = []
    recipe = plan(
        SENTENCES, "limits.minutes=10", "learner.learning_rate=1e-3", rewards=REWARD, report=lines.append
    )
    assert (recipe.rounds, recipe.limits.minutes, recipe.learner.learning_rate) == (4, 10, 1e-3)
    (warning,) = (line for line in lines if line.startswith("warning"))
    assert "12 steps per agent" in warning and "needs 102; set --minutes 85" in warning


def test_only_reward_runs_are_regularized(plan):
    labels, reward = (
        plan(DATA / "tickets.csv").learner,
        plan(SENTENCES, rewards=REWARD, reward_range=[-1, 3]).learner,
    )
    assert (labels.kl, labels.truncation_penalty) == (0, 0)
    assert (reward.kl, reward.kl_correction, reward.scale_rewards, reward.truncation_penalty) == (
        0.1,
        True,
        "group",
        4,
    )


@pytest.mark.parametrize(("overrides", "kl"), [("learner.kl=0", 0), ("learner=trl", 0.1), (CENTRAL, 0.1)])
def test_defaults_give_way_to_other_learners(plan, assume_size, overrides, kl):
    assume_size(7e9)
    assert plan(SENTENCES, *overrides.split(), partition="none", rewards=REWARD).learner.kl == kl


@pytest.mark.parametrize(
    "overrides", ["learner.kl=0 learner.kl_reference=start", f"{CENTRAL} learner.warmup=3"]
)
def test_options_without_effect_are_rejected(plan, overrides):
    with pytest.raises(RecipeError, match="has no effect"):
        plan(SENTENCES, *overrides.split(), partition="none", rewards=REWARD)


def test_a_classifier_alone_gets_a_warning(plan, tmp_path):
    from random_models import character_tokenizer, random_model
    from transformers import AutoModelForSequenceClassification

    config = random_model("llama", id2label={0: "bad", 1: "good"}).config
    AutoModelForSequenceClassification.from_config(config).save_pretrained(tmp_path)
    character_tokenizer().save_pretrained(tmp_path)
    for others in ([], REWARD):
        lines = []
        plan(SENTENCES, rewards=[f"model:{tmp_path}:good", *others], report=lines.append)
        assert any("ignore the prompt" in line for line in lines) == (not others)


def test_the_example_reward_prefers_a_real_sentence():
    rewards = {
        "The dog ran across the park.": 1,
        "The dog ran across the road.": 0.5,
        "A dog and a park are two things.": 0.25,
        "dog park": 0.25,
        "Dog park dog park dog park.": 0,
    }
    assert score(list(rewards), ["dog park"] * 5) == list(rewards.values())


def test_a_long_round_does_not_count_as_missing_agents(plan, monkeypatch):
    monkeypatch.setattr(
        "symphony_fl.training.adjustments.length.estimate_durations", lambda *_, **__: Durations(0, 4000, 0)
    )
    assert plan(SENTENCES, rewards=REWARD).limits.round_timeout == 12000
    assert plan(SENTENCES, "limits.round_timeout=50", rewards=REWARD).limits.round_timeout == 50
