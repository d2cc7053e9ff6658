"""TRL's calling convention, and reward functions that cross into another process."""

from __future__ import annotations

import math
import subprocess
import sys
from pathlib import Path

import pytest

from symphony_fl.errors import told
from symphony_fl.learning.skills.reward_functions import RewardError, RewardFunctions, save_reward

REWARDS = """
import asyncio
LOOPS = set()

def correct(prompts, completions, answer, log_metric, log_extra, trainer_state, **columns):
    log_metric("step@1", trainer_state.global_step)
    log_extra("gold", answer)
    return [None if a is None else 2.0 if a in c else -1.0 for c, a in zip(completions, answer)]

async def length(completion_ids):
    LOOPS.add(asyncio.get_running_loop())
    assert len(LOOPS) == 1
    return [len(ids) or None for ids in completion_ids]
"""

SCRIPT = """
import functools, re, xml.dom.minidom
import numpy as np
from math import sqrt
from neighbour_of_script import imported
from symphony_fl.learning.skills.reward_functions import save_reward

with open("executions", "a") as log:
    log.write("x")
DIGITS, POINTS = re.compile(r"\\d+"), {"hit": np.float32(4), "tags": {"a"}}

@functools.cache
def factorial(n):
    return n * factorial(n - 1) if n else 1

def doubled(function):
    @functools.wraps(function)
    def wrapper(**kwargs):
        return [2 * value for value in function(**kwargs)]
    return wrapper

def plain(completions: list[str], bonus=sqrt(POINTS["hit"]), **kwargs):
    xml.dom.minidom.parseString("<a/>")
    return np.array([factorial(int(DIGITS.search(c)[0])) + bonus for c in completions])

@doubled
def decorated(**kwargs):
    return [sqrt(POINTS["hit"])]

async def waiting(*, value=5, **kwargs):
    return [value]

lambdas = [lambda **kwargs: [10], (lambda n: lambda **kwargs: [n])(11), lambda **kwargs: [12]]
for function in (plain, decorated, waiting, functools.partial(plain, bonus=1), imported, *lambdas):
    print(save_reward(function, "saved"))
"""

# A notebook kernel registers each cell with linecache and executes it in __main__.
CELL = f"""
import linecache
cell = {SCRIPT!r}
linecache.cache["<cell-1>"] = (len(cell), None, cell.splitlines(True), "<cell-1>")
exec(compile(cell, "<cell-1>", "exec"))
"""


def test_weighted_sum_with_columns_none_and_async(tmp_path: Path) -> None:
    file = tmp_path / "rewards.py"
    rewards = RewardFunctions((f"{file}:correct", f"{file}:length"), (1.0, 10.0))
    file.write_text(REWARDS)
    for step in (2, 4):
        totals = rewards(
            ["p"] * 3, ["a", "b", "c"], [[1, 2], [], []], {"answer": ["a", "a", None]}, step=step
        )
        assert totals == pytest.approx([22, -1, math.nan], nan_ok=True)
    assert rewards.take_metrics() == {
        "reward_function/correct": 0.5,
        "reward_function/length": 2,
        "reward_metric/step_1": 3,
        "sampled/unrewarded": 1 / 3,
    }
    assert rewards.take_metrics() == {}


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("def g(): pass", "no function 'f'; its functions: g"),
        ("def f(:", "import failed: SyntaxError"),
        ("def f(solution, **k): pass", "'solution'; available columns and arguments: answer, prompts"),
        ("def f(answer):\n    return {}[answer[0]]", r"KeyError: 'private' \(line 2\)"),
        ("async def f(): raise SystemExit(3)", r"exit\(3\)"),
        ("def f(): return 1.0", "list of 1 rewards"),
        ("def f(): return [1, 2]", "list of 1 rewards"),
        ("def f(answer): return answer", "finite number or None"),
        ("def f(): return [float('inf')]", "finite number or None"),
    ],
)
def test_errors_are_clear_and_stay_local(tmp_path: Path, source: str, message: str) -> None:
    (tmp_path / "r.py").write_text(source)
    with pytest.raises(RewardError, match=message) as caught:
        RewardFunctions((f"{tmp_path}/r.py:f",))(["p"], ["c"], [[1]], {"answer": ["private"]})
    assert told(caught.value, "0") == "RewardError; for details, search the device's log for 0"


@pytest.mark.parametrize(
    ("entry", "weights", "message"),
    [("r.py", (), "the form"), ("absent.py:f", (), "no file"), ("r.py:f", (1, 2), "reward_weights")],
)
def test_invalid_settings(entry: str, weights: tuple[float, ...], message: str) -> None:
    with pytest.raises(RewardError, match=message):
        RewardFunctions((entry,), weights).load()


@pytest.mark.parametrize("arguments", [["script.py"], ["-c", CELL]], ids=["script", "notebook"])
def test_functions_are_saved_without_running_their_script(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, arguments: list[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("script.py").write_text(SCRIPT)
    Path("neighbour_of_script.py").write_text("def imported(**kwargs): return [9]")
    entries = subprocess.check_output([sys.executable, *arguments], text=True).splitlines()
    rewards = [RewardFunctions((entry,))(["p"], ["n=3"], [[1]], {})[0] for entry in entries]
    assert rewards == [8, 4, 5, 7, 9, 10, 11, 12]
    assert Path("executions").read_text() == "x"


def test_unsavable_functions_name_the_cause_and_the_fix(tmp_path: Path) -> None:
    stream = iter([1.0])
    with pytest.raises(RewardError, match=r"variable 'stream'.*file of its own"):
        save_reward(lambda **kwargs: [next(stream)], tmp_path)
    with pytest.raises(RewardError, match=r"source code .* is not available"):
        save_reward(eval("lambda: 0", {}), tmp_path)


def test_rewards_shipped_with_trl(tmp_path: Path) -> None:
    trl = pytest.importorskip("trl.rewards")
    functions = (trl.accuracy_reward, trl.think_format_reward, trl.get_repetition_penalty_reward(1))
    rewards = RewardFunctions(tuple(save_reward(function, tmp_path) for function in functions))
    prompts = [[{"role": "user", "content": "3 + 4?"}]] * 2
    completions = [r"<think>easy</think>\boxed{7}", r"\boxed{8}"]
    assert rewards(prompts, completions, [[1, 2], [1, 1]], {"solution": ["7", "7"]}) == [2.0, -0.5]
