"""Made-up rows in a skill's prompt, for the preparations that may read none of its real ones."""

from __future__ import annotations

import json
import random
import re
from collections.abc import Sequence
from dataclasses import replace
from itertools import cycle

from symphony_fl.learning.skills import Task
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer


def invent_labelled(skill: PromptAnswer, texts: Sequence[str], steps: int, size: int) -> list[list[Task]]:
    """Return batches of unrelated `texts` that each hide the words of their label.

    They teach a model to answer with a label, and to go by its meaning.
    """
    rng = random.Random(0)
    labels = cycle(skill.labels)

    def invent(label: str) -> Task:
        words = rng.choice(texts).rstrip("?").split()
        for word in re.sub(r"(?<=[a-z])(?=[A-Z])|[_/.-]", " ", label).lower().split():
            words.insert(rng.randint(0, len(words)), word)
        return replace(skill.request(" ".join(words)), answer=label)

    return [[invent(next(labels)) for _ in range(size)] for _ in range(steps)]


def invent_objects(skill: PromptAnswer, texts: Sequence[str]) -> list[Task]:
    """Return a task for each text, whose answer is a JSON object with random keys and some of the text's words."""
    rng = random.Random(0)
    vocabulary = [word for text in texts for word in re.findall(r"\w+", text.lower())]

    def invent(text: str) -> Task:
        words = re.findall(r"\w+", text)
        starts = rng.choices(range(len(words)), k=rng.randrange(3))
        spans = {rng.choice(vocabulary): " ".join(words[start : start + 2]) for start in starts}
        kind, details, prefix = rng.sample(vocabulary, 3)
        answer = json.dumps({kind: f"{prefix}_{rng.choice(words).lower()}", details: spans})
        return replace(skill.request(text), answer=answer)

    return list(map(invent, texts))
