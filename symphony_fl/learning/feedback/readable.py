"""Filter out records that exceed the model's context or contain characters outside its vocabulary."""

from __future__ import annotations

from collections.abc import Sequence

from jinja2 import TemplateError

from symphony_fl.learning.feedback.contents import Content, Document, Guide, Judged, Preference, Ranking
from symphony_fl.learning.feedback.rendering import encode_replies, render_prompt
from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.model.tokenizer import Tokenizer
from symphony_fl.learning.prompts.task_form import TaskForm


def readable_contents[C: Content](contents: Sequence[C], base: Base, form: TaskForm, answer: int) -> list[C]:
    """Return the contents that the model can train on.

    The prompt must fit the context together with each completion and its end token, and with ``answer``
    sampled tokens. Documents are split into passages, so they only need to be tokenizable.
    """
    return [content for content in contents if _fits_model(content, base, form, answer)]


def _fits_model(content: Content, base: Base, form: TaskForm, answer: int) -> bool:
    """Return whether a content is tokenizable and fits the context (see `readable_contents`); False for a guide."""
    if isinstance(content, Document | Guide):
        return isinstance(content, Document) and None not in _count_tokens(base.tokenizer, [content.text])
    completions = _list_completions(content)
    try:
        if None in _count_tokens(
            base.tokenizer, [render_prompt(base, form, content.prompt).text, *completions]
        ):
            return False
    except TemplateError:  # the chat template rejects the conversation, as for roles that do not alternate
        return False
    rows = encode_replies(base, form, [(content.prompt, completion) for completion in completions])
    prompt, longest = rows.tokens.widths
    return base.context is None or prompt + max(answer, longest) <= base.context


def _count_tokens(tokenizer: Tokenizer, texts: Sequence[str]) -> list[int | None]:
    """Return each text's token count, or None for all texts if any cannot be tokenized."""
    try:
        return [len(ids) for ids in tokenizer(list(texts))["input_ids"]]
    except Exception as error:  # tokenizers raises nothing narrower
        if "UNK" not in str(error):
            raise
        return [None] * len(texts)


def _list_completions(content: Judged) -> tuple[str, ...]:
    """Return (chosen, rejected) of a preference, all completions of a ranking, or else the single completion."""
    match content:
        case Preference():
            return (content.chosen, content.rejected)
        case Ranking():
            return content.completions
    return (content.completion,)
