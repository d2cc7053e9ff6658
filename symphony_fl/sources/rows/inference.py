"""Settings of `tasks.rows` that are inferred from the data and the tokenizer."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np

from symphony_fl.build.preflight import sample_indices
from symphony_fl.config.paths import parse_reward_model
from symphony_fl.config.rows import MAX_LISTED_LABELS, RowsOptions
from symphony_fl.data.conversations import has_chat_markup
from symphony_fl.data.errors import DataError
from symphony_fl.data.examples import NO_ANSWER, Example, Examples, load_examples
from symphony_fl.data.labels import split_labels
from symphony_fl.data.names import list_names
from symphony_fl.data.templates import escape
from symphony_fl.data.turns import THINK_END, THINK_START
from symphony_fl.data.values import get_cell, get_role, is_conversation
from symphony_fl.learning.model.tokenizer import Tokenizer
from symphony_fl.learning.prompts.markers import encode_completions
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.targets import format_target
from symphony_fl.learning.skills.answers import check_answer, infer_metric
from symphony_fl.learning.skills.text import without_thoughts
from symphony_fl.sources.rows.label_counts import LabelCounts, count_labels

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
    counts : the frequencies and spellings of `labels`.
    answered, unanswered : the usable rows of all files, and those that lack only an answer.
    """

    first: Examples
    sample: list[Example]
    labels: list[str]
    counts: LabelCounts = field(default_factory=LabelCounts)
    answered: int = 0
    unanswered: int = 0

    @property
    def has_reasoning(self) -> bool:
        """Whether any answer starts with reasoning to train on."""
        return any(THINK_END in answer for example in self.sample for answer in example.answers)

    @property
    def is_rendered(self) -> bool:
        """Whether most prompts carry a chat template already."""
        return sum(has_chat_markup(example.prompt) for example in self.sample) > len(self.sample) / 2

    @property
    def system(self) -> str:
        """The system message that all rows begin with, or an empty text."""
        firsts = [example.messages[0] if example.messages else {} for example in self.sample]
        texts = {first["content"] if first.get("role") == "system" else "" for first in firsts}
        return str(texts.pop()) if len(texts) == 1 else ""


def profile_data(rows: RowsOptions, progress: Callable[[str], None]) -> DataProfile:
    """Load all training files and summarize them: sampled rows, class labels and row counts. Raises DataError."""
    sources = [
        load_examples(
            source,
            split=rows.split,
            config=rows.config,
            prompt=rows.prompt,
            answer=rows.answer,
            template=rows.template,
            require_answer=not rows.rewards,
            use_layout=rows.layout == "auto",
            every_reply=not rows.rewards,
            multilabel=rows.metric == "set",
            label_map=rows.label_map,
            progress=progress,
        )
        for source in rows.files or [rows.source]
    ]
    for source in () if rows.prompt or rows.template else sources:
        for name in set(source.find_revealing_columns()) & set(source.columns.list_used()["prompt"]):
            raise DataError(
                f"the column {name!r} ends with the answer, so as the prompt it would teach the model to copy; "
                f"remove the answer from it, or name the prompt's column with --prompt, even if that is {name!r}"
            )
    sample = [source[index] for source in sources for index in sample_indices(len(source))]
    if any(len(example.answers) != 1 for example in sample):
        return DataProfile(sources[0], sample, [])
    counts = count_labels(answer for source in sources for answer in source.first_answers() if answer)
    unanswered = sum(reason.startswith(NO_ANSWER) for source in sources for _, reason in source.skipped)
    return DataProfile(sources[0], sample, sorted(counts.rows), counts, sum(map(len, sources)), unanswered)


def describe_data(profile: DataProfile, rows: RowsOptions) -> list[str]:
    """Return the plan's lines about the data: the columns in use, and labels with their counts and warnings."""
    columns = profile.first.columns
    used = "; ".join(f"{part}: {list_names(names)}" for part, names in columns.list_used().items())
    lines = [f"{'columns':<10} {used}"]
    if columns.layout and columns.layout.choices and columns.answer:
        notation = columns.layout.choices.notation
        lines.append(
            f"{'options':<10} listed by letter; the answer column holds {notation}"
            if notation
            else "warning: the answers name none of the listed options, and are used as written"
        )
    if columns.layout and columns.layout.tools and columns.answer and rows.metric != "tool_calls":
        lines.append(
            "warning: the prompts offer tools, but the answers are not scored as calls; write each call as "
            '{"name": ..., "arguments": {...}} and use the metric tool_calls'
        )
    if any(example.prefill for example in profile.sample):
        lines.append(f"{'prefill':<10} the model continues the prompt's last assistant message")
    elif columns.answer != columns.prompt and any(
        _ends_with_reply(one, columns.prompt) for one in profile.sample
    ):
        lines.append(
            f"warning: the last assistant message in {columns.prompt!r} is not used; the answer is {columns.answer!r}"
        )
    counts = _count_set_labels(profile) if rows.metric == "set" else profile.counts
    if rows.metric == "set" and counts.rows:
        lines += replace(counts, typos={}).describe()
    elif rows.labels and counts.rows:
        listed = {label: count for label, count in counts.rows.items() if label in rows.labels}
        lines += replace(counts, rows=listed or counts.rows).describe()
    return lines


def _ends_with_reply(example: Example, column: str) -> bool:
    """Return whether the example's `column` holds a conversation whose last message is the assistant's."""
    messages = get_cell(example.columns, column)
    return is_conversation(messages) and get_role(messages[-1]) == "assistant"


def _count_set_labels(profile: DataProfile) -> LabelCounts:
    """Count the single labels in the first file's answers."""
    answers = profile.first.first_answers()
    return count_labels(label for answer in answers for label in split_labels(without_thoughts(answer)))


def infer_row_options(
    profile: DataProfile, given: dict[str, Any], tokenizer: Tokenizer, *, chat: bool
) -> dict[str, Any]:
    """Return the options of `tasks.rows` for this data. `given` holds the user's choices, which take precedence.

    `chat` is whether prompts use the model's chat template.
    """
    first = profile.first
    answered = [example for example in profile.sample if example.answers]
    answers = [example.answers[0].strip() for example in answered]
    inferred = _choose_metric(first, answered)
    metric = given.get("metric") or inferred
    options: dict[str, Any] = {"metric": metric, "max_new_tokens": OPEN_ENDED_TOKENS}
    labels = given.get("labels", _choose_labels(profile, metric, is_given=metric != inferred))
    if labels and given.get("levels") != "none":
        options["labels"] = labels
    if rewards := given.get("rewards"):
        # The answers are references, and do not show the length of a completion.
        only_models = all(parse_reward_model(entry) for entry in rewards)
        options["max_new_tokens"] = OPEN_ENDED_TOKENS if only_models else REASONING_TOKENS
        options["multiline"] = True
    elif answers and metric not in ("python", "reward"):
        # The longest case: the target starts with a space, or opens and closes a reasoning block itself.
        prefills = "".join(example.prefill for example in answered)
        thinks = profile.has_reasoning or profile.is_rendered or THINK_START in prefills
        prompt = Prompt("", whole=chat and not prefills, thinks=thinks)
        texts = [format_target(tokenizer, prompt, answer) for answer in labels or answers]
        lengths = list(map(len, encode_completions(tokenizer, texts)))
        # A few outliers must not set the cost of every sample.
        longest = max(lengths) if labels else min(max(lengths), int(1.5 * np.percentile(lengths, 99)))
        options["max_new_tokens"] = longest + 1
        options["multiline"] = any("\n" in answer for answer in answers)
    if not first.conversational:
        template = given.get("template") or (
            "" if given.get("rewards") else _build_template(profile, metric, labels, chat)
        )
        options |= {"answer": first.answer_column, "template": template}
        return options | given | {"prompt": "" if template else first.prompt_column}
    return options | given


def _choose_metric(examples: Examples, answered: Sequence[Example]) -> str:
    """Return `reward` if no row has an answer, `set` for lists of labels, or else the metric the answers suggest."""
    if not answered:
        return "reward"
    return "set" if examples.multilabel else infer_metric([example.answers for example in answered])


def _choose_labels(profile: DataProfile, metric: str, *, is_given: bool) -> list[str]:
    """Return the labels of a classification task, or else none. `is_given`: the metric is not inferred."""
    if profile.is_rendered or (metric == "exact" and is_given and profile.counts.spellings):
        return []  # a template cannot list them, or the user asked to tell the spellings apart
    if metric == "numeric" and len(profile.labels) <= MAX_LISTED_LABELS:  # class ids
        return [label for label in profile.labels if check_answer(metric, label) is None]
    return profile.labels if metric in ("exact", "match") else []


def _build_template(profile: DataProfile, metric: str, labels: Sequence[str], chat: bool) -> str:
    """Return a template that asks for the answer, or an empty string if the prompts need none.

    Unless prompts use the model's `chat` template, it ends with a cue such as "Answer:".
    """
    examples = profile.first
    layout = profile.first.columns.layout
    if examples.template or profile.is_rendered:
        return ""
    text = f"{{{examples.prompt_column}}}"
    if layout and layout.choices and layout.choices.notation:
        return f"{text}\nAnswer with the letter of the right option." + ("" if chat else "\nAnswer:")
    if metric == "set":
        names = sorted(_count_set_labels(profile).rows)
        choices = f" from: {escape(', '.join(names))}" if 0 < len(names) <= MAX_LISTED_LABELS else ""
        return f"List the labels of the text{choices}.\nText: {text}" + ("" if chat else "\nLabels:")
    if not labels or (layout and (layout.system or layout.history or layout.tools)):  # these state the task
        return "" if chat else f"{text}\nAnswer:"
    choices = f" as one of: {escape(', '.join(labels))}" if len(labels) <= MAX_LISTED_LABELS else ""
    return f"Classify the text{choices}.\nText: {text}" + ("" if chat else "\nLabel:")
