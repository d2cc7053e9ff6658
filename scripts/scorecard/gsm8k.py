"""The files and rewards of GSM8K. The metric reads a result in any form, so a format alone should gain little."""

from __future__ import annotations

import json
import random
from pathlib import Path
from typing import Any

from scripts.scorecard.records import write_rows
from symphony_fl.learning.skills.answers import extract_number
from symphony_fl.learning.skills.metrics import gsm8k_answer

TEST_ROWS = 300
INSTRUCTION = "Solve the problem briefly, step by step. End with #### and the number."
FORMAT_ONLY = (f"tasks.rows.rewards=[{json.dumps(f'{__file__}:reward_format')}]",)


def reward_result(completions: list[str], answer: list[str], **kwargs: Any) -> list[float]:
    """Reward the right number."""
    pairs = zip(completions, answer, strict=True)
    return [float(extract_number(text) == extract_number(expected)) for text, expected in pairs]


def reward_format(completions: list[str], **kwargs: Any) -> list[float]:
    """Reward any number after `####`."""
    return [float(gsm8k_answer(text) is not None) for text in completions]


def prepare_gsm8k(data: Path, work: Path) -> dict[str, Any]:
    """Write the problems with their results, but not their solutions. The test is a seeded sample."""
    files = {}
    for argument, name in (("data", "train.jsonl"), ("test", "test.jsonl")):
        problems = map(json.loads, (data / name).read_bytes().splitlines())
        rows = [
            {"prompt": f"{INSTRUCTION}\n\n{one['question']}", "answer": gsm8k_answer(one["answer"])}
            for one in problems
        ]
        if argument == "test":
            rows = random.Random(0).sample(rows, min(len(rows), TEST_ROWS))
        files[argument] = write_rows(rows, work / name)
    return {**files, "reward": [f"{__file__}:reward_result"]}
