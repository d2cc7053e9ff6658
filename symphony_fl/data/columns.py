"""Choice of the columns that hold a dataset's prompts and answers."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from symphony_fl.data.choices import NOTATIONS
from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.layouts import CHOICE_NAMES, Layout, Row, detect_layout, find_flags
from symphony_fl.data.names import (
    drop_identifiers,
    find_column,
    list_names,
    list_nested_names,
    normalize_name,
    select_names,
)
from symphony_fl.data.templates import Template, parse_template
from symphony_fl.data.turns import flatten_messages, list_replies, unpack_conversation
from symphony_fl.data.values import get_cell, is_conversation, to_answers

_CHAT_NAMES = ("messages", "conversations", "conversation")
PROMPT_NAMES = (
    *("prompt", "question", "instruction", "problem", "query", "input", "inputs"),
    *("text", "sentence", "utterance", *_CHAT_NAMES),
)
_REPLY_NAMES = (
    "answer",
    "answers",
    "completion",
    "output",
    "response",
    "target",
    "targets",
    "solution",
    "ground_truth",
)
ANSWER_NAMES = (*_REPLY_NAMES, "label", "labels", "label_text", "category", "intent", "class", "sentiment")
KNOWN_NAMES = frozenset((*PROMPT_NAMES, *ANSWER_NAMES, "chosen", "rejected"))

_MULTILABEL_NAMES = (
    "label",
    "labels",
    "category",
    "categories",
    "intent",
    "intents",
    "class",
    "classes",
    "tags",
    "topics",
    "genres",
)
_CHOICE_ANSWER_NAMES = ("answerkey", "answer_key", "answer_idx", "answer_index", "correct_answer")
_VERL_ANSWER = "reward_model.ground_truth"


@dataclass(frozen=True)
class Columns:
    """The columns that a row's prompt and answers come from.

    Attributes
    ----------
    parsed : `template` with the table's spellings
    conversational : the prompt column holds messages
    layout : further columns in use; None if only prompt and answer are read
    has_prefill : a last assistant message in the prompt is the start of the reply
    has_label_lists : the answer column holds lists of labels that apply together
    """

    prompt: str
    answer: str
    template: str
    parsed: Template | None
    conversational: bool
    layout: Layout | None = None
    has_prefill: bool = False
    has_label_lists: bool = False

    @property
    def notation(self) -> str:
        """The notation of multiple-choice answers; empty for other rows."""
        return self.layout.choices.notation if self.layout and self.layout.choices else ""

    def list_used(self) -> dict[str, tuple[str, ...]]:
        """Return the names of the columns in use, keyed by purpose: "prompt", "answer", "system" and so on."""
        used = {"prompt": tuple(dict.fromkeys(self.parsed.fields)) if self.parsed else (self.prompt,)}
        used |= {"answer": (self.answer,)} if self.answer else {}
        return used | (self.layout.list_columns() if self.layout else {})


def choose_columns(
    names: Sequence[str],
    sample: Sequence[Row],
    *,
    prompt: str,
    answer: str,
    template: str,
    require_answer: bool,
    use_layout: bool,
) -> Columns:
    """Choose the prompt and answer columns among `names`, inferring unset options from names and `sample` rows.

    The keyword arguments are those of `load_examples`. Raises `DataError` if a column is missing or ambiguous.
    """
    all_names = list(dict.fromkeys([*names, *list_nested_names(sample)]))
    prompt = prompt and find_column(all_names, prompt, "prompt")
    answer = answer and find_column(all_names, answer, "answer")
    unpack = unpack_conversation if use_layout else lambda value: value
    chats = [
        name
        for name in dict.fromkeys([*names, prompt])
        if any(is_conversation(unpack(get_cell(row, name))) for row in sample)
    ]
    if not template:
        prompt = prompt or _infer_prompt(names, answer, chats)
        inputs = select_names((name for name in names if name != answer), "input")
        if normalize_name(prompt) == "instruction" and inputs:
            template = f"{{{prompt}}}\n\n{{{inputs[0]}}}"
    parsed = None
    if template:
        parsed = _resolve_template(template, all_names, prompt, answer, chats)
        prompt = prompt or parsed.fields[0]
    others = [name for name in names if name not in (parsed.fields if parsed else (prompt,))]
    # As in TRL, a `prompt` column that ends with an assistant message asks for its continuation.
    may_prefill = use_layout and prompt in chats and normalize_name(prompt) == "prompt"
    if not answer:
        is_continued = may_prefill and (
            not require_answer or select_names(others, *_REPLY_NAMES) or _VERL_ANSWER in all_names
        )
        if (
            prompt in chats
            and not is_continued
            and not select_names(others, "answer")
            and _has_replies(sample, prompt)
        ):
            answer = prompt
        else:
            candidates = _list_answer_candidates(others)
            if use_layout:
                candidates = _refine_candidates(candidates, others, all_names, sample)
            if use_layout and require_answer and not candidates and not may_prefill:
                conversations = (unpack(get_cell(row, prompt)) for row in sample)
                if any(map(list_replies, conversations)):  # a user speaks last
                    candidates = [prompt]
            answer = _require_one(candidates, "answer", names) if candidates or require_answer else ""
    columns = Columns(prompt, answer, template, parsed, prompt in chats)
    if not use_layout:
        return columns
    layout = detect_layout(
        [name for name in others if name != answer],
        sample,
        has_replies=answer in chats or normalize_name(answer) in ("completion", "output", "response"),
        is_chat=columns.conversational,
    )
    has_lists = normalize_name(answer) in _MULTILABEL_NAMES and any(
        isinstance(value := get_cell(row, answer), list) and len(value) != 1 for row in sample
    )
    return replace(
        columns, layout=layout, has_prefill=may_prefill and answer != prompt, has_label_lists=has_lists
    )


def resolve_choices(columns: Columns, rows: Iterable[Row], notations: Sequence[str] = NOTATIONS) -> Columns:
    """Return `columns` with the multiple-choice answer notation (letter, text or index) inferred from all rows.

    Columns with one-letter names, such as `a` and `b`, count as options only if the answers are letters.
    """
    if columns.layout is None or (choices := columns.layout.choices) is None:
        return columns
    choices = choices.infer_notation(rows, columns.answer, notations)
    is_doubtful = all(len(name) == 1 for name in choices.columns) and choices.notation != "a letter"
    return replace(columns, layout=replace(columns.layout, choices=None if is_doubtful else choices))


def _resolve_template(
    template: str, names: Sequence[str], prompt: str, answer: str, chats: list[str]
) -> Template:
    """Parse a template and match its fields to the column `names`.

    Raises `DataError` if it omits the `prompt` column, or uses an unknown column, `answer` or one of `chats`.
    """
    parsed = parse_template(template)
    parsed = replace(parsed, fields=tuple(find_column(names, name, "template") for name in parsed.fields))
    if prompt and prompt not in parsed.fields:
        raise DataError(f"`template` does not use the prompt column; add {{{prompt}}} or remove `prompt`")
    if listed := [name for name in parsed.fields if name in chats]:
        raise DataError(f"column {listed[0]!r} holds chat messages, which take no `template`; remove it")
    if answer in parsed.fields:
        raise DataError(f"`template` contains the answer column {answer!r}; remove that field")
    return parsed


def _has_replies(sample: Sequence[Row], column: str) -> bool:
    """Return whether any sampled conversation in `column` ends with a non-empty assistant message."""
    for row in sample:
        value = unpack_conversation(get_cell(row, column))
        try:
            if is_conversation(value) and to_answers(flatten_messages(value)):
                return True
        except RowError:
            continue
    return False


def _infer_prompt(names: Sequence[str], answer: str, chats: list[str]) -> str:
    """Return the prompt column: one with a usual name, else a chat column, else the only non-identifier left.

    `chats` names the columns that hold messages. Raises `DataError` unless there is exactly one candidate.
    """
    if "prompt" in names and (answer or "answer") in set(names) - {"prompt", *chats}:
        return "prompt"
    available = [name for name in names if name != answer]
    answers = [answer] if answer else select_names(names, *ANSWER_NAMES)
    candidates = select_names(chats, *_CHAT_NAMES) or select_names(available, "prompt")
    if not candidates and select_names(available, "input"):
        candidates = select_names(available, "instruction")
    candidates = candidates or select_names(available, *PROMPT_NAMES) or chats
    if not candidates and answers:
        candidates = drop_identifiers(name for name in available if name not in answers)
    return _require_one(candidates, "prompt", names)


def _list_answer_candidates(others: list[str]) -> list[str]:
    """Return the columns with a usual answer name, preferring `answer` to all and `label_text` to `label`."""
    if "answer" in others:
        return ["answer"]
    candidates = select_names(others, "answer") or select_names(others, *ANSWER_NAMES)
    if sorted(map(normalize_name, candidates)) == ["label", "label_text"]:
        return select_names(candidates, "label_text")
    return candidates


def _refine_candidates(
    candidates: list[str], others: list[str], all_names: list[str], sample: Sequence[Row]
) -> list[str]:
    """Apply the conventions of KTO, multiple-choice and verl datasets to the possible answer columns."""
    if select_names(candidates, "completion", "output", "response"):
        return [name for name in candidates if name not in find_flags(candidates, sample)]
    if not candidates and select_names(others, *CHOICE_NAMES):
        return select_names(others, *_CHOICE_ANSWER_NAMES)
    return candidates or select_names(all_names, _VERL_ANSWER)


def _require_one(candidates: list[str], option: str, names: Sequence[str]) -> str:
    """Return the only candidate column, or raise a `DataError` that asks the user to set `option`."""
    if len(candidates) == 1:
        return candidates[0]
    problem = (
        f"{list_names(candidates)} could each be the {option}" if candidates else f"found no {option} column"
    )
    other = (
        "combine several with `template`" if option == "prompt" else "train without answers with `rewards`"
    )
    header = "" if select_names(names, *KNOWN_NAMES) else ". If these are data, add a header row"
    raise DataError(
        f"{problem}; set `{option}` to one of the columns {list_names(names)}, or {other}{header}"
    )
