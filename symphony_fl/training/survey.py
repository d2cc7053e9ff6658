"""The only part of planning that reads protected rows. It returns noisy counts, which `privacy.plan_epsilon` pays for.

The names of the prompt and answer columns count as public. All rows must agree on them, so no unit can change them.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from symphony_fl.data.columns import Columns
from symphony_fl.data.examples import Example, Examples
from symphony_fl.data.names import list_names
from symphony_fl.data.turns import THINK_END
from symphony_fl.learning.privacy.accounting import Cost
from symphony_fl.learning.privacy.counts import release_count, release_frequent
from symphony_fl.learning.skills import SkillError
from symphony_fl.learning.skills.answers import infer_metric
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer

if TYPE_CHECKING:
    from symphony_fl.learning.model.tokenizer import Tokenizer

SHARES = {
    "answer": 0.5,
    "units": 0.1,
    "style": 0.1,
    "system": 0.1,
    "prompt tokens": 0.1,
    "answer tokens": 0.1,
}
"""The division of the plan's cost among its counts."""
LABEL_COVERAGE = 0.6  # share of the units that must have a frequent answer, for the answers to be labels
MIN_TOKENS = 8


class Style(NamedTuple):
    """The kind of a row's answer. The metric of a row without one is `reward`."""

    metric: str = "match"
    has_options: bool = False
    has_tools: bool = False
    has_reasoning: bool = False


class Header(NamedTuple):
    """The columns of the prompt and the answer, and whether the prompt's holds messages."""

    inputs: tuple[str, ...]
    answer: str
    conversational: bool


@dataclass(frozen=True)
class Survey:
    """The facts about protected rows that may be published. A token count is 0 if too few units share one."""

    header: Header
    units: int
    labels: list[str]
    style: Style
    system: str
    prompt_tokens: int
    answer_tokens: int
    longest_answer: int


def count_units(skill: PromptAnswer, cost: Cost) -> int:
    """Return the noisy number of all agents' units. Raises SkillError."""
    return _release_total(len(_select_examples(skill)), cost.epsilon)


def survey_rows(skill: PromptAnswer, tokenizer: Tokenizer, cost: Cost) -> Survey:
    """Describe the rows by noisy histograms, to each of which a unit adds one. Raises SkillError."""
    selected = _select_examples(skill)
    examples = [source[index] for source, index in selected]
    columns = [source.select_reader(index).columns for source, index in selected]
    answers = [example.answers[0] for example in examples if example.answers]

    def release[Key](name: str, keys: Iterable[Key]) -> Counter[Key]:
        return release_frequent(keys, Cost(SHARES[name] * cost.epsilon, SHARES[name] * cost.delta))

    def measure(text: str) -> int:
        """Return a text's tokens, rounded up to a power of two."""
        (ids,) = tokenizer([text], add_special_tokens=False)["input_ids"]
        return 1 << (max(len(ids), MIN_TOKENS) - 1).bit_length()

    units = _release_total(len(selected), SHARES["units"] * cost.epsilon)
    labels = release("answer", answers)
    styles = release("style", map(_describe_style, examples, columns, strict=True))
    systems = release("system", map(_get_system, examples))
    prompt_lengths = release("prompt tokens", (measure(skill.extract_input(one.prompt)) for one in examples))
    answer_lengths = release("answer tokens", map(measure, answers))
    are_labels = len(labels) > 1 and labels.total() >= LABEL_COVERAGE * units
    return Survey(
        header=_read_header(skill),
        units=units,
        labels=[label for label, _ in labels.most_common()] if are_labels else [],
        style=max(styles, key=styles.__getitem__, default=Style()),
        system=next(iter(systems)) if len(systems) == 1 and systems.total() > units / 2 else "",
        prompt_tokens=_average_lengths(prompt_lengths),
        answer_tokens=_average_lengths(answer_lengths),
        longest_answer=max(answer_lengths, default=0),
    )


def _release_total(count: int, epsilon: float) -> int:
    """Return a noisy count of at least the noise's scale."""
    return max(release_count(count, epsilon), math.ceil(1 / epsilon))


def _select_examples(skill: PromptAnswer) -> list[tuple[Examples, int]]:
    """Return one example of each unit, chosen by its hash. A named unit in several files counts once."""
    selected: dict[str | int, tuple[Examples, int]] = {}
    for part in skill.list_parts():
        examples = part.load_rows().examples
        for unit in part.list_units():
            _, index = min((examples.hashes[index], index) for index in unit.indices)
            selected.setdefault(unit.name if skill.privacy_unit else len(selected), (examples, index))
    return list(selected.values())


def _read_header(skill: PromptAnswer) -> Header:
    """Return the columns that all rows use. Raises SkillError if they differ."""
    places: dict[Header, str] = {}
    for part in skill.list_parts()[: len(skill.files) or 1]:
        examples = part.load_rows().examples
        headers = set()
        for index in range(len(examples)):
            columns = examples.select_reader(index).columns
            header = Header(columns.list_used()["prompt"], columns.answer, columns.conversational)
            if header not in headers:
                headers.add(header)
                places[header] = f"{part.path}, {examples.locate(index)}"
        if len(headers) > 1:
            first, second, *_ = (
                f"{place} uses {list_names(filter(None, (*one.inputs, one.answer)))}"
                for one, place in places.items()
                if one in headers
            )
            raise SkillError(
                f"{first}, but {second}. A private plan cannot choose by the rows; give --test, or name the columns "
                "with --prompt or --template, and --answer"
            )
    return next(iter(places))


def _describe_style(example: Example, columns: Columns) -> Style:
    """Return the style of one row."""
    if not example.answers:
        return Style("reward")
    return Style(
        metric="set" if columns.has_label_lists else infer_metric([example.answers]),
        has_options=bool(columns.notation),
        has_tools=bool(columns.layout and columns.layout.tools),
        has_reasoning=THINK_END in example.answers[0],
    )


def _get_system(example: Example) -> str:
    """Return a row's system message, if it has one."""
    if example.messages and example.messages[0]["role"] == "system":
        return str(example.messages[0]["content"])
    return ""


def _average_lengths(counts: Counter[int]) -> int:
    """Return the mean of lengths that were rounded up to powers of two; 0 without any."""
    middles = sum(0.75 * bound * count for bound, count in counts.items())
    return round(middles / max(1, counts.total()))
