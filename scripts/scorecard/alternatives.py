"""Methods that a user could choose instead. Each takes the arguments of `sf.train`, and returns a record's results."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from contextlib import closing
from dataclasses import replace
from itertools import groupby
from pathlib import Path
from runpy import run_path
from typing import Any

import pandas as pd
from sklearn.feature_extraction.text import CountVectorizer, TfidfVectorizer
from sklearn.pipeline import Pipeline, make_pipeline
from sklearn.svm import LinearSVC

from clients.agents.greedy_answers import answer_tasks
from scripts.measure import ROOT
from scripts.scorecard.records import Record
from symphony_fl.build.components import held_out_tasks
from symphony_fl.build.learners import recipe_policy
from symphony_fl.config.options import Recipe
from symphony_fl.config.resources import Resources
from symphony_fl.learning.executors.sql import Database
from symphony_fl.learning.memory.episodes import SOLVED
from symphony_fl.learning.rl.rewards import score_completions
from symphony_fl.learning.skills import Task
from symphony_fl.sources.databases.names import quote_name
from symphony_fl.storage.folders import write_json
from symphony_fl.training.arguments import TrainRequest
from symphony_fl.training.plan import plan_training

PLAIN_SQL = ("tasks.rows.grammar=templates", "tasks.rows.candidates=0", "tasks.rows.max_new_tokens=256")
WHOLE_TABLES = 50  # of a larger database, only the tables of our own prompt are shown
REPORT_EVERY = 20  # rows
ENCODER = "sentence-transformers/all-MiniLM-L6-v2"
FEATURES = 2048


def classify_linearly(arguments: dict[str, Any]) -> Record:
    """Fit the ridge head of `examples/flower-classifier` to all training rows."""
    example = run_path(str(ROOT / "examples/flower-classifier/gossip_classifier/task.py"))
    texts, labels = pd.read_csv(arguments["data"]).to_numpy().T
    questions, expected = pd.read_csv(arguments["test"]).to_numpy().T
    features = example["compute_features"](texts, ENCODER, FEATURES)
    statistics = example["compute_statistics"](features, labels, sorted(set(labels)))
    return _record_outcomes(example["predict"](statistics, questions, ENCODER) == expected)


def tag_linearly(arguments: dict[str, Any]) -> Record:
    """Fit one linear SVM to the intents, and one to the slot of each word."""
    train, test = (pd.read_json(arguments[key], lines=True) for key in ("data", "test"))
    taught, expected = (list(map(json.loads, rows.answer)) for rows in (train, test))
    features, tags = [], []
    for text, answer in zip(train.prompt, taught, strict=True):
        names = {word.strip(","): name for name, value in answer["slots"].items() for word in value.split()}
        features += _describe_words(text, answer["intent"])
        tags += [names.get(word, "") for word in text.split()]
    tagger = make_pipeline(CountVectorizer(analyzer=list), LinearSVC(random_state=0))
    tagger.fit(features, tags)
    intents = _fit_classifier(train.prompt, [answer["intent"] for answer in taught]).predict(test.prompt)
    outcomes = []
    for text, intent, answer in zip(test.prompt, intents, expected, strict=True):
        slots: dict[str, str] = {}
        tagged = zip(tagger.predict(_describe_words(text, intent)), text.split(), strict=True)
        for name, pairs in groupby(tagged, key=lambda pair: pair[0]):
            value = " ".join(word for _, word in pairs)
            slots[name] = f"{slots[name]}, {value}" if name in slots else value
        slots.pop("", None)
        outcomes.append({"intent": intent, "slots": slots} == answer)
    return _record_outcomes(outcomes)


def answer_untrained(model: str, arguments: dict[str, Any], overrides: Sequence[str] = ()) -> Record:
    """Answer the test rows with a base model, and with the prompt and decoding of a run."""
    recipe = _plan_job(model, arguments, overrides)
    return _answer_rows(recipe, held_out_tasks(recipe), arguments["test"])


def write_plain_sql(model: str, arguments: dict[str, Any], *, is_lower_case: bool = False) -> Record:
    """Answer all test rows with a base model that sees the CREATE statements: greedily, without joins or a vote.

    If the cells are in lower case, so are the questions and the scored queries, since the model cannot know that.
    """
    recipe = _plan_job(model, arguments, PLAIN_SQL)
    tasks = [_show_statements(task, is_lower_case) for task in held_out_tasks(recipe)]
    return _answer_rows(recipe, tasks, arguments["test"], is_lower_case=is_lower_case)


def _show_statements(task: Task, is_lower_case: bool) -> Task:
    assert task.example is not None
    row = task.example.columns
    with closing(Database.from_file(Path(row["database"])).connect()) as connection:
        tables = connection.execute("SELECT name, sql FROM sqlite_master WHERE type = 'table'").fetchall()
    if len(tables) > WHOLE_TABLES:
        tables = [(name, sql) for name, sql in tables if f" {quote_name(name)}(" in task.prompt]
    statements = "\n".join(" ".join(sql.split()) for _, sql in tables)
    instruction = "Write one SQLite query that answers the question. Reply with the query only."
    question = row["question"]
    if is_lower_case:
        instruction += " Write all values in lower case."
        question = question.lower()
    return replace(task, prompt=f"{statements}\n\n{instruction}\nQuestion: {question}")


def _plan_job(model: str, arguments: dict[str, Any], overrides: Sequence[str] = ()) -> Recipe:
    data = arguments["data"] if isinstance(arguments["data"], list) else [arguments["data"]]
    rows = {
        "test": str(arguments["test"]),
        "env": arguments.get("env", ""),
        "rewards": arguments.get("reward"),
    }
    request = TrainRequest(list(map(str, data)), model, rows=rows, overrides=list(overrides))
    return plan_training(request, lambda line: None)


def _answer_rows(recipe: Recipe, tasks: Sequence[Task], test: Path, *, is_lower_case: bool = False) -> Record:
    """Answer without training. An interrupted call resumes from scores that are stored next to the test file."""
    policy = recipe_policy(recipe, resources=Resources(at_once=1))  # no other agent shares the machine
    policy.set(policy.initial(0))
    progress = test.with_suffix(".scores.json")
    scores: list[float] = json.loads(progress.read_bytes()) if progress.exists() else []
    for start in range(len(scores), len(tasks), REPORT_EVERY):
        part = tasks[start : start + REPORT_EVERY]
        answers = answer_tasks(policy, recipe, part, recipe.learner.max_new_tokens)
        if is_lower_case:
            texts = {index: answer.text for index, answer in answers.by_index.items()}
            queries = [texts.get(index, "").lower() for index in range(len(part))]
            scores += score_completions(part, queries)[1].tolist()
        else:
            scores += answers.scores
        write_json(progress, scores)
        for index, answer in sorted(answers.by_index.items()):
            print(f"{scores[start + index]:.2f} {part[index].prompt[-100:]!r}: {answer.text!r}")
        print(f"{len(scores)} of {len(tasks)} rows are answered", flush=True)
    progress.unlink()
    return _record_outcomes(score >= SOLVED for score in scores)


def _fit_classifier(texts: Iterable[str], labels: Iterable[str]) -> Pipeline:
    """Fit TF-IDF of words and word pairs, and a linear SVM."""
    return make_pipeline(TfidfVectorizer(ngram_range=(1, 2)), LinearSVC(random_state=0)).fit(texts, labels)


def _describe_words(text: str, intent: str) -> list[list[str]]:
    """Return the features of each word: the intent, its ending, and the words up to two places away."""
    padded = ["", "", *text.split(), "", ""]
    return [
        [intent, f"-{word[-3:]}", *(f"{offset}={padded[index + offset]}" for offset in range(5))]
        for index, word in enumerate(text.split())
    ]


def _record_outcomes(outcomes: Iterable[bool]) -> Record:
    """Return a digit per test row, as a run stores them."""
    return {"after": ["".join("01"[int(is_right)] for is_right in outcomes)]}
