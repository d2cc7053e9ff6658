"""Choice of the columns that hold a dataset's prompts and answers."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from symphony_fl.data.conversations import encode_conversation
from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.templates import Template, parse_template
from symphony_fl.data.values import Messages, is_conversation, to_answers, to_messages, to_text

_CHAT_NAMES = ("messages", "conversations", "conversation")
PROMPT_NAMES = (
    *("prompt", "question", "instruction", "problem", "query", "input", "inputs"),
    *("text", "sentence", "utterance", *_CHAT_NAMES),
)
ANSWER_NAMES = (
    *("answer", "answers", "completion", "output", "response", "target", "targets", "solution"),
    *("ground_truth", "label", "labels", "label_text", "category", "intent", "class", "sentiment"),
)
KNOWN_NAMES = frozenset((*PROMPT_NAMES, *ANSWER_NAMES, "chosen", "rejected"))

_IDENTIFIER = re.compile(r"(.*_)?(id|idx|index|uuid)|(column|unnamed:)_\d+|_index_level_\d+_")
_ALPACA_LITERALS = ("", "\n\n", "")


@dataclass(frozen=True)
class Columns:
    """The mapping from a row to a prompt and answers. `parsed` is `template` with the table's spellings."""

    prompt: str
    answer: str
    template: str
    parsed: Template | None
    conversational: bool

    def read_prompt(self, row: Mapping[str, Any]) -> tuple[str, Messages]:
        """Return a row's prompt text and messages. Raises `RowError` if it has no usable prompt."""
        messages: Messages = ()
        value = row.get(self.prompt)
        if self.parsed:
            values = [to_text(row.get(field)) for field in self.parsed.fields]
            if self.parsed.literals == _ALPACA_LITERALS:
                text = "\n\n".join(filter(str.strip, values))
            else:
                text = self.parsed.render(values) if any(map(str.strip, values)) else ""
        elif self.conversational:
            messages = to_messages(value)
            if messages and messages[-1]["role"] == "assistant":
                messages = messages[:-1]
            if not any(message["role"] == "user" and message["content"].strip() for message in messages):
                raise RowError(f"no user message in {self.prompt!r}")
            text = encode_conversation(messages)
        elif isinstance(value, list | dict):
            raise RowError(f"{self.prompt!r} must be text; use `template` to include nested values")
        else:
            text = to_text(value)
        if not text.strip():
            raise RowError(f"{self.prompt!r} is empty")
        return text, messages

    def read_answers(self, row: Mapping[str, Any]) -> tuple[str, ...]:
        """Return a row's accepted answers, if any."""
        value = row.get(self.answer) if self.answer else None
        if self.conversational and self.answer == self.prompt and not is_conversation(value):
            return ()
        return to_answers(value)


def normalize_name(name: str) -> str:
    """Fold the letter case and separators of a column name."""
    return re.sub(r"[\s_-]+", "_", unicodedata.normalize("NFKC", name).strip().casefold())


def list_names(names: Iterable[object], limit: int = 20) -> str:
    """Quote names for a message."""
    quoted = [repr(str(name)[:60]) for name in names]
    return ", ".join(quoted[:limit]) + (f" and {len(quoted) - limit:,} more" if len(quoted) > limit else "")


def find_column(names: Sequence[str], name: str, option: str = "") -> str:
    """Return the table's spelling of a column name. Raises `DataError` unless exactly one column matches."""
    matches = [name] if name in names else _select(names, normalize_name(name))
    if len(matches) != 1:
        origin = f" (named by `{option}`)" if option else ""
        raise DataError(f"no column {name!r}{origin}; the columns are {list_names(names)}")
    return matches[0]


def choose_columns(
    names: Sequence[str],
    sample: Sequence[Mapping[str, Any]],
    *,
    prompt: str,
    answer: str,
    template: str,
    require_answer: bool,
) -> Columns:
    """Resolve the options that are set and infer the others. Raises `DataError` if the choice is ambiguous."""
    prompt = prompt and find_column(names, prompt, "prompt")
    answer = answer and find_column(names, answer, "answer")
    available = [name for name in names if name != answer]
    chats = [name for name in names if any(is_conversation(row.get(name)) for row in sample)]
    if not template:
        prompt = prompt or _infer_prompt(names, answer, chats)
        if normalize_name(prompt) == "instruction" and (inputs := _select(available, "input")):
            template = f"{{{prompt}}}\n\n{{{inputs[0]}}}"
    parsed = None
    if template:
        parsed = parse_template(template)
        parsed = replace(parsed, fields=tuple(find_column(names, name, "template") for name in parsed.fields))
        prompt = prompt or parsed.fields[0]
        if prompt not in parsed.fields:
            raise DataError(f"`template` does not use the prompt column; add {{{prompt}}} or remove `prompt`")
        if listed := [name for name in parsed.fields if name in chats]:
            raise DataError(f"column {listed[0]!r} holds chat messages, which take no `template`; remove it")
    used = parsed.fields if parsed else (prompt,)
    if parsed and answer in used:
        raise DataError(f"`template` contains the answer column {answer!r}; remove that field")
    if not answer:
        others = [name for name in names if name not in used]
        if prompt in chats and not _select(others, "answer") and _has_replies(sample, prompt):
            answer = prompt
        else:
            answer = _infer_answer(names, others, require_answer)
    return Columns(prompt, answer, template, parsed, prompt in chats)


def _select(names: Iterable[str], *wanted: str) -> list[str]:
    return [name for name in names if normalize_name(name) in wanted]


def _drop_identifiers(names: Iterable[str]) -> list[str]:
    return [name for name in names if not _IDENTIFIER.fullmatch(normalize_name(name))]


def _has_replies(sample: Sequence[Mapping[str, Any]], column: str) -> bool:
    for row in sample:
        try:
            if is_conversation(row.get(column)) and to_answers(row[column]):
                return True
        except RowError:
            continue
    return False


def _infer_prompt(names: Sequence[str], answer: str, chats: list[str]) -> str:
    if "prompt" in names and (answer or "answer") in set(names) - {"prompt", *chats}:
        return "prompt"
    available = [name for name in names if name != answer]
    answers = [answer] if answer else _select(names, *ANSWER_NAMES)
    candidates = _select(chats, *_CHAT_NAMES) or _select(available, "prompt")
    if not candidates and _select(available, "input"):
        candidates = _select(available, "instruction")
    candidates = candidates or _select(available, *PROMPT_NAMES) or chats
    if not candidates and answers:
        candidates = _drop_identifiers(name for name in available if name not in answers)
    return _require_one(candidates, "prompt", names)


def _infer_answer(names: Sequence[str], others: list[str], required: bool) -> str:
    if "answer" in others:
        return "answer"
    candidates = _select(others, "answer") or _select(others, *ANSWER_NAMES)
    if sorted(map(normalize_name, candidates)) == ["label", "label_text"]:
        candidates = _select(candidates, "label_text")
    if not candidates and not required:
        return ""
    return _require_one(candidates, "answer", names)


def _require_one(candidates: list[str], option: str, names: Sequence[str]) -> str:
    if len(candidates) == 1:
        return candidates[0]
    problem = (
        f"{list_names(candidates)} could each be the {option}" if candidates else f"found no {option} column"
    )
    other = (
        "combine several with `template`" if option == "prompt" else "train without answers with `rewards`"
    )
    header = "" if _select(names, *KNOWN_NAMES) else ". If these are data, add a header row"
    raise DataError(
        f"{problem}; set `{option}` to one of the columns {list_names(names)}, or {other}{header}"
    )
