"""Measure whether real questions reach their skill unchanged, and how often routing chooses the right skill.

    python -m scripts.measure.routing DATA

DATA holds banking77/{train,test}.csv (Casanueva et al., 2020), gsm8k/{train,test}.jsonl (Cobbe et al., 2021),
nq-open/NQ-open.dev.jsonl (Lee et al., 2019) and snips/INTENT/{train,validate}_*.json (Coucke et al., 2018).
Each set gives 200 test questions. The classifier was tuned on the first `TUNING` shuffled training rows, and the
examples come from the rows after them. NQ-open has one file, whose first 200 shuffled rows are the test.
"""

import argparse
import csv
import json
import random
import time
from functools import cache
from pathlib import Path
from unittest.mock import patch

import numpy as np

from symphony_fl.learning.model.encoder import SentenceEncoder
from symphony_fl.learning.skills import install_prompts
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.requests.orchestrator import understand
from symphony_fl.requests.readers import interpreter_of
from symphony_fl.requests.request import Request
from symphony_fl.requests.skill_classifier import LAYERS
from symphony_fl.requests.task_graph import TaskGraph
from symphony_fl.toy.symbolic import SYMBOLIC

QUESTIONS, TUNING, EXAMPLES, DRAWS = 200, 296, 32, 3
DESCRIPTIONS = {  # model-written
    "banking": "answer a bank customer's question about cards, payments and transfers",
    "math": "solve a word problem of grade-school mathematics",
    "facts": "answer a question about facts",
    "snips": "handle a voice command about music, weather, restaurants, books or films",
}
BUILT_IN = ["banking", "gsm8k", "nq", "snips"]
Texts = dict[str, list[str]]


def read_questions(paths: list[Path]) -> list[str]:
    """Return the distinct questions of some files, shuffled."""
    texts = []
    for path in sorted(paths):
        if path.suffix == ".csv":
            with path.open(newline="", encoding="utf-8") as file:
                texts += [row["text"] for row in csv.DictReader(file)]
        elif path.suffix == ".jsonl":
            texts += [json.loads(line)["question"] for line in path.read_bytes().splitlines()]
        else:
            (rows,) = json.loads(path.read_bytes()).values()
            texts += [
                "".join(part["text"] for part in row["data"]).encode(errors="ignore").decode() for row in rows
            ]
    texts = list(dict.fromkeys(texts))
    random.Random(0).shuffle(texts)
    return texts


def load_splits(data: Path) -> tuple[Texts, Texts]:
    """Return the pool of examples and the test questions of each skill."""
    pools, tests = {}, {}
    for skill, train, test in (
        ("banking", "banking77/train.csv", "banking77/test.csv"),
        ("math", "gsm8k/train.jsonl", "gsm8k/test.jsonl"),
        ("facts", "nq-open/NQ-open.dev.jsonl", "nq-open/NQ-open.dev.jsonl"),
        ("snips", "snips/*/train_*.json", "snips/*/validate_*.json"),
    ):
        tests[skill] = read_questions(list(data.glob(test)))[:QUESTIONS]
        pools[skill] = [text for text in read_questions(list(data.glob(train))) if text not in tests[skill]][
            TUNING:
        ]
    return pools, tests


def install_skills(pools: Texts, count: int, draw: int = 0) -> Texts:
    examples = {skill: pool[draw * EXAMPLES :][:count] for skill, pool in pools.items()}
    install_prompts(
        [
            PromptAnswer(
                name,
                "",
                "",
                "match",
                "",
                "",
                8,
                description=DESCRIPTIONS[name],
                example_requests=tuple(texts),
            )
            for name, texts in examples.items()
        ]
    )
    return examples


def count_routes(offered: list[str], tests: Texts) -> np.ndarray:
    """Return, for each skill, the questions that come out unchanged, and those that also reach that skill."""
    interpreter, counts = interpreter_of(offered, "model"), np.zeros((2, len(tests)), int)
    for index, (skill, texts) in enumerate(tests.items()):
        for text in texts:
            graph = understand(interpreter, Request(text))
            if isinstance(graph, TaskGraph) and [step.question for step in graph.steps] == [(text,)]:
                counts[:, index] += 1, graph.steps[0].skill == skill
    return counts


def count_centroid_routes(encoder: SentenceEncoder, examples: Texts, tests: Texts) -> np.ndarray:
    def embed(texts: list[str]) -> np.ndarray:
        return np.hsplit(encoder.embed([text.rstrip(" \n.?!") for text in texts], LAYERS), len(LAYERS))[-1]

    centroids = np.stack([embed(texts).mean(0) for texts in examples.values()])
    centroids /= np.linalg.norm(centroids, axis=1, keepdims=True)
    right = [
        ((embed(texts) @ centroids.T).argmax(1) == index).sum() for index, texts in enumerate(tests.values())
    ]
    return np.array([[QUESTIONS] * len(tests), right])


def report(name: str, draws: list[np.ndarray]) -> None:
    unchanged, right = np.min(draws, axis=0)[0], 100 * np.array(draws)[:, 1] / QUESTIONS
    means = ", ".join(f"{mean:.1f}" for mean in right.mean(1))
    print(
        f"{name}: unchanged {unchanged}, correct {right.mean(0).round(1)} %, mean {right.mean():.1f} ({means})"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("data", type=Path)
    pools, tests = load_splits(parser.parse_args().data)
    skills, renamed = list(tests), dict(zip(BUILT_IN, tests.values(), strict=True))
    encoder = SentenceEncoder()
    embed_one = cache(lambda text, layers, embed=encoder.embed: embed([text], layers)[0])

    def embed_cached(_: SentenceEncoder, texts: list[str], layers: tuple[int, ...]) -> np.ndarray:
        return np.stack([embed_one(text, layers) for text in texts])

    print("columns: banking77, GSM8K, NQ-open, SNIPS")
    with patch.object(SentenceEncoder, "embed", embed_cached):  # all conditions embed the same texts
        install_skills(pools, EXAMPLES)
        report(
            "only the matching skill",
            [np.hstack([count_routes([name], {name: renamed[name]}) for name in renamed])],
        )
        start = time.process_time()
        report("built-in gsm8k and nq", [count_routes(BUILT_IN, renamed)])
        print(
            f"  {1000 * (time.process_time() - start) / (4 * QUESTIONS):.0f} CPU ms per request, including start-up"
        )
        report(
            "the same with the toy", [count_routes([*BUILT_IN, *(skill.name for skill in SYMBOLIC)], renamed)]
        )
        for count in (EXAMPLES, 8, 0):
            draws = []
            for draw in range(DRAWS if count else 1):
                install_skills(pools, count, draw)
                draws.append(count_routes(skills, tests))
            report(f"{count} examples", draws)
        centroids = [
            count_centroid_routes(encoder, install_skills(pools, EXAMPLES, draw), tests)
            for draw in range(DRAWS)
        ]
        report(f"nearest centroid, {EXAMPLES} examples", centroids)


if __name__ == "__main__":
    main()
