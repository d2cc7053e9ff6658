"""Two cheap classifiers that a language model should beat: the commonest label, and a linear one on TF-IDF."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from statistics import fmean

import numpy as np

from symphony_fl.learning.skills import Task
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skills.text import without_thoughts

MAX_ROWS = 20_000
MAX_CHARACTERS = 2000  # of an input
MAX_FEATURES = 50_000
# Words, and single characters of scripts without spaces.
_TOKENS = r"[\u0e00-\u0eff\u3040-\u30ff\u3400-\u9fff]|\w+|[^\w\s]"


def score_baselines(skill: PromptAnswer, tasks: Sequence[Task]) -> dict[str, float]:
    """Fit both classifiers to the training rows on this machine, and return their accuracies on `tasks`."""
    training = _sample_training(skill)
    labels = [without_thoughts(task.answer).strip() for task in training]
    counts = Counter(labels)
    commonest = [counts.most_common(1)[0][0]] * len(tasks)
    linear = commonest
    if len(counts) > 1:
        linear = _classify(_list_inputs(skill, training), labels, _list_inputs(skill, tasks))
    return {
        "commonest": fmean(map(skill.verify, tasks, commonest, strict=True)),
        "linear": fmean(map(skill.verify, tasks, linear, strict=True)),
    }


def _sample_training(skill: PromptAnswer) -> list[Task]:
    """Return about `MAX_ROWS` training rows of all local agents, or all if there are fewer."""
    parts = skill.list_parts()
    share = min(1.0, MAX_ROWS / sum(len(part.own_rows) for part in parts))
    rng = np.random.default_rng(0)
    tasks: list[Task] = []
    for part in parts:
        count = math.ceil(share * len(part.own_rows))
        tasks += map(part.get_task, rng.permutation(part.own_rows)[:count].tolist())
    return tasks


def _list_inputs(skill: PromptAnswer, tasks: Sequence[Task]) -> list[str]:
    """Return each task's last message, without the template's fixed text."""
    return [
        skill.extract_input(skill.chat(task)[-1]["content"]).strip()[:MAX_CHARACTERS] or "_" for task in tasks
    ]


def _classify(texts: list[str], labels: list[str], inputs: list[str]) -> list[str]:
    """Return the labels that a linear SVM on words and word pairs gives to `inputs`."""
    from sklearn.feature_extraction.text import TfidfVectorizer  # slow to load
    from sklearn.linear_model import SGDClassifier

    words = TfidfVectorizer(
        token_pattern=_TOKENS, ngram_range=(1, 2), sublinear_tf=True, max_features=MAX_FEATURES
    )
    model = SGDClassifier(max_iter=20, tol=None, random_state=0).fit(words.fit_transform(texts), labels)
    return list(map(str, model.predict(words.transform(inputs))))
