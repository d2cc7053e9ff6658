"""Measure the effect of 200 corrections, on SNIPS (Coucke et al., 2018).

    python -m scripts.measure.corrections snips.csv snips_test.csv FOLDER

`scripts/convert_snips.py` writes both files. Two agents first train briefly on 56 rows. Other training rows then go to
agent 0 through the chat endpoint, and each wrong answer is corrected with the dataset's label.
`teach` gives both agents the corrections. The control continues the same run
for the same rounds without this feedback.
"""

import argparse
import csv
import random
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from pathlib import Path

import numpy as np
from fastapi.testclient import TestClient
from scipy.stats import bootstrap

import symphony_fl as sf
from symphony_fl.gateways.app import create_app, parts_of
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.base import Task
from symphony_fl.metrics.history import History
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.serving.teaching import teaching_of

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
FIRST_ROWS, TEST_ROWS, CORRECTIONS, CLIENTS = 56, 200, 200, 8
CONTINUATION = ["rounds=4", "learner.steps=1", "tasks.evaluate_every=4"]
Rows = list[tuple[str, str]]


def read_rows(path: Path) -> Rows:
    with path.open(newline="", encoding="utf-8") as file:
        rows = list({row["text"]: row["intent"] for row in csv.DictReader(file)}.items())
    return random.Random(0).sample(rows, len(rows))


def write_rows(path: Path, rows: Rows) -> Path:
    with path.open("w", newline="", encoding="utf-8") as file:
        csv.writer(file).writerows([("text", "intent"), *rows])
    return path


def correct_answers(folder: Path, pool: Rows) -> None:
    run = FinishedRun(folder)
    parts, skill = parts_of(folder), get_skill(run.skills[0])
    headers = {"Authorization": f"Bearer {parts.access.issue(parts.access.did, ('requester',))}"}
    with TestClient(create_app(parts, "http://testserver"), headers=headers) as client:

        def ask(row: tuple[str, str]) -> tuple[str, str, float]:
            body = {"model": "agent-0", "messages": [{"role": "user", "content": row[0]}]}
            response = client.post("/v1/chat/completions", json=body).raise_for_status().json()
            text = response["choices"][0]["message"]["content"]
            return (
                response["id"].removeprefix("chatcmpl-"),
                text,
                skill.verify(Task(skill.name, "", row[1]), text),
            )

        with ThreadPoolExecutor(CLIENTS) as threads:
            rows, corrected, asked = iter(pool), 0, 0
            while corrected < CORRECTIONS and (
                batch := list(islice(rows, min(CLIENTS, CORRECTIONS - corrected)))
            ):
                asked += len(batch)
                for (_, label), (request, _, score) in zip(batch, threads.map(ask, batch), strict=True):
                    if score < 1:
                        answer = client.get(f"/v1/requests/{request}").json()["steps"][0]["elected"]
                        rating = {"answer": answer, "reward": 0, "correction": label}
                        client.post(f"/v1/requests/{request}/feedback", json=rating).raise_for_status()
                        corrected += 1
    print(f"{corrected} corrections in {asked} requests", flush=True)


def read_solved(folder: Path) -> np.ndarray:
    """Return each agent's last evaluation, 0 or 1 per test row."""
    last = {event.agent: event.solved for event in History(folder / "history.jsonl").events("evaluate")}
    return np.array([list(map(int, last[agent])) for agent in sorted(last)])


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    for name in ("train", "test", "folder"):
        parser.add_argument(name, type=Path)
    options = parser.parse_args()
    folder, test = options.folder.resolve(), read_rows(options.test)[:TEST_ROWS]
    pool = [row for row in read_rows(options.train) if row[0] not in dict(test)]
    folder.mkdir(parents=True)
    files = write_rows(folder / "snips.csv", pool[:FIRST_ROWS]), write_rows(folder / "test.csv", test)
    first = folder / "first"
    settings = ["selfplay=none", "limits.threads=1", "tasks.validation=0", "tasks.order=random"]
    sf.train(files[0], MODEL, settings, test=files[1], agents=2, rounds=2, in_process=True, folder=first)
    correct_answers(first, pool[FIRST_ROWS:])
    for name, overrides in (("taught", teaching_of(first)), ("control", [f"adapter.start={first}"])):
        sf.run(str(first / "recipe.json"), [*CONTINUATION, *overrides], in_process=True, folder=folder / name)
    before, taught, control = (read_solved(folder / name) for name in ("first", "taught", "control"))
    for agent, gains in enumerate(100 * (taught - control)):
        low, high = bootstrap((gains,), np.mean, random_state=0).confidence_interval
        print(
            f"agent {agent}: before {before[agent].mean():.3f}, control {control[agent].mean():.3f}, "
            f"taught {taught[agent].mean():.3f}; {gains.mean():+.1f} ({low:+.1f} to {high:+.1f})"
        )


if __name__ == "__main__":
    main()
