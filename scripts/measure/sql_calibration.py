"""Fit `CALIBRATION` in sources/databases/voting.py, and test it on databases that the fit did not see.

    python -m scripts.measure.sql_calibration VOTES... [--run RUN --questions FILE [--rows N]]

With `--run`, its first agent answers the questions, and the votes are added to the first of the JSON Lines files
VOTES. An interrupted call resumes. Fit on other databases than those whose scores you report.
"""

import argparse
import json
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import numpy as np
from scipy.optimize import minimize

from symphony_fl.build.components import build_row_skill
from symphony_fl.build.learners import task_form
from symphony_fl.learning.rl.sampling import generate_answers
from symphony_fl.learning.skills.base import MIN_SUPPORT, Scorer
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.sources.databases.mismatches import sum_penalties
from symphony_fl.sources.databases.voting import CALIBRATION, Calibration, QueryVote, count_votes

BATCH = 8
RIDGE = 0.05  # keeps the weights finite if few answers are wrong

Record = dict[str, Any]


@dataclass(frozen=True)
class RecordedVote(QueryVote):
    """A vote that keeps the inputs of its confidence. They are all 0 if no candidate runs."""

    inputs: list[float] = field(default_factory=lambda: [0.0, 0.0, 0.0])

    def judge(
        self, completions: Sequence[str], logprobs: Sequence[float], score: Scorer | None
    ) -> tuple[int, str, float]:
        if not (candidates := self.list_candidates(completions, score)):
            return 0, "", 0.0
        tally = count_votes(candidates, logprobs)
        self.inputs[:] = tally.share, tally.logprob, sum_penalties(tally.winner.signs)
        return tally.winner.origin, tally.winner.sql, CALIBRATION.estimate(*self.inputs)


def record_votes(folder: Path, questions: Path, rows: int | None, file: Path) -> None:
    """Append a record for each of the first `rows` questions that the file lacks."""
    run = FinishedRun(folder)
    policy = run.policy(run.agents[0])
    base = policy.base
    skill: Any = replace(build_row_skill(run.recipe, run.recipe.tasks.rows[0]), test=str(questions))
    done = {record["prompt"] for record in read_votes(file)} if file.exists() else set()
    tasks = [task for task in skill.test_tasks()[:rows] if task.prompt not in done]
    tasks.sort(key=lambda task: task.prompt)  # a batch reads a shared schema once
    for start in range(0, len(tasks), BATCH):
        batch = tasks[start : start + BATCH]
        votes = [RecordedVote(**vars(skill.build_vote(task))) for task in batch]
        prompts = [task_form(run.recipe).prompt(base, task) for task in batch]
        answers = generate_answers(
            policy.forward(train=False),
            base.tokenizer,
            [replace(prompt, vote=vote) for prompt, vote in zip(prompts, votes, strict=True)],
            max_new_tokens=run.recipe.learner.max_new_tokens,
            temperature=0,
            end_ids=base.end_ids,
        ).texts
        _, scores = skill.score(batch, answers)
        with file.open("a", encoding="utf-8") as stream:
            for vote, sql, score in zip(votes, answers, scores, strict=True):
                record = {"database": str(vote.schema.source), "prompt": vote.prompt, "sql": sql}
                print(json.dumps(record | {"inputs": vote.inputs, "right": score}), file=stream)
        print(f"{start + len(batch)} of {len(tasks)} questions are answered", flush=True)


def read_votes(file: Path) -> list[Record]:
    """Return the records of a file."""
    return list(map(json.loads, file.read_text(encoding="utf-8").splitlines()))


def fit_calibration(records: Sequence[Record]) -> Calibration:
    """Return the non-negative weights and the bias with the least log loss."""
    is_right = np.array([bool(record["right"]) for record in records])

    def compute_loss(weights: np.ndarray) -> float:
        confidences = np.array([Calibration(*weights).estimate(*record["inputs"]) for record in records])
        likelihoods = np.where(is_right, confidences, 1 - confidences)
        return float(RIDGE * weights @ weights - np.log(likelihoods + 1e-6).sum())

    weights = minimize(compute_loss, np.zeros(3), bounds=[(None, None), (0, None), (0, None)]).x
    return Calibration(*weights.round(2).tolist())


def estimate_held_out(records: Sequence[Record]) -> list[float]:
    """Return each record's confidence by a fit on the other databases."""
    databases = {record["database"] for record in records}
    fits = {name: fit_calibration([one for one in records if one["database"] != name]) for name in databases}
    return [fits[record["database"]].estimate(*record["inputs"]) for record in records]


def describe(confidences: Sequence[float], records: Sequence[Record]) -> str:
    """Return the share right among the sure answers, the mean confidence and the Brier score."""
    right = np.array([record["right"] for record in records])
    sure = right[np.array(confidences) >= MIN_SUPPORT]
    return (
        f"{sure.sum():.0f} of {len(sure)} sure answers are right; mean confidence {np.mean(confidences):.3f}, "
        f"accuracy {right.mean():.3f} of {len(right)}; Brier score {np.mean((right - confidences) ** 2):.3f}"
    )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("votes", nargs="+", type=Path, metavar="VOTES")
    parser.add_argument("--run", type=Path)
    parser.add_argument("--questions", type=Path)
    parser.add_argument("--rows", type=int)
    options = parser.parse_args()
    if bool(options.run) != bool(options.questions) or (options.rows and not options.run):
        parser.error("answering needs both --run and --questions")
    if options.run:
        record_votes(options.run, options.questions.resolve(), options.rows, options.votes[0])
    records = [record for file in options.votes for record in read_votes(file)]
    print(f"{CALIBRATION}: {describe([CALIBRATION.estimate(*one['inputs']) for one in records], records)}")
    if len({record["database"] for record in records}) < 2:
        parser.error("a fit needs questions about at least two databases")
    print(f"each database held out: {describe(estimate_held_out(records), records)}")
    print(f"fitted on all: {fit_calibration(records)}")


if __name__ == "__main__":
    main()
