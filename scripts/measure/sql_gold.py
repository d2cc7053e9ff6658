"""Count the right queries whose result our own steps change, when each is the model's only candidate.

    python -m scripts.measure.sql_gold QUESTIONS... [--run RUN]

QUESTIONS has JSON lines with `question`, `sql` and `database`. Repairs need the model of a RUN to judge them. A query
that differs only in the case or padding of a text is listed separately: it asked for a spelling that no cell has.
So is one that compares a column with placeholders as text.
The exit code is 1 if more than `MAX_CHANGED` others change.
"""

import argparse
import json
import sys
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path

from sqlglot import exp

from symphony_fl.learning.executors.sql import parse
from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.learning.skills.base import MIN_SUPPORT, Scorer, Task
from symphony_fl.sources.databases.answers import run_query
from symphony_fl.sources.databases.linking import describe_tables
from symphony_fl.sources.databases.reading import Reading
from symphony_fl.sources.databases.schema import Schema, load_schema
from symphony_fl.sources.databases.scoring import run_expected
from symphony_fl.sources.databases.skill import TEMPLATE
from symphony_fl.sources.databases.syntax import convert_quoted_texts
from symphony_fl.sources.databases.voting import QueryVote

MAX_CHANGED = 2
LOGPROB = -0.1  # of each right query


def fold_texts(schema: Schema, sql: str) -> str:
    """Return a query in a standard format, without the case and the padding of its texts."""
    tree = convert_quoted_texts(schema, parse(sql))
    for literal in tree.find_all(exp.Literal):
        literal.set("this", literal.name.strip().casefold())
    return str(tree.sql("sqlite"))


def classify(schema: Schema, gold: str, answer: str) -> str:
    """Return `same`, `respelled`, `converted` or `changed`."""
    try:
        if run_query(schema, answer).rows == run_expected(schema, gold):
            return "same"
    except SqlError:
        return "changed"
    if "NULLIF(" in answer and "NULLIF(" not in gold.upper():
        return "converted"
    return "respelled" if fold_texts(schema, gold) == fold_texts(schema, answer) else "changed"


def check_file(file: Path, build_scorer: Callable[[str], Scorer] | None = None) -> Counter[str]:
    """Print each query with another result, and count the outcomes."""
    counts: Counter[str] = Counter()
    for row in map(json.loads, file.read_text(encoding="utf-8").splitlines()):
        schema = load_schema(file.parent / row["database"], Reading("full", composes=True))
        question = row["question"]
        prompt = TEMPLATE.format(tables=describe_tables(schema, question), question=question)
        score = build_scorer(prompt) if build_scorer else None
        _, answer, confidence = QueryVote(1, schema, question, prompt).judge([row["sql"]], [LOGPROB], score)
        outcome = classify(schema, row["sql"], answer)
        counts[outcome] += 1
        counts["not sure"] += confidence < MIN_SUPPORT
        if outcome != "same":
            print(f"{outcome}: {question}", row["sql"], answer, sep="\n    ")
    print(f"{file}: {dict(counts)}")
    return counts


def load_judge(folder: Path) -> Callable[[str], Scorer]:
    """Return a function from a prompt to the scorer of a run's first agent."""
    from symphony_fl.build.learners import task_form
    from symphony_fl.learning.rl.beam_search import score_answers
    from symphony_fl.serving.finished_run import FinishedRun

    run = FinishedRun(folder)
    policy = run.policy(run.agents[0])
    base = policy.base
    ends = (base.tokenizer.eos_token_id, *base.end_ids)

    def build_scorer(text: str) -> Scorer:
        prompt = task_form(run.recipe).prompt(base, Task(run.recipe.tasks.rows[0].name, text, ""))
        return partial(score_answers, policy.forward(train=False), base.tokenizer, prompt, ends)

    return build_scorer


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("files", nargs="+", type=Path, metavar="QUESTIONS")
    parser.add_argument("--run", type=Path)
    options = parser.parse_args()
    judge = load_judge(options.run) if options.run else None
    changed = sum(check_file(file, judge)["changed"] for file in options.files)
    sys.exit(int(changed > MAX_CHANGED))


if __name__ == "__main__":
    main()
