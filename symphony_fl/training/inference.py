"""Settings of `tasks.rows` that are inferred from the data and the tokenizer."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from symphony_fl.build.preflight import sample_indices
from symphony_fl.config.paths import parse_reward_model
from symphony_fl.config.rows import MAX_LABELS, RowsOptions
from symphony_fl.data.examples import Example, Examples, load_examples
from symphony_fl.data.templates import escape
from symphony_fl.learning.model.tokenizer import Tokenizer
from symphony_fl.learning.skills.answers import infer_metric
from symphony_fl.learning.skills.datasets.reading import TEMPLATE

ROWS_PER_LABEL = 4  # on average, at least
MAX_LABEL_LENGTH = 64
MAX_LISTED_LABELS = 20  # a longer list costs more compute than the inputs
SPAN_TOKENS = 24
OPEN_ENDED_TOKENS = 128  # where no answer shows the length of a completion
REASONING_TOKENS = 256  # with a reward function


@dataclass(frozen=True)
class DataProfile:
    """A summary of the training data.

    Attributes
    ----------
    first : the rows of the first file.
    sample : evenly spaced rows of all files.
    labels : the distinct answers if they look like class labels, else empty.
    """

    first: Examples
    sample: list[Example]
    labels: list[str]

    @property
    def system(self) -> str:
        """The system message that all rows begin with, or an empty text."""
        firsts = [example.messages[0] if example.messages else {} for example in self.sample]
        texts = {first["content"] if first.get("role") == "system" else "" for first in firsts}
        return str(texts.pop()) if len(texts) == 1 else ""


def profile_data(rows: RowsOptions, progress: Callable[[str], None]) -> DataProfile:
    """Read the training data. Raises DataError."""
    sources = [
        load_examples(
            source,
            split=rows.split,
            config=rows.config,
            prompt=rows.prompt,
            answer=rows.answer,
            template=rows.template,
            require_answer=not rows.rewards,
            progress=progress,
        )
        for source in rows.files or [rows.source]
    ]
    sample = [source[index] for source in sources for index in sample_indices(len(source))]
    if any(len(example.answers) != 1 for example in sample):
        return DataProfile(sources[0], sample, [])
    answers = [answer.strip() for source in sources for answer in source.first_answers()]
    return DataProfile(sources[0], sample, _find_labels(answers))


def _find_labels(answers: Sequence[str]) -> list[str]:
    labels = sorted({answer.casefold(): answer for answer in reversed(answers)}.values())
    if not 2 <= len(labels) <= min(MAX_LABELS, len(answers) / ROWS_PER_LABEL):
        return []
    if any(len(label) > MAX_LABEL_LENGTH or not label.isprintable() for label in labels):
        return []
    return labels


def infer_row_options(
    profile: DataProfile, given: dict[str, Any], tokenizer: Tokenizer, *, chat: bool
) -> dict[str, Any]:
    """Return the options of `tasks.rows` for this data. `given` holds the user's choices, which take precedence."""
    first, answered = profile.first, [example for example in profile.sample if example.answers]
    answers = [example.answers[0].strip() for example in answered]
    metric = given.get("metric") or (
        infer_metric([one.answers for one in answered]) if answered else "reward"
    )
    options: dict[str, Any] = {"metric": metric, "max_new_tokens": OPEN_ENDED_TOKENS}
    are_class_ids = metric == "numeric" and len(profile.labels) <= MAX_LISTED_LABELS
    labels = given.get("labels", profile.labels if metric in ("exact", "match") or are_class_ids else [])
    if labels and given.get("levels") != "none":
        options["labels"] = labels
    if rewards := given.get(
        "rewards"
    ):  # the answers are references, and do not show the length of a completion
        only_models = all(parse_reward_model(entry) for entry in rewards)
        options["max_new_tokens"] = OPEN_ENDED_TOKENS if only_models else REASONING_TOKENS
        options["multiline"] = True
    elif answers and metric not in ("python", "reward"):
        texts = [answer if chat else f" {answer}" for answer in labels or answers]
        lengths = list(map(len, tokenizer(texts, add_special_tokens=False)["input_ids"]))
        # A few outliers must not set the cost of every sample.
        longest = max(lengths) if labels else min(max(lengths), int(1.5 * np.percentile(lengths, 99)))
        options["max_new_tokens"] = longest + 1
        options["multiline"] = any("\n" in answer for answer in answers)
    if not first.conversational:
        template = given.get("template") or _build_template(first, labels, chat, "rewards" in given)
        options |= {"answer": first.answer_column, "template": template}
        return options | given | {"prompt": "" if template else first.prompt_column}
    return options | given


def infer_document_options(given: dict[str, Any], *, chat: bool) -> dict[str, Any]:
    """Return the options of `tasks.rows` for documents. None depends on their text, since devices receive them."""
    template = TEMPLATE if chat else f"{TEMPLATE}\nAnswer:"
    return {"metric": "f1", "max_new_tokens": SPAN_TOKENS, "template": template} | given


def _build_template(examples: Examples, labels: Sequence[str], chat: bool, has_rewards: bool) -> str:
    """Return a template that asks for the answer. Reward functions get the prompts as they are."""
    if has_rewards or examples.template:
        return ""
    field = f"{{{examples.prompt_column}}}"
    if not labels:
        return "" if chat else f"{field}\nAnswer:"
    choices = f" as one of: {escape(', '.join(labels))}" if len(labels) <= MAX_LISTED_LABELS else ""
    return f"Classify the text{choices}.\nText: {field}" + ("" if chat else "\nLabel:")
