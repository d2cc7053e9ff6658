"""Signs of degeneration, on model-written texts, and the warning that they cause."""

import logging

import pytest

from clients.agents.greedy_answers import Answers
from strategies.learning_monitor import LearningMonitor
from symphony_fl.learning.degeneration import is_copy, is_repetitive, measure_degeneration
from symphony_fl.learning.rl.sampling import GreedyAnswer
from symphony_fl.learning.skills import SKILLS, Task
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.metrics.history import Event, History
from symphony_fl.storage.completions import store_completions
from symphony_fl.storage.folders import home_folder, made

MESSAGES = [
    "My card has not arrived yet.",
    "Why was I charged twice for one coffee?",
    "I can't find the transfer I made on Monday",
    "The app rejects my new passcode.",
]
PROMPTS = [f"Reply to this customer in one short sentence: {message}" for message in MESSAGES]
ECHOES = [f"{message.rstrip('.?')}?" for message in MESSAGES]
REPLIES = [
    "Sorry about your card; when did you order it?",
    "We will refund the second charge for the coffee.",
    "Transfers can take three days to appear.",
    "Please reset your passcode from the login screen.",
]


@pytest.mark.parametrize(
    ("prompt", "completion", "expected"),
    [
        (PROMPTS[0], "Why has my card not arrived yet?", False),
        (PROMPTS[0], "Sorry, my card has not arrived yet?", True),
        (PROMPTS[0], "my card", False),
        ("请回复：我的银行卡还没有收到。", "我的银行卡还没有收到？", True),
        ("请回复：我的银行卡还没有收到。", "很抱歉，我们马上查询。", False),
    ],
)
def test_copies_are_recognized(prompt, completion, expected):
    assert is_copy(prompt, completion) == expected


def test_repetition_is_recognized():
    assert all(map(is_repetitive, ["I love it. " * 6, "Great" + "!" * 30, "好" * 20, "a b c d e f g " * 3]))
    assert not any(map(is_repetitive, [*REPLIES, " ".join(REPLIES), "", "1000000"]))


def test_signs_count_only_beyond_the_gold_answers():
    none = [""] * 4
    assert measure_degeneration(PROMPTS, ECHOES, none)["copied"] == 1
    assert measure_degeneration(PROMPTS, ECHOES, MESSAGES)["copied"] == 0
    assert measure_degeneration(PROMPTS, ["Yes"] * 4, ["yes", "yes", "yes", "no"])["constant"] == 0.25
    assert measure_degeneration(PROMPTS, ["Yes", " yes"] * 2, none)["distinct"] == 0.25
    assert measure_degeneration(PROMPTS, REPLIES, none) == {
        "constant": 0,
        "repetitive": 0,
        "copied": 0,
        "distinct": 1,
    }


@pytest.mark.parametrize(
    ("texts", "warning", "progress"),
    [
        (ECHOES, "100% of the validation completions after round 2 copy the prompt", {}),
        (["Thanks!"] * 4, "are one and the same text", {"loss": 0.5, "best_round": 1.0}),
        (["Thanks!"] * 4, "", {"loss": 0.5, "best_round": 2.0}),
        ([f"{reply} " * 4 for reply in REPLIES], "repeat themselves", {}),
        (REPLIES, "", {}),
    ],
)
def test_degenerate_completions_cause_a_warning_with_examples(
    tmp_path, monkeypatch, caplog, texts, warning, progress
):
    from symphony_fl.config.recipe import load_recipe
    from symphony_fl.tracking.tracker import open_tracker

    monkeypatch.setitem(SKILLS, "replies", PromptAnswer("replies", "", "", "reward", "", "", 24))
    answers = Answers(
        [Task("replies", prompt, "") for prompt in PROMPTS],
        {index: GreedyAnswer(text, 0.75, 0.75, 0.5, 9) for index, text in enumerate(texts)},
    )
    store_completions(made(home_folder(tmp_path, 0)), answers.sample_completions(2, "validation", 20))
    history = History(tmp_path / "history.jsonl", write=True)
    metrics = {
        f"validation/{name}": value for name, value in (answers.describe_completions() | progress).items()
    }
    history.add(Event("train", 3, 0, metrics))
    tracker = open_tracker(load_recipe("smoke", ["tracking.agents=false"]), "run", tmp_path)
    with caplog.at_level(logging.INFO, "flwr"):
        LearningMonitor(history, tracker, has_answers=False).report_validation(2)
    tracker.finish("FINISHED")
    history.close()
    assert ("warning" in caplog.text) == bool(warning) and warning in caplog.text
    assert f"-> {texts[0][:40]}" in caplog.text.rpartition("warning")[2]


def test_inspected_completions_cover_a_sorted_file(monkeypatch):
    monkeypatch.setitem(SKILLS, "replies", PromptAnswer("replies", "", "", "reward", "", "", 24))
    labels = ["early"] * 1000 + ["late"] * 1000
    answers = Answers(
        [Task("replies", f"note {n}", label) for n, label in enumerate(labels)],
        {n: GreedyAnswer(label, 1.0, 1.0, 0.5, len(label)) for n, label in enumerate(labels)},
    )
    before, after = (answers.sample_completions(round, "test", 20) for round in (0, 5))
    assert len(before) == 20 and {row.completion for row in before} == {"early", "late"}
    assert [row.prompt for row in before] == [row.prompt for row in after]
    assert answers.describe_completions()["length"] == pytest.approx(4.5, abs=0.05)
