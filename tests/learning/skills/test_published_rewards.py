"""Reward functions in the shapes in which people publish them. All code and rows here are model-written."""

import json
import sys
from pathlib import Path

import pytest
from empty_store import empty_store
from in_this_process import play

import symphony_fl as sf
from symphony_fl.build.preflight import preflight
from symphony_fl.cli.main import main
from symphony_fl.config.paths import resolve_reward_path
from symphony_fl.edge.bindings import parse_bindings
from symphony_fl.learning.skills.reward_functions import RewardError, RewardFunctions, save_reward
from symphony_fl.metrics.history import History
from symphony_fl.training.plan import TrainRequest, plan_training

REWARDS = """
import asyncio

def chat_style(completions, answer, **kwargs):
    return [float(gold in reply[-1]["content"]) for reply, gold in zip(completions, answer)]

def text_style(completions, solution):
    return [float(gold in text) for text, gold in zip(completions, solution)]

def guarded(completions, **kwargs):
    try:
        return [float("7" in reply[0].get("content")) for reply in completions]
    except Exception:
        return [0.0] * len(completions)

def compute_score(data_source, solution_str, ground_truth, extra_info=None):
    assert data_source == "sums" and extra_info["index"] is not None
    return {"score": float(ground_truth in solution_str), "acc": True, "pred": solution_str}

BOTH = asyncio.Barrier(2)

async def concurrent(solution_str, ground_truth):
    await asyncio.wait_for(BOTH.wait(), 60)
    return ground_truth in solution_str, "details"

def batched(data_sources, solution_strs, ground_truths, extra_infos):
    return list(map(compute_score, data_sources, solution_strs, ground_truths, extra_infos))

class Judge:
    instances = 0

    def __init__(self):
        Judge.instances += 1

    def __call__(self, completions, **kwargs):
        return [Judge.instances * ("7" in text) for text in completions]

class Configured(Judge):
    def __init__(self, weight): ...

def factory(weight=1):
    return chat_style

def broken_text(completions, answer):
    return [gold["value"] if gold in text else 0 for text, gold in zip(completions, answer)]

def broken_chat(completions):
    return [len(reply[0]["content"]) / 0 for reply in completions]

def thinks(completions, **kwargs):
    return [float(text.startswith("<think>") and "</think>" in text) for text in completions]

def abstains(completions, **kwargs):
    return [None] * len(completions)
"""
QUICK = [
    "learner.steps=1",
    "learner.prompts=2",
    "learner.samples=2",
    "learner.max_new_tokens=8",
    "tracking.plots=false",
]


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path / "home"))
    monkeypatch.setattr(sys, "path", list(sys.path))
    Path("rewards.py").write_text(REWARDS)
    Path("sums.csv").write_text(
        "question,answer\n" + "".join(f"What is {n + 7} minus {n}?,7\n" for n in range(40))
    )
    yield
    for name in [name for name in sys.modules if name.partition(".")[0] == "graders"]:
        del sys.modules[name]


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    from chat_models import save_chat_model

    return save_chat_model(
        tmp_path_factory.mktemp("model"), "qwen3", ["<think>", "hmm.", "</think>", "\n\n", "7!"]
    )


def load(*entries):
    return RewardFunctions(tuple(resolve_reward_path(entry, Path.cwd()) for entry in entries))


def score(rewards, texts=(r"\boxed{7}", r"\boxed{8}")):
    columns = {"answer": ["7", "7"], "index": [0, 1]}
    return rewards(["3 + 4?"] * 2, texts, [[1], [2]], columns, answers=["7", "7"], source="sums")


def write_package(name, statement="from ..base import text_style", has_init=True):
    files = {"base.py": REWARDS, "sums/score.py": statement}
    if has_init:
        files |= {"__init__.py": "from .sums.score import text_style", "sums/__init__.py": ""}
    Path(name, "sums").mkdir(parents=True)
    for file, source in files.items():
        Path(name, file).write_text(source)


def train(model, reward, *overrides, data="sums.csv"):
    """Plan and train one round, and return its mean reward."""
    overrides = ["rounds=1", f"tracking.uri={empty_store(Path.cwd())}", *QUICK, *overrides]
    recipe = plan_training(
        TrainRequest([data], model, 1, rows={"rewards": [reward]}, overrides=overrides), print
    )
    preflight(recipe, print, local=True)
    play(recipe, Path.cwd() / "run")
    return History(Path("run/history.jsonl")).mean("train", "reward/local")[1]


@pytest.mark.parametrize(
    "name", ["chat_style", "text_style", "guarded", "compute_score", "concurrent", "batched", "Judge"]
)
def test_each_convention_scores_plain_rows(name):
    rewards = load(f"rewards.py:{name}")
    assert score(rewards, ["", "7"]) == [0, 1]
    assert score(rewards) == score(load(f"rewards:{name}")) == [1, 0]


def test_conventions_combine_and_verl_details_are_logged():
    rewards = load("rewards.py:chat_style", "rewards.py:text_style", "rewards.py:compute_score")
    assert score(rewards) == [3, 0]
    assert rewards.take_metrics()["reward_metric/acc"] == 1


def test_trl_accuracy_reward_by_its_module():
    assert score(load("trl.rewards:accuracy_reward")) == [1, 0]


@pytest.mark.parametrize(
    ("entry", "message"),
    [
        ("rewards.py:broken_text", r"string indices must be integers.*\(line"),
        ("rewards.py:broken_chat", "ZeroDivisionError"),
        ("rewards.py:Configured", r"'weight'.*reward = Configured\(\.\.\.\)"),
        ("rewards.py:factory", r"reward = factory\(\.\.\.\)"),
        ("not_installed.rewards:f", "No module named 'not_installed'$"),
        ("trl.rewards:accuracy", "its functions: .*accuracy_reward"),
    ],
)
def test_errors_name_their_real_cause(entry, message):
    with pytest.raises(RewardError, match=message):
        score(load(entry))


@pytest.mark.parametrize(
    ("source", "package", "options"),
    [
        ("graders", "graders", {}),
        ("graders/__init__.py", "graders", {}),
        ("graders/sums/score.py", "graders", {}),
        ("graders/sums/score.py", "graders", {"statement": "from graders.base import text_style"}),
        ("graders.sums.score", "graders", {}),
        ("graders.sums.score", "graders", {"has_init": False}),
        ("clients.sums.score", "clients", {}),
        ("my-graders/sums/score.py", "my-graders", {}),
    ],
)
def test_a_device_loads_a_package_from_another_directory(monkeypatch, source, package, options):
    write_package(package, **options)
    entries = parse_bindings([], [], [f"sums={source}:text_style"]).rewards["sums"]
    monkeypatch.chdir("/")
    assert score(load(*entries)) == [1, 0]


def test_a_file_without_relative_imports_does_not_run_its_package():
    Path("__init__.py").write_text("raise SystemExit")
    assert score(load("rewards.py:text_style")) == [1, 0]


def test_a_class_of_a_script_and_its_instances_are_saved(tmp_path):
    class Judge:
        gold = "7"

        def __init__(self, weight=1):
            self.weight = weight

        @staticmethod
        def read(reply):
            return reply[0]["content"]

        def __call__(self, completions):
            return [self.weight * (self.gold in self.read(reply)) for reply in completions]

    class Private:
        def __call__(self):
            return self.__rewards

    assert score(load(save_reward(Judge, tmp_path), save_reward(Judge(10), tmp_path))) == [11, 0]
    with pytest.raises(RewardError, match=r"private to its class.*file of its own"):
        save_reward(Private, tmp_path)


@pytest.mark.integration
def test_verl_rows_train_with_compute_score(model):
    import pandas as pd

    rows = [
        {
            "data_source": "sums",
            "prompt": [{"role": "user", "content": f"What is {n + 7} minus {n}?"}],
            "reward_model": {"style": "rule", "ground_truth": "7"},
            "extra_info": {"index": n},
        }
        for n in range(40)
    ]
    pd.DataFrame(rows).to_parquet("verl.parquet")
    assert train(model, "rewards.py:compute_score", data="verl.parquet") == 1


@pytest.mark.integration
@pytest.mark.warm
def test_the_api_and_eval_take_every_form(model):
    rewards = ["rewards.py:chat_style", "rewards:Judge"]
    run = sf.train(
        "sums.csv", model=model, reward=rewards, agents=1, rounds=1, overrides=QUICK, in_process=True
    )
    write_package("graders")
    sys.path.remove(str(Path.cwd()))
    for flags, expected in ((["--reward", "graders.sums.score:text_style"], 1), ([], 2)):
        assert main(["eval", "--run", str(run.folder), "--json", "eval.json", *flags]) == 0
        assert json.loads(Path("eval.json").read_text())["reward"] == expected


@pytest.mark.integration
def test_a_reasoning_model_thinks_with_the_option_that_the_warning_names(model, capsys):
    assert main(["train", "sums.csv", "--model", model, "--reward", "rewards.py:thinks", "--dry-run"]) == 0
    assert "tasks.thinking=true" in "".join(capsys.readouterr())
    assert train(model, "rewards.py:thinks", "tasks.thinking=true") == 1
    assert "switch off" not in "".join(capsys.readouterr())


@pytest.mark.integration
def test_a_run_says_that_every_reward_was_none(model, caplog):
    train(model, "rewards.py:abstains")
    output = caplog.text
    assert "every reward was None" in output
    assert "the same reward" not in output and "reward 0.000" not in output
