"""Made-up rows with the form of a `Survey`, on which a private run without test rows is planned."""

from __future__ import annotations

import json
from itertools import cycle, islice
from string import ascii_uppercase
from typing import TYPE_CHECKING, Any

from symphony_fl.data.tool_calls import format_calls
from symphony_fl.data.turns import add_reasoning
from symphony_fl.training.survey import Survey

if TYPE_CHECKING:
    from symphony_fl.learning.model.tokenizer import Tokenizer

ROWS = 16
ROWS_PER_LABEL = 4
DEFAULT_PROMPT_TOKENS = 32
DEFAULT_ANSWER_TOKENS = 8
DEFAULT_OPTIONS = 4
_WORDS = "this text is made up and stands for a protected row".split()
_TOOL = {"name": "note", "parameters": {"type": "object", "properties": {"text": {"type": "string"}}}}


def invent_rows(survey: Survey, tokenizer: Tokenizer) -> list[dict[str, Any]]:
    """Return rows with the survey's columns, labels, style and mean lengths."""
    header = survey.header
    prompt = _write_filler(tokenizer, (survey.prompt_tokens or DEFAULT_PROMPT_TOKENS) // len(header.inputs))
    filler = _write_filler(tokenizer, survey.answer_tokens or DEFAULT_ANSWER_TOKENS)
    labels = survey.labels
    if survey.style.has_options:
        labels = labels or list(ascii_uppercase[:DEFAULT_OPTIONS])
    answers = labels * ROWS_PER_LABEL or [_invent_answer(survey, filler, index) for index in range(ROWS)]
    rows = []
    for index, answer in enumerate(answers):
        row: dict[str, Any] = dict.fromkeys(header.inputs, f"{index} {prompt}")
        if header.conversational:
            row[header.inputs[0]] = [{"role": "user", "content": f"{index} {prompt}"}]
        if header.answer in header.inputs:
            row[header.answer].append({"role": "assistant", "content": answer})
        elif header.answer:
            row[header.answer] = answer
        if survey.system:
            row.setdefault("system", survey.system)
        if survey.style.has_options:
            row.setdefault("options", [f"option {label}" for label in labels])
        if survey.style.has_tools:
            row.setdefault("tools", [_TOOL])
        rows.append(row)
    return rows


def _invent_answer(survey: Survey, filler: str, index: int) -> str:
    """Return an answer that the survey's metric accepts, and that differs by `index`."""
    text = f"{filler} {index}"
    match survey.style.metric:
        case "reward":
            return ""
        case "json":
            text = json.dumps({"text": text})
        case "python":
            text = json.dumps([[[index], index]])
        case "tool_calls":
            text = format_calls([{"name": _TOOL["name"], "arguments": {"text": text}}])
        case "numeric" | "math":
            text = f"{filler} #### {index}"
    return add_reasoning(text, "made up") if survey.style.has_reasoning else text


def _write_filler(tokenizer: Tokenizer, tokens: int) -> str:
    """Return a text of about this many tokens."""
    (ids,) = tokenizer([" ".join(_WORDS)], add_special_tokens=False)["input_ids"]
    words = max(1, tokens * len(_WORDS) // len(ids))
    return " ".join(islice(cycle(_WORDS), words))
