"""Methods that a user could choose instead. Each takes the arguments of `sf.train`, and returns a record's results."""

from __future__ import annotations

import json
from collections.abc import Iterable
from itertools import groupby
from typing import Any

import pandas as pd
from sklearn.feature_extraction.text import CountVectorizer, TfidfVectorizer
from sklearn.pipeline import Pipeline, make_pipeline
from sklearn.svm import LinearSVC

from clients.agents.greedy_answers import answer_tasks
from scripts.scorecard.records import Record
from symphony_fl.build.components import held_out_tasks
from symphony_fl.build.learners import recipe_policy
from symphony_fl.config.resources import Resources
from symphony_fl.learning.memory.episodes import SOLVED
from symphony_fl.storage.folders import write_json
from symphony_fl.training.plan import TrainRequest, plan_training

UNTRAINED_ROWS = 100  # a search with 1.7B parameters takes most of a CPU minute per row
REPORT_EVERY = 20  # rows


def classify_linearly(arguments: dict[str, Any]) -> Record:
    """Fit TF-IDF and a linear SVM to all training rows."""
    train, test = (pd.read_csv(arguments[key]).to_numpy().T for key in ("data", "test"))
    return _record_outcomes(_fit_classifier(*train).predict(test[0]) == test[1])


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


def answer_untrained(model: str, arguments: dict[str, Any]) -> Record:
    """Answer the first test rows with a base model, and with the prompt and decoding of a run.

    Until the last row, the scores are stored beside the test file, and an interrupted call resumes from them.
    """
    data = arguments["data"] if isinstance(arguments["data"], list) else [arguments["data"]]
    rows = {
        "test": str(arguments["test"]),
        "env": arguments.get("env", ""),
        "rewards": arguments.get("reward"),
    }
    recipe = plan_training(TrainRequest(list(map(str, data)), model, rows=rows), lambda line: None)
    policy = recipe_policy(recipe, resources=Resources(at_once=1))  # no other agent shares the machine
    tasks = held_out_tasks(recipe)[:UNTRAINED_ROWS]
    policy.set(policy.initial(0))
    progress = arguments["test"].with_suffix(".scores.json")
    scores: list[float] = json.loads(progress.read_bytes()) if progress.exists() else []
    for start in range(len(scores), len(tasks), REPORT_EVERY):
        part = tasks[start : start + REPORT_EVERY]
        answers = answer_tasks(policy, recipe, part, recipe.learner.max_new_tokens)
        scores += answers.scores
        write_json(progress, scores)
        for task, answer in answers.list_rows():
            print(f"{answer.score:.2f} {task.prompt[-100:]!r}: {answer.text!r}")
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
